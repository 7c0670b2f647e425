package vip

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strconv"

	"github.com/mdlayher/ndp"
	"golang.org/x/sys/unix"
)

// announce tells the hosts on the link that this interface now has the addresses, so that they
// update their ARP or neighbour caches.
func (l *link) announce() error {
	if len(l.mac) != 6 {
		return fmt.Errorf("interface %s has no Ethernet address", l.name)
	}
	if l.addresses[0].Is4() {
		return l.announce4()
	}
	return l.announce6()
}

// announce4 sends gratuitous ARP both as a request and as a reply, because some systems learn
// from only one of the two.
func (l *link) announce4() error {
	fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0) // protocol 0: receives nothing
	if err != nil {
		return fmt.Errorf("open packet socket for ARP: %w", err)
	}
	defer unix.Close(fd)
	to := arpBroadcastAddr(l.index)
	for _, ip := range l.addresses {
		for _, op := range []uint16{arpRequest, arpReply} {
			if e := unix.Sendto(fd, encodeARP(op, l.mac, ip, ip), 0, to); e != nil {
				err = errors.Join(err, fmt.Errorf("send gratuitous ARP for %v: %w", ip, e))
			}
		}
	}
	return err
}

// ARP operation codes (RFC 826).
const (
	arpRequest = 1
	arpReply   = 2
)

// arpBroadcastAddr returns the link-layer broadcast address for ARP on an interface.
func arpBroadcastAddr(ifIndex int) *unix.SockaddrLinklayer {
	return &unix.SockaddrLinklayer{
		Protocol: binary.BigEndian.Uint16(binary.NativeEndian.AppendUint16(nil, unix.ETH_P_ARP)), // in network byte order
		Ifindex:  ifIndex, Halen: 6, Addr: [8]byte{0xff, 0xff, 0xff, 0xff, 0xff, 0xff},
	}
}

// encodeARP returns an ARP message with the given sender and target IP addresses. In gratuitous ARP
// the two are equal (RFC 5227 2.3, RFC 9568 6.4.1).
func encodeARP(op uint16, mac net.HardwareAddr, sender, target netip.Addr) []byte {
	targetMAC := mac
	if op == arpRequest {
		targetMAC = make(net.HardwareAddr, len(mac)) // unknown, as in any request
	}
	b := []byte{0, 1, 8, 0, 6, 4} // Ethernet, IPv4, and the lengths of their addresses
	b = binary.BigEndian.AppendUint16(b, op)
	b = append(append(b, mac...), sender.AsSlice()...)
	return append(append(b, targetMAC...), target.AsSlice()...)
}

// announce6 sends unsolicited neighbour advertisements with the override flag (RFC 4861 7.2.6).
// The router flag is not set, because hosts do not use this node as a router.
func (l *link) announce6() error {
	// Name the zone by index: package net caches the mapping from name to index for a minute, and
	// the interface may have been recreated.
	conn, _, err := ndp.Listen(&net.Interface{Index: l.index, Name: strconv.Itoa(l.index)}, ndp.LinkLocal)
	if err != nil {
		return fmt.Errorf("open socket for neighbour advertisements: %w", err)
	}
	defer conn.Close()
	for _, ip := range l.addresses {
		e := conn.WriteTo(&ndp.NeighborAdvertisement{
			Override: true, TargetAddress: ip,
			Options: []ndp.Option{&ndp.LinkLayerAddress{Direction: ndp.Target, Addr: l.mac}},
		}, nil, netip.IPv6LinkLocalAllNodes())
		if e != nil {
			err = errors.Join(err, fmt.Errorf("send neighbour advertisement for %v: %w", ip, e))
		}
	}
	return err
}
