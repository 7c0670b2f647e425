package config

import (
	"net/netip"
	"slices"
	"strings"
	"time"
	"unicode"
)

// VIP configures one VRRP instance: a set of addresses owned by one node at a time.
type VIP struct {
	Name              string       `yaml:"name"`                // used in logs, metrics and the status
	Interface         string       `yaml:"interface"`           // with go-sockaddr templates expanded
	Addresses         []netip.Addr `yaml:"addresses"`           // one IP family, unique across instances; assigned as /32 or /128
	RouterID          int          `yaml:"router_id"`           // 1 to 255, unique per interface and family
	Priority          int          `yaml:"priority"`            // 1 to 254, or 255 to take the addresses at startup without an election
	AdvertInterval    Duration     `yaml:"advert_interval"`     // whole seconds in version 2, multiples of 10ms in version 3
	Version           int          `yaml:"version"`             // VRRP version: 2 or 3
	Password          Secret       `yaml:"password"`            // up to 8 bytes, version 2 only; empty disables authentication
	PasswordFile      string       `yaml:"password_file"`       // already read into Password
	Source            netip.Addr   `yaml:"source"`              // source address of adverts; zero means the interface's first address
	Peers             []netip.Addr `yaml:"peers"`               // addresses of all nodes, may include this node's; empty means multicast
	Preempt           bool         `yaml:"preempt"`             // take the addresses from a live VRRP master with lower priority
	PreemptDelay      Duration     `yaml:"preempt_delay"`       // how long to wait before preempting
	PreferLocalMaster int          `yaml:"prefer_local_master"` // added to the priority on the node that runs the Redis master
	Checksum          Checksum     `yaml:"checksum"`            // for version 3 adverts over IPv4
	NotifyMaster      Command      `yaml:"notify_master"`       // each Notify command runs when its state is entered
	NotifyBackup      Command      `yaml:"notify_backup"`
	NotifyFault       Command      `yaml:"notify_fault"`
	NotifyStop        Command      `yaml:"notify_stop"`
	NotifyCapable     bool         `yaml:"notify_capable"` // notify commands inherit holdfast's Linux capabilities
}

// Checksum selects which bytes the checksum of a sent advert covers. Both forms are accepted in
// received adverts.
type Checksum string

// The checksum forms for VRRP version 3 over IPv4.
const (
	ChecksumPseudo Checksum = "pseudo" // includes a pseudo-header, as in RFC 5798 and all keepalived versions
	ChecksumPlain  Checksum = "plain"  // covers only the message, as in RFC 9568
)

// Command is an executable and its arguments, run without a shell. An empty Command runs nothing.
type Command []string

// DefaultVIP returns a VIP with all default values. It is not valid by itself, because the name,
// interface, addresses and router ID have no default.
func DefaultVIP() VIP {
	return VIP{
		Priority: 100, AdvertInterval: Duration(time.Second), Version: 2,
		Preempt: true, Checksum: ChecksumPseudo,
	}
}

// maxAddresses ensures that an advert fits in one packet, even with IPv6.
const maxAddresses = 64

func (ld *loader) checkVIPs() {
	for i := range ld.VIP {
		v := &ld.VIP[i]
		ld.checkInterface(vipKey(i, "interface"), &v.Interface)
		ld.checkVIP(i, v)
		ld.checkVRRPVersion(i, v)
		ld.checkVIPAddresses(i, v)
		ld.checkVIPPeers(i, v)
		ld.checkElection(i, v)
		for j, errs := 0, len(ld.errs); j < i && len(ld.errs) == errs; j++ { // an alias conflicts with all of its copies
			ld.checkVIPConflict(i, v, j, &ld.VIP[j])
		}
	}
}

// checkInterface expands and validates the interface name in place. Whether the interface exists is
// only checked at startup, because the file may be meant for another node.
func (ld *loader) checkInterface(key string, name *string) {
	expanded, err := expandTemplate(*name)
	switch {
	case err != nil:
		ld.errorf(key, "%v", err)
	case *name == "":
		ld.errorf(key, "is missing; set the network interface for the virtual addresses")
	case expanded == "":
		ld.errorf(key, "%q matches no interface on this machine", *name)
	case len(expanded) > 15 || strings.ContainsFunc(expanded, func(r rune) bool { return r == '/' || unicode.IsSpace(r) || unicode.IsControl(r) }):
		ld.errorf(key, "%q is not a valid name for a single network interface", expanded) // the same rule as in Linux
	default:
		*name = expanded
	}
}

