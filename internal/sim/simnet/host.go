package simnet

import (
	"net/netip"
	"strconv"
	"syscall"
	"time"
)

// Host is a machine with one address.
type Host struct {
	Name string
	IP   netip.Addr
	Net  *Net

	listeners map[uint16]func(*Socket)
	shared    map[uint16]*listeningSocket
	lastPort  uint16

	delayedUntil, lastBreak map[*Host]time.Duration
}

// AddHost adds a machine.
func (n *Net) AddHost(name, ip string) *Host {
	h := &Host{Name: name, IP: netip.MustParseAddr(ip), Net: n, delayedUntil: map[*Host]time.Duration{}, lastBreak: map[*Host]time.Duration{},
		listeners: map[uint16]func(*Socket){}, shared: map[uint16]*listeningSocket{}, lastPort: 32767}
	n.hosts[ip] = h
	return h
}

// Addr returns the address of a port as host:port.
func (h *Host) Addr(port uint16) string { return netip.AddrPortFrom(h.IP, port).String() }

// Partition drops all packets between two hosts, in both directions.
func (n *Net) Partition(a, b *Host) { n.cut[[2]*Host{a, b}], n.cut[[2]*Host{b, a}] = true, true }

// Heal ends all partitions. Connections resume at their next retransmission.
func (n *Net) Heal() { clear(n.cut) }

// Reaches reports whether packets from h arrive at other.
func (h *Host) Reaches(other *Host) bool {
	return len(h.Net.cut) == 0 || !h.Net.cut[[2]*Host{h, other}]
}

// Listen calls accept for each new connection to port.
func (h *Host) Listen(port uint16, accept func(*Socket)) { h.listeners[port] = accept }

// StopListening makes the host refuse connections to port.
func (h *Host) StopListening(port uint16) { delete(h.listeners, port) }

// Balance sends each new connection to address to the one that pick returns, as a load balancer does.
func (n *Net) Balance(address string, pick func() string) {
	if n.balancers == nil {
		n.balancers = map[string]func() string{}
	}
	n.balancers[address] = pick
}

// Connect opens a connection and calls done with it or with ECONNREFUSED. During a partition, or if
// no host has the address, it retransmits as TCP does. After cancel, done is not called.
func (h *Host) Connect(address string, done func(*Socket, error)) (cancel func()) {
	if pick := h.Net.balancers[address]; pick != nil {
		address = pick()
	}
	n, to := h.Net, netip.MustParseAddrPort(address)
	h.lastPort = max(h.lastPort+1, 32768)
	s := n.newSocket(h, h.lastPort, n.Rand(h.Name+strconv.Itoa(int(h.lastPort))))
	var timer *Timer
	var attempt func()
	retryAfter := time.Second
	attempt = func() {
		target := n.hosts[to.Addr().String()]
		switch {
		case target == nil || !h.Reaches(target):
			timer = n.After(retryAfter, attempt)
			h.recordDelay(target, retryAfter)
			retryAfter *= 2
		case target.listeners[to.Port()] == nil:
			done(nil, syscall.ECONNREFUSED)
		default:
			s.peer = n.newSocket(target, to.Port(), s.rand)
			s.peer.peer = s
			target.listeners[to.Port()](s.peer)
			done(s, nil)
		}
	}
	timer = n.After(2*s.latency(), attempt)
	return func() { timer.Stop() }
}
