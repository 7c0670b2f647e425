package vip

import (
	"errors"
	"fmt"
	"math"
	"net/netip"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"holdfast/config"
)

// Check returns the errors that New or a router would encounter on this machine with the
// capabilities of this process. It changes nothing, so it is safe to call while another process
// runs the routers.
func Check(instances []config.VIP) error {
	if len(instances) == 0 {
		return nil
	}
	errs := capabilityError(probeNetRaw(), probeNetAdmin())
	for _, v := range instances {
		if err := checkLink(v); err != nil {
			errs = errors.Join(errs, fmt.Errorf("vip %s: %w", v.Name, err))
		}
	}
	return errs
}

func checkLink(v config.VIP) error {
	l, err := newLink(v.Interface, v.Addresses)
	if err != nil {
		return err
	}
	defer l.close()
	if problem := l.check(); l.index == 0 {
		return fmt.Errorf("%s; %s", problem, interfaceNames())
	} else if problem != "" {
		return errors.New(problem)
	}
	nodeAddrs, err := l.nodeAddrs(familyOf(v.Addresses[0]))
	if err == nil {
		_, err = chooseSource(v, nodeAddrs)
	}
	return err
}

// probeNetAdmin tries an operation that needs CAP_NET_ADMIN: it removes an address reserved for
// documentation (RFC 5737) from an interface that cannot exist. The kernel checks the permission
// first.
func probeNetAdmin() error {
	missingLink := &netlink.GenericLink{LinkAttrs: netlink.LinkAttrs{Index: math.MaxInt32}}
	l := &link{index: math.MaxInt32}
	if err := netlink.AddrDel(missingLink, l.hostAddr(netip.AddrFrom4([4]byte{192, 0, 2, 1}))); errors.Is(err, unix.EPERM) {
		return err
	}
	return nil
}
