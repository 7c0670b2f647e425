package vip

import (
	"bytes"
	"encoding/binary"
	"net"
	"net/netip"
	"os"
	"slices"
	"time"

	"github.com/mdlayher/ndp"
	"golang.org/x/sys/unix"
)

// A machine on which one of the addresses was configured manually sends no adverts, but it answers
// ARP and neighbour solicitations, and new clients reach it if its reply arrives first. So a master
// probes for such address conflicts.

// How long a conflict probe waits for a reply, and the minimum time between probes.
const (
	conflictProbeTimeout  = 500 * time.Millisecond
	conflictProbeInterval = 5 * time.Second
)

// startConflictProbe starts a probe, unless one ran recently. The result is sent to
// conflictResults.
func (r *router) startConflictProbe() {
	if time.Since(r.conflictProbedAt) < conflictProbeInterval {
		return
	}
	r.conflictProbedAt = time.Now()
	p := conflictProbe{r.link.index, r.link.mac, r.link.addresses}
	go func() { r.conflictResults <- p.run() }() // ends within conflictProbeTimeout
}

// conflictProbe looks for another machine that has one of the addresses.
type conflictProbe struct {
	ifIndex   int
	mac       net.HardwareAddr
	addresses []netip.Addr
}

// run returns the hardware address of another machine that has one of the addresses, or nil if none
// replies. It also returns nil if the probe cannot be sent; announcing then fails too, and that
// failure is counted.
func (p conflictProbe) run() net.HardwareAddr {
	if p.addresses[0].Is4() {
		return p.run4()
	}
	return p.run6()
}

// isOwnMAC reports whether mac belongs to any interface of this machine. By default Linux answers
// ARP for an address on all of them (arp_ignore 0), and accepts its traffic there too.
func (p conflictProbe) isOwnMAC(mac net.HardwareAddr) bool {
	interfaces, _ := net.Interfaces() // on error, only the instance's interface is known
	return bytes.Equal(mac, p.mac) || slices.ContainsFunc(interfaces, func(ifi net.Interface) bool { return bytes.Equal(mac, ifi.HardwareAddr) })
}

// run4 sends ARP probes. They have no sender IP address, so they change no host's cache (RFC 5227
// 2.1.1).
func (p conflictProbe) run4() net.HardwareAddr {
	fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
	if err != nil {
		return nil
	}
	socket := os.NewFile(uintptr(fd), "arp")
	defer socket.Close()
	to := arpBroadcastAddr(p.ifIndex)
	if unix.Bind(fd, to) != nil || socket.SetDeadline(time.Now().Add(conflictProbeTimeout)) != nil {
		return nil
	}
	for _, ip := range p.addresses {
		if unix.Sendto(fd, encodeARP(arpRequest, p.mac, netip.IPv4Unspecified(), ip), 0, to) != nil {
			return nil
		}
	}
	message := make([]byte, 64)
	for {
		n, err := socket.Read(message)
		if err != nil {
			return nil
		}
		if n < 18 || binary.BigEndian.Uint16(message[6:]) != arpReply {
			continue
		}
		mac, ip := net.HardwareAddr(message[8:14]), netip.AddrFrom4([4]byte(message[14:18])) // sender fields
		if slices.Contains(p.addresses, ip) && !p.isOwnMAC(mac) {
			return mac
		}
	}
}

// run6 sends neighbour solicitations (RFC 4861 7.2.2).
func (p conflictProbe) run6() net.HardwareAddr {
	ifi, err := net.InterfaceByIndex(p.ifIndex)
	if err != nil {
		return nil
	}
	conn, _, err := ndp.Listen(ifi, ndp.LinkLocal)
	if err != nil {
		return nil
	}
	defer conn.Close()
	if conn.SetDeadline(time.Now().Add(conflictProbeTimeout)) != nil {
		return nil
	}
	for _, ip := range p.addresses {
		group, err := ndp.SolicitedNodeMulticast(ip)
		if err != nil || conn.WriteTo(&ndp.NeighborSolicitation{
			TargetAddress: ip, Options: []ndp.Option{&ndp.LinkLayerAddress{Direction: ndp.Source, Addr: p.mac}},
		}, nil, group) != nil {
			return nil
		}
	}
	for {
		m, _, _, err := conn.ReadFrom()
		if err != nil {
			return nil
		}
		reply, ok := m.(*ndp.NeighborAdvertisement)
		if !ok || !slices.Contains(p.addresses, reply.TargetAddress) {
			continue
		}
		for _, o := range reply.Options {
			if linkAddr, ok := o.(*ndp.LinkLayerAddress); ok && !p.isOwnMAC(linkAddr.Addr) {
				return linkAddr.Addr
			}
		}
	}
}
