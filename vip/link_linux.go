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

// link manages the virtual addresses of one instance on its network interface. It is not safe for
// concurrent use.
type link struct {
	name      string
	addresses []netip.Addr
	handle    *netlink.Handle
	index     int // 0 if the interface does not exist
	mac       net.HardwareAddr

	present         map[netip.Addr]bool // addresses believed to be on the interface
	pendingRemovals map[netip.Addr]int  // removals by this link that the kernel has not reported yet
}

func newLink(name string, addresses []netip.Addr) (*link, error) {
	handle, err := netlink.NewHandle(unix.NETLINK_ROUTE)
	if err != nil {
		return nil, fmt.Errorf("open netlink socket: %w", err)
	}
	return &link{
		name: name, addresses: addresses, handle: handle,
		present: make(map[netip.Addr]bool), pendingRemovals: make(map[netip.Addr]int),
	}, nil
}

func (l *link) close() { l.handle.Close() }

// check looks up the interface and returns why it cannot be used, or "" if it can.
func (l *link) check() (problem string) {
	found, err := l.handle.LinkByName(l.name)
	if err != nil {
		l.index = 0
		if errors.As(err, &netlink.LinkNotFoundError{}) {
			return "interface " + l.name + " does not exist"
		}
		return fmt.Sprintf("look up interface %s: %v", l.name, err)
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

// unusableAddrFlags marks addresses that cannot or should not be a source address. This includes
// the virtual addresses of other instances, which are deprecated.
const unusableAddrFlags = unix.IFA_F_TENTATIVE | unix.IFA_F_DADFAILED | unix.IFA_F_DEPRECATED

// nodeAddrs returns the interface's usable addresses of the given family, in the kernel's order and
// without the virtual addresses.
func (l *link) nodeAddrs(family int) ([]netip.Addr, error) {
	list, err := l.handle.AddrList(l.netlinkLink(), family)
	if err != nil && !errors.Is(err, netlink.ErrDumpInterrupted) {
		return nil, fmt.Errorf("list addresses of %s: %w", l.name, err)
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

// onLinkPeers returns the peers that are in one of the interface's subnets. It returns none for
// IPv6: keepalived 2.2.7 sends IPv6 unicast with the kernel's hop limit of 64, so the hop limit
// cannot be checked.
func (l *link) onLinkPeers(peers []netip.Addr) (onLink []netip.Addr) {
	if len(peers) == 0 || peers[0].Is6() {
		return nil
	}
	list, _ := l.handle.AddrList(l.netlinkLink(), familyOf(peers[0])) // on error, all peers count as routed
	for _, p := range peers {
		if slices.ContainsFunc(list, func(a netlink.Addr) bool { return a.IPNet.Contains(p.AsSlice()) }) {
			onLink = append(onLink, p)
		}
	}
	return onLink
}

// addAddrs adds the addresses to the interface, or extends their lifetime if they are present. They
// are marked deprecated, so that this machine does not use them as the source of its own
// connections. Duplicate address detection is off: it would delay an IPv6 address by a second, and
// the election has already decided which node has it.
func (l *link) addAddrs(lifetime time.Duration) error {
	for _, ip := range l.addresses {
		a := l.hostAddr(ip)
		a.ValidLft = int(lifetime / time.Second) // PreferedLft stays 0: deprecated
		if ip.Is6() {
			a.Flags = unix.IFA_F_NODAD
		}
		if err := l.handle.AddrReplace(nil, a); err != nil {
			return fmt.Errorf("add %v to %s: %w", ip, l.name, err)
		}
		l.present[ip] = true
	}
	return nil
}

// removeAddrs deletes the entries created by addAddrs and returns the addresses that were present.
// Other entries are left alone.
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

// deleteAddr removes one address and reports whether it existed.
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

// findAddr reports whether ip is on the interface in the form that addAddrs uses, a leased /32 or
// /128, and returns all other entries for ip. Such a foreign entry may be the node's own address,
// on which the route to its network depends.
func (l *link) findAddr(ip netip.Addr) (found bool, foreign []netlink.Addr) {
	list, _ := l.handle.AddrList(l.netlinkLink(), familyOf(ip)) // on error, changing the entries will fail too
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

// isLeased reports whether the address both expires and is deprecated. A DHCP address also expires,
// and is a host address in some clouds and always with IPv6, but it is not deprecated.
func isLeased(a netlink.Addr) bool {
	return a.ValidLft > 0 && a.ValidLft < math.MaxUint32 && a.PreferedLft == 0
}

// foreignAddrProblem describes a virtual address that is on the interface but was not added by
// addAddrs. It returns "" if there is none.
func (l *link) foreignAddrProblem() string {
	for _, ip := range l.addresses {
		if _, foreign := l.findAddr(ip); len(foreign) > 0 {
			return fmt.Sprintf("%v is already on %s as %v, and holdfast did not add it; if keepalived did, stop keepalived once the other nodes are ready; "+
				"if it is this node's own address, remove it from vip.addresses; otherwise remove it from the interface",
				ip, l.name, foreign[0].IPNet)
		}
	}
	return ""
}

// otherInterfaceWithAddr returns the name of another local interface that has one of the addresses,
// or "" if there is none. This host would answer ARP requests for that address even while another
// node is master.
func (l *link) otherInterfaceWithAddr() (name string) {
	list, _ := l.handle.AddrList(nil, familyOf(l.addresses[0])) // on error, report none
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

// recordRemoved handles the kernel's event that a leased address was removed. It reports whether
// the removal was unexpected: made by another process, or caused by lease expiry.
func (l *link) recordRemoved(ip netip.Addr) bool {
	if l.pendingRemovals[ip] > 0 {
		l.pendingRemovals[ip]--
		return false
	}
	wasPresent := l.present[ip]
	l.present[ip] = false
	return wasPresent
}

// recordAdded handles the kernel's event that a leased address was added or refreshed. It reports
// whether another process added it. The event may be stale, so recordAdded checks the interface.
func (l *link) recordAdded(ip netip.Addr) bool {
	if l.present[ip] {
		return false // only refreshed
	}
	l.present[ip], _ = l.findAddr(ip)
	return l.present[ip]
}

// resync compares the recorded addresses with those on the interface and returns the differences.
// It is needed after events were lost or the interface was replaced.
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

func (l *link) isVirtualAddr(ip netip.Addr) bool { return slices.Contains(l.addresses, ip) }

func (l *link) netlinkLink() netlink.Link {
	return &netlink.GenericLink{LinkAttrs: netlink.LinkAttrs{Name: l.name, Index: l.index}}
}

// hostAddr returns ip as a /32 or /128. With a wider prefix it would be secondary to the node's own
// address, and be deleted together with it.
func (l *link) hostAddr(ip netip.Addr) *netlink.Addr {
	return &netlink.Addr{
		IPNet:     &net.IPNet{IP: ip.AsSlice(), Mask: net.CIDRMask(ip.BitLen(), ip.BitLen())},
		LinkIndex: l.index,
	}
}

// isHostMask reports whether m is a /32 or /128 mask.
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
		return "cannot list the interfaces: " + err.Error()
	}
	names := make([]string, len(all))
	for i, ifi := range all {
		names[i] = ifi.Name
	}
	return "available interfaces: " + strings.Join(names, ", ")
}