func (ld *loader) checkVIP(i int, v *VIP) {
	if v.Name == "" {
		ld.errorf(vipKey(i, "name"), "is missing; set a name to identify this instance in logs, metrics and status")
	}
	checkRange(ld, vipKey(i, "router_id"), v.RouterID, 1, 255)
	checkRange(ld, vipKey(i, "priority"), v.Priority, 1, 255)
	checkOneOf(ld, vipKey(i, "checksum"), &v.Checksum, ChecksumPseudo, ChecksumPlain)
	checkNotify := func(name string, c Command) {
		if len(c) > 0 && c[0] == "" {
			ld.errorf(vipKey(i, name), "must begin with the program to run")
		}
	}
	checkNotify("notify_master", v.NotifyMaster)
	checkNotify("notify_backup", v.NotifyBackup)
	checkNotify("notify_fault", v.NotifyFault)
	checkNotify("notify_stop", v.NotifyStop)
}

// checkVRRPVersion checks that the configured VRRP version supports the other settings.
func (ld *loader) checkVRRPVersion(i int, v *VIP) {
	intervalPath, passwordPath := vipKey(i, "advert_interval"), vipKey(i, "password")
	switch v.Version {
	case 2:
		checkRange(ld, intervalPath, v.AdvertInterval, Duration(time.Second), Duration(255*time.Second))
		if v.AdvertInterval%Duration(time.Second) != 0 {
			ld.errorf(intervalPath, "%v is not a whole number of seconds, which VRRP version 2 requires; version 3 allows fractions", v.AdvertInterval)
		}
	case 3:
		checkRange(ld, intervalPath, v.AdvertInterval, Duration(10*time.Millisecond), Duration(40950*time.Millisecond))
		if v.AdvertInterval%Duration(10*time.Millisecond) != 0 {
			ld.errorf(intervalPath, "%v is not a multiple of 10ms, which VRRP version 3 requires", v.AdvertInterval)
		}
		if v.Password != "" || v.PasswordFile != "" {
			ld.errorf(passwordPath, "VRRP version 3 does not support passwords; use peers, and a firewall that accepts IP protocol 112 only from them")
		}
	default:
		ld.errorf(vipKey(i, "version"), "unknown VRRP version %d; valid values: 2, 3", v.Version)
	}
	if len(v.Password) > 8 {
		ld.errorf(passwordPath, "is longer than 8 bytes, the maximum in VRRP; keepalived uses the first 8 bytes of a longer password")
	}
	if v.Checksum == ChecksumPlain && (v.Version != 3 || slices.ContainsFunc(v.Addresses, netip.Addr.Is6)) {
		ld.errorf(vipKey(i, "checksum"), "applies only to VRRP version 3 over IPv4; remove it")
	}
}

// checkVIPAddresses checks that the addresses are valid and fit in one advert.
func (ld *loader) checkVIPAddresses(i int, v *VIP) {
	key := vipKey(i, "addresses")
	if len(v.Addresses) == 0 {
		ld.errorf(key, "at least one is required; list the virtual addresses that applications connect to")
	}
	if len(v.Addresses) > maxAddresses {
		ld.errorf(key, "has more than %d addresses; move the rest to a second instance", maxAddresses)
	}
	for n, a := range v.Addresses {
		path := elementPath(key, n)
		switch first := slices.Index(v.Addresses, a); {
		case !a.IsValid():
			ld.errorf(path, "is missing; write an IP address")
		case !isUnicast(a):
			ld.errorf(path, "%v is not a usable unicast address; write an address in the interface's network", a)
		case a.Is4() != v.Addresses[0].Is4():
			ld.errorf(path, "%v is not in the same address family as %v; IPv4 and IPv6 need separate instances", a, v.Addresses[0])
		case a.Is6() && v.Version == 2:
			ld.errorf(path, "%v is IPv6, which needs version: 3", a)
		case first < n:
			ld.errorf(path, "%v is a duplicate of %s; remove one", a, elementPath(key, first))
		}
	}
}

// isUnicast reports whether a is a unicast address other than loopback.
func isUnicast(a netip.Addr) bool {
	return a.IsValid() && !a.IsUnspecified() && !a.IsMulticast() && !a.IsLoopback() && a != netip.AddrFrom4([4]byte{255, 255, 255, 255})
}

