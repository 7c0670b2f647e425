package vip

import (
	"errors"
	"fmt"
	"math"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// link is the interface of one instance, with the instance's addresses on it. Only one goroutine
// uses it.
type link struct {
	name      string
	addresses []netip.Addr
	handle    *netlink.Handle
	index     int // 0: the interface does not exist
	mac       net.HardwareAddr

	present         map[netip.Addr]bool // on the interface, as far as is known
	pendingRemovals map[netip.Addr]int  // by this link, not yet reported by the kernel
}

func newLink(name string, addresses []netip.Addr) (*link, error) {
	handle, err := netlink.NewHandle(unix.NETLINK_ROUTE)
	if err != nil {
		return nil, fmt.Errorf("netlink socket: %w", err)
	}
	return &link{
		name: name, addresses: addresses, handle: handle,
		present: make(map[netip.Addr]bool), pendingRemovals: make(map[netip.Addr]int),
	}, nil
}

func (l *link) close() { l.handle.Close() }

// check returns why the interface cannot be used; "" if it can.
func (l *link) check() (problem string) {
	found, err := l.handle.LinkByName(l.name)
	if err != nil {
		l.index = 0
		if errors.As(err, &netlink.LinkNotFoundError{}) {
			return "interface " + l.name + " does not exist"
		}
		return fmt.Sprintf("interface %s: %v", l.name, err)
	}
	attrs := found.Attrs()
	l.index, l.mac = attrs.Index, attrs.HardwareAddr
	switch {
	case attrs.RawFlags&unix.IFF_UP == 0:
		return "interface " + l.name + " is down"
	case attrs.RawFlags&unix.IFF_RUNNING == 0:
		return "interface " + l.name + " has no carrier"
	}
	return l.foreignAddrProblem()
}

// unusableAddrFlags are the flags of addresses that cannot or should not be a source address. The
// addresses of other instances are deprecated.
const unusableAddrFlags = unix.IFA_F_TENTATIVE | unix.IFA_F_DADFAILED | unix.IFA_F_DEPRECATED

// nodeAddrs returns the usable addresses of the family that the interface has besides the instance's,
// in the kernel's order.
func (l *link) nodeAddrs(family int) ([]netip.Addr, error) {
	list, err := l.handle.AddrList(l.netlinkLink(), family)
	if err != nil && !errors.Is(err, netlink.ErrDumpInterrupted) {
		return nil, fmt.Errorf("addresses of %s: %w", l.name, err)
	}
	var addrs []netip.Addr
	for _, a := range list {
		ip := toAddr(a.IP)
		if a.Flags&unusableAddrFlags == 0 && !l.isVirtualAddr(ip) {
			addrs = append(addrs, ip)
		}
	}
	return addrs, nil
}

// onLinkPeers returns the peers that are in a network of the interface. It returns none for IPv6:
// keepalived 2.2.7 sends IPv6 unicast with the kernel's hop limit of 64, so the hop limit proves
// nothing.
func (l *link) onLinkPeers(peers []netip.Addr) (onLink []netip.Addr) {
	if len(peers) == 0 || peers[0].Is6() {
		return nil
	}
	list, _ := l.handle.AddrList(l.netlinkLink(), familyOf(peers[0])) // after an error, all peers count as routed
	for _, p := range peers {
		if slices.ContainsFunc(list, func(a netlink.Addr) bool { return a.IPNet.Contains(p.AsSlice()) }) {
			onLink = append(onLink, p)
		}
	}
	return onLink
}

// addAddrs adds the addresses to the interface, or extends the lifetime of those already there. They
// are deprecated from the start, so that this machine does not use them as source addresses of
// its own connections. Duplicate address detection is turned off: it would delay an IPv6 address
// by a second, and the election has already decided which node has it.
func (l *link) addAddrs(lifetime time.Duration) error {
	for _, ip := range l.addresses {
		a := l.hostAddr(ip)
		a.ValidLft = int(lifetime / time.Second) // PreferedLft stays 0: deprecated
		if ip.Is6() {
			a.Flags = unix.IFA_F_NODAD
		}
		if err := l.handle.AddrReplace(nil, a); err != nil {
			return fmt.Errorf("put %v on %s: %w", ip, l.name, err)
		}
		l.present[ip] = true
	}
	return nil
}

// removeAddrs deletes the entries of the addresses that put has made, and returns the addresses that
// were there. Other entries are left alone.
func (l *link) removeAddrs() (removed []netip.Addr, err error) {
	for _, ip := range l.addresses {
		if found, _ := l.findAddr(ip); !found {
			l.present[ip] = false
			continue
		}
		existed, e := l.deleteAddr(l.hostAddr(ip))
		if existed {
			l.pendingRemovals[ip]++
			removed = append(removed, ip)
		}
		err = errors.Join(err, e)
		l.present[ip] = false
	}
	return removed, err
}

// deleteAddr removes an address. It reports whether the address was there.
func (l *link) deleteAddr(a *netlink.Addr) (existed bool, err error) {
	err = l.handle.AddrDel(nil, a)
	if errors.Is(err, unix.EADDRNOTAVAIL) || errors.Is(err, unix.ENODEV) {
		return false, nil
	}
	if err != nil {
		return false, fmt.Errorf("remove %v from %s: %w", a.IPNet, l.name, err)
	}
	return true, nil
}

// findAddr returns whether ip is on the interface as put adds it, alone in its prefix and leased,
// and all other entries of ip. One of those may be the node's own address, and the route to its
// network may depend on it.
func (l *link) findAddr(ip netip.Addr) (found bool, foreign []netlink.Addr) {
	list, _ := l.handle.AddrList(l.netlinkLink(), familyOf(ip)) // after an error, changing the entries will fail, too
	for _, a := range list {
		switch {
		case toAddr(a.IP) != ip:
		case isHostMask(a.Mask) && (isLeased(a) || l.present[ip]):
			found = true
		default:
			foreign = append(foreign, a)
		}
	}
	return found, foreign
}

// isLeased reports whether the kernel will remove the address by itself and does not use it as a
// source address. An address from DHCP expires, too, and is alone in its prefix in some clouds
// and always with IPv6; but it is not deprecated.
func isLeased(a netlink.Addr) bool {
	return a.ValidLft > 0 && a.ValidLft < math.MaxUint32 && a.PreferedLft == 0
}

// foreignAddrProblem returns which of the addresses is on the interface without having been added by put;
// "" if none is.
func (l *link) foreignAddrProblem() string {
	for _, ip := range l.addresses {
		if _, foreign := l.findAddr(ip); len(foreign) > 0 {
			return fmt.Sprintf("%v is on %s already, as %v, and not by holdfast: if it is this node's own address, remove it from vip.addresses, else from the interface",
				ip, l.name, foreign[0].IPNet)
		}
	}
	return ""
}

// otherInterfaceWithAddr returns the name of another interface of this machine that has one of the addresses;
// "" if there is none. The machine would answer ARP requests for the address even while another
// node is master.
func (l *link) otherInterfaceWithAddr() (name string) {
	list, _ := l.handle.AddrList(nil, familyOf(l.addresses[0])) // after an error, none is known
	for _, a := range list {
		if a.LinkIndex == l.index || !l.isVirtualAddr(toAddr(a.IP)) {
			continue
		}
		if other, err := l.handle.LinkByIndex(a.LinkIndex); err == nil {
			return other.Attrs().Name
		}
	}
	return ""
}

// recordRemoved handles the kernel's report that an entry made by put was removed. It reports whether
// another process did that, or the lease has ended.
func (l *link) recordRemoved(ip netip.Addr) bool {
	if l.pendingRemovals[ip] > 0 {
		l.pendingRemovals[ip]--
		return false
	}
	wasPresent := l.present[ip]
	l.present[ip] = false
	return wasPresent
}

// recordAdded handles the kernel's report that an entry like those of put was added or refreshed. It
// reports whether another process has added it. The report may be out of date, so came checks
// the interface.
func (l *link) recordAdded(ip netip.Addr) bool {
	if l.present[ip] {
		return false // only refreshed
	}
	l.present[ip], _ = l.findAddr(ip)
	return l.present[ip]
}

// resync compares what is known with what is on the interface, after reports were lost or
// another interface has taken its name. It returns the differences.
func (l *link) resync() (removed, added []netip.Addr) {
	clear(l.pendingRemovals)
	for _, ip := range l.addresses {
		found, _ := l.findAddr(ip)
		switch {
		case l.present[ip] && !found:
			removed = append(removed, ip)
		case !l.present[ip] && found:
			added = append(added, ip)
		}
		l.present[ip] = found
	}
	return removed, added
}

// isVirtualAddr reports whether ip is one of the instance's addresses.
func (l *link) isVirtualAddr(ip netip.Addr) bool { return slices.Contains(l.addresses, ip) }

func (l *link) netlinkLink() netlink.Link {
	return &netlink.GenericLink{LinkAttrs: netlink.LinkAttrs{Name: l.name, Index: l.index}}
}

// hostAddr returns ip alone in its prefix, as /32 or /128. In a wider prefix it would be
// secondary to the node's own address, and be deleted together with it.
func (l *link) hostAddr(ip netip.Addr) *netlink.Addr {
	return &netlink.Addr{
		IPNet:     &net.IPNet{IP: ip.AsSlice(), Mask: net.CIDRMask(ip.BitLen(), ip.BitLen())},
		LinkIndex: l.index,
	}
}

// isHostMask reports whether a prefix contains only one address.
func isHostMask(m net.IPMask) bool {
	ones, bits := m.Size()
	return ones == bits
}

func familyOf(ip netip.Addr) int {
	if ip.Is4() {
		return netlink.FAMILY_V4
	}
	return netlink.FAMILY_V6
}

func toAddr(ip net.IP) netip.Addr {
	a, _ := netip.AddrFromSlice(ip)
	return a.Unmap()
}

// interfaceNames lists the machine's interfaces for error messages.
func interfaceNames() string {
	all, err := net.Interfaces()
	if err != nil {
		return "which there are is not known: " + err.Error()
	}
	names := make([]string, len(all))
	for i, ifi := range all {
		names[i] = ifi.Name
	}
	return "there are " + strings.Join(names, ", ")
}
