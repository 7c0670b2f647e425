package vip

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"syscall"

	"golang.org/x/net/bpf"
	"golang.org/x/net/ipv4"
	"golang.org/x/net/ipv6"
	"golang.org/x/sys/unix"

	"holdfast/config"
)

// socket sends and receives the adverts of one instance while its interface is usable. It is not
// bound to an address, because it would then receive no multicast; the source address is set per
// advert.
type socket struct {
	source       netip.Addr
	peers        []netip.Addr // excludes this node; empty with multicast
	destinations []netip.Addr // the peers or the multicast group
	checksum     config.Checksum
	ifIndex      int

	conn  net.PacketConn
	conn4 *ipv4.PacketConn // either conn4 or conn6 wraps conn
	conn6 *ipv6.PacketConn

	received chan datagram // closed by readLoop after the socket is closed
}

// tosInternetControl is the type of service for routing protocols (RFC 791).
const tosInternetControl = 0xc0

// receiveQueueSize is how many received adverts can wait for the router. Further ones wait in the
// kernel, which drops them when its buffer is full.
const receiveQueueSize = 16

// openSocket opens a socket on an interface that is up. nodeAddrs are the interface's non-virtual
// addresses.
func openSocket(v config.VIP, ifIndex int, nodeAddrs []netip.Addr) (*socket, error) {
	source, err := chooseSource(v, nodeAddrs)
	if err != nil {
		return nil, err
	}
	s := &socket{source: source, checksum: v.Checksum, ifIndex: ifIndex, received: make(chan datagram, receiveQueueSize)}
	for _, p := range v.Peers {
		if p != source && !slices.Contains(nodeAddrs, p) {
			s.peers = append(s.peers, p)
		}
	}
	if len(v.Peers) > 0 && len(s.peers) == 0 {
		return nil, fmt.Errorf("all peers are addresses of this node on %s, so there is no other node to send adverts to", v.Interface)
	}
	network, wildcard := "ip4:", "0.0.0.0"
	if source.Is6() {
		network, wildcard = "ip6:", "::"
	}
	lc := net.ListenConfig{Control: bindToDevice(v.Interface)}
	if s.conn, err = lc.ListenPacket(context.Background(), network+strconv.Itoa(ipProtoVRRP), wildcard); err != nil {
		return nil, fmt.Errorf("open VRRP socket (IP protocol %d): %w", ipProtoVRRP, err)
	}
	if source.Is4() {
		err = s.configure4(len(v.Peers) == 0, v.RouterID)
	} else {
		err = s.configure6(len(v.Peers) == 0, v.RouterID)
	}
	if err != nil {
		s.conn.Close()
		return nil, fmt.Errorf("set up VRRP socket (IP protocol %d) on %s: %w", ipProtoVRRP, v.Interface, err)
	}
	go s.readLoop()
	return s, nil
}

// isCurrent reports whether a socket opened now would have the same interface and source address.
func (s *socket) isCurrent(v config.VIP, ifIndex int, nodeAddrs []netip.Addr) bool {
	source, err := chooseSource(v, nodeAddrs)
	return err == nil && source == s.source && ifIndex == s.ifIndex
}

// bindToDevice restricts a socket to one interface, for sending and receiving.
func bindToDevice(name string) func(string, string, syscall.RawConn) error {
	return func(_, _ string, c syscall.RawConn) (err error) {
		return errors.Join(c.Control(func(fd uintptr) { err = unix.BindToDevice(int(fd), name) }), err)
	}
}

// chooseSource returns the source address for adverts. In order of preference, that is the
// configured one, this node's entry in peers, or the interface's first address. With IPv6 the last
// choice is the first link-local address (RFC 9568 5.1.2), unless the peers have addresses of wider
// scope.
func chooseSource(v config.VIP, nodeAddrs []netip.Addr) (netip.Addr, error) {
	if v.Source.IsValid() {
		if slices.Contains(nodeAddrs, v.Source) {
			return v.Source, nil
		}
		return netip.Addr{}, fmt.Errorf("source %v is not an address of interface %s", v.Source, v.Interface)
	}
	if i := slices.IndexFunc(nodeAddrs, func(a netip.Addr) bool { return slices.Contains(v.Peers, a) }); i >= 0 {
		return nodeAddrs[i], nil
	}
	kind, suitable := "IPv4", func(a netip.Addr) bool { return a.Is4() }
	if v.Addresses[0].Is6() {
		if len(v.Peers) == 0 || v.Peers[0].IsLinkLocalUnicast() {
			kind, suitable = "IPv6 link-local", netip.Addr.IsLinkLocalUnicast
		} else {
			kind, suitable = "IPv6", func(a netip.Addr) bool { return !a.IsLinkLocalUnicast() }
		}
	}
	if i := slices.IndexFunc(nodeAddrs, suitable); i >= 0 {
		return nodeAddrs[i], nil
	}
	return netip.Addr{}, fmt.Errorf("interface %s has no %s address of its own to send adverts from", v.Interface, kind)
}