// checkVIPPeers validates the source and peer addresses. The peers may include the source, so that
// all nodes can use the same file.
func (ld *loader) checkVIPPeers(i int, v *VIP) {
	for n, a := range v.Peers {
		key := vipKey(i, "peers")
		if first := slices.Index(v.Peers, a); first < n && a.IsValid() {
			ld.errorf(elementPath(key, n), "%v is a duplicate of %s; remove one", a, elementPath(key, first))
		} else {
			ld.checkAdvertSource(elementPath(key, n), v, a)
		}
	}
	if !v.Source.IsValid() {
		return
	}
	sourcePath := vipKey(i, "source")
	ld.checkAdvertSource(sourcePath, v, v.Source)
	if v.Source.Is6() && !v.Source.IsLinkLocalUnicast() && len(v.Peers) == 0 {
		ld.errorf(sourcePath, "%v is not a link-local address, which IPv6 multicast needs", v.Source)
	}
}

// checkAdvertSource checks that a is a valid source address for the adverts of v.
func (ld *loader) checkAdvertSource(key string, v *VIP, a netip.Addr) {
	switch {
	case !a.IsValid():
		ld.errorf(key, "is missing; write an IP address")
	case !isUnicast(a):
		ld.errorf(key, "%v is not a usable unicast address; write an address in the interface's network", a)
	case slices.Contains(v.Addresses, a):
		ld.errorf(key, "%v is one of the virtual addresses; write the node's own address", a)
	case len(v.Addresses) > 0 && a.Is4() != v.Addresses[0].Is4():
		ld.errorf(key, "%v is not in the same address family as %v", a, v.Addresses[0])
	}
}

// ownerPriority is the highest VRRP priority, which wins every election.
const ownerPriority = 255

func (ld *loader) checkElection(i int, v *VIP) {
	preemptPath, delayPath, localPath := vipKey(i, "preempt"), vipKey(i, "preempt_delay"), vipKey(i, "prefer_local_master")
	checkRange(ld, delayPath, v.PreemptDelay, 0, Duration(1000*time.Second))
	checkRange(ld, localPath, v.PreferLocalMaster, 0, 253)
	if v.Priority == ownerPriority {
		if !v.Preempt {
			ld.errorf(preemptPath, "cannot be false with priority 255, which always takes the addresses at startup; use a priority of 254 or less")
		}
		if v.PreemptDelay > 0 {
			ld.errorf(delayPath, "cannot be set with priority 255, which always takes the addresses at startup; use a priority of 254 or less")
		}
		if v.PreferLocalMaster > 0 {
			ld.errorf(localPath, "cannot be set with priority 255, which is the maximum; use a lower priority")
		}
		return
	}
	if v.Priority+v.PreferLocalMaster >= ownerPriority {
		ld.errorf(localPath, "%d plus priority %d exceeds the maximum of 254; lower one", v.PreferLocalMaster, v.Priority)
	}
	if v.Preempt {
		return
	}
	if v.PreemptDelay > 0 {
		ld.errorf(delayPath, "has no effect with preempt: false; remove one")
	}
	if v.PreferLocalMaster > 0 {
		ld.errorf(localPath, "has no effect with preempt: false, because the addresses then stay with their owner; remove one")
	}
}

// checkVIPConflict checks that two instances do not share a name or an address, or a router ID on
// the same interface and IP family.
func (ld *loader) checkVIPConflict(i int, v *VIP, j int, earlier *VIP) {
	if v.Name == earlier.Name {
		ld.errorf(vipKey(i, "name"), "%q is already the name of %s; choose another", v.Name, elementPath("vip", j))
	}
	for n, a := range v.Addresses {
		if slices.Contains(earlier.Addresses, a) {
			ld.errorf(elementPath(vipKey(i, "addresses"), n), "%v is already in %s; remove one", a, vipKey(j, "addresses"))
		}
	}
	if len(v.Addresses) == 0 || len(earlier.Addresses) == 0 || v.Addresses[0].Is4() != earlier.Addresses[0].Is4() {
		return
	}
	if v.RouterID == earlier.RouterID && v.Interface == earlier.Interface {
		ld.errorf(vipKey(i, "router_id"), "%d is already used by %s on %s; choose another", v.RouterID, vipKey(j, "router_id"), v.Interface)
	}
}

func vipKey(i int, name string) string { return elementPath("vip", i) + "." + name }