// routerIDFilter returns a BPF program that passes only adverts with the given router_id, the
// second byte of a message. loadOffset loads the offset of the message into register X. Other
// instances on the link thus cause this process no work, however much they send.
func routerIDFilter(routerID int, loadOffset bpf.Instruction) []bpf.RawInstruction {
	program, _ := bpf.Assemble([]bpf.Instruction{ // fails only for unknown instructions
		loadOffset,
		bpf.LoadIndirect{Off: 1, Size: 1},
		bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: uint32(routerID), SkipTrue: 1},
		bpf.RetConstant{Val: 1 << 16},
		bpf.RetConstant{Val: 0},
	})
	return program
}

func (s *socket) configure4(multicast bool, routerID int) error {
	s.conn4 = ipv4.NewPacketConn(s.conn)
	err := errors.Join(
		s.conn4.SetBPF(routerIDFilter(routerID, bpf.LoadMemShift{})), // the length of the IP header
		s.conn4.SetControlMessage(ipv4.FlagTTL|ipv4.FlagDst, true),
		s.conn4.SetTTL(vrrpTTL), s.conn4.SetTOS(tosInternetControl))
	s.destinations = s.peers
	if multicast {
		s.destinations = []netip.Addr{multicastGroup4}
		ifi := &net.Interface{Index: s.ifIndex}
		err = errors.Join(err, s.conn4.SetMulticastTTL(vrrpTTL), s.conn4.SetMulticastLoopback(false),
			s.conn4.SetMulticastInterface(ifi), s.conn4.JoinGroup(ifi, ipAddr(multicastGroup4)))
	}
	return err
}

func (s *socket) configure6(multicast bool, routerID int) error {
	s.conn6 = ipv6.NewPacketConn(s.conn)
	err := errors.Join(
		s.conn6.SetBPF(routerIDFilter(routerID, bpf.LoadConstant{Dst: bpf.RegX})), // IPv6 packets are received without their header
		s.conn6.SetControlMessage(ipv6.FlagHopLimit|ipv6.FlagDst, true),
		s.conn6.SetHopLimit(vrrpTTL), s.conn6.SetTrafficClass(tosInternetControl))
	s.destinations = s.peers
	if multicast {
		s.destinations = []netip.Addr{multicastGroup6}
		ifi := &net.Interface{Index: s.ifIndex}
		err = errors.Join(err, s.conn6.SetMulticastHopLimit(vrrpTTL), s.conn6.SetMulticastLoopback(false),
			s.conn6.SetMulticastInterface(ifi), s.conn6.JoinGroup(ifi, ipAddr(multicastGroup6)))
	}
	return err
}

// send sends an advert to the multicast group or to every peer. It fails only if all sends fail.
func (s *socket) send(a advert) error {
	var errs error
	sent := 0
	for _, to := range s.destinations {
		var err error
		data := a.encode(s.checksum, s.source, to)
		if s.conn4 != nil {
			_, err = s.conn4.WriteTo(data, &ipv4.ControlMessage{Src: s.source.AsSlice(), IfIndex: s.ifIndex}, ipAddr(to))
		} else {
			_, err = s.conn6.WriteTo(data, &ipv6.ControlMessage{Src: s.source.AsSlice(), IfIndex: s.ifIndex}, ipAddr(to))
		}
		if err != nil {
			errs = errors.Join(errs, fmt.Errorf("send advert from %v to %v: %w", s.source, to, err))
			continue
		}
		sent++
	}
	if sent > 0 {
		return nil
	}
	return errs
}

// readLoop passes received packets to the router until the socket is closed.
func (s *socket) readLoop() {
	defer close(s.received)
	buffer := make([]byte, 1<<16) // the maximum size of an IP packet
	for {
		var d datagram
		var n int
		var from net.Addr
		var err error
		if s.conn4 != nil {
			var c *ipv4.ControlMessage
			n, c, from, err = s.conn4.ReadFrom(buffer)
			d.ttl = -1
			if c != nil {
				d.ttl, d.to = c.TTL, toAddr(c.Dst)
			}
		} else {
			var c *ipv6.ControlMessage
			n, c, from, err = s.conn6.ReadFrom(buffer)
			d.ttl = -1
			if c != nil {
				d.ttl, d.to = c.HopLimit, toAddr(c.Dst)
			}
		}
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if ip, ok := from.(*net.IPAddr); err == nil && ok {
			d.from, d.data = toAddr(ip.IP), slices.Clone(buffer[:n])
			s.received <- d
		}
	}
}

// close closes the socket and waits for readLoop to return.
func (s *socket) close() {
	s.conn.Close()
	for range s.received {
	}
}

func ipAddr(a netip.Addr) *net.IPAddr { return &net.IPAddr{IP: a.AsSlice()} }
