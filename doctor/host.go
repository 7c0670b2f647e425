package doctor

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"
	"strings"
	"syscall"

	"holdfast/config"
	"holdfast/node"
	"holdfast/vip"
)

// checkHost reports addresses that cannot be bound, a low open-file limit, and unmet requirements
// for virtual addresses.
func checkHost(l *troubleList, cfg *config.Config) {
	checkBindable := func(key, master, address string) {
		if address == "" {
			return
		}
		addr, _ := netip.ParseAddrPort(address)
		err := tryListen(address, slices.Contains(virtualAddrs(cfg), addr.Addr().Unmap()))
		if err == nil {
			return
		}
		remedy := "choose another address"
		if inUse := errors.Is(err, syscall.EADDRINUSE); inUse && key == "health.address" {
			remedy += "; no holdfast responds there, and redis_exporter has the same default port, 9121"
		} else if inUse {
			reason := "it does not respond at health.address"
			if cfg.Health.Address == "" {
				reason = "health.address is empty"
			}
			remedy += ", or move the program that has the port; if that is a holdfast, doctor cannot recognize or try it, because " + reason
			if len(cfg.VIP) > 0 {
				remedy += "; if it is Redis, bind Redis to this machine's own addresses, and the listener to a virtual address"
			}
		}
		l.add("listener-unbound", master, address, "cannot listen on %s (%s): %v; %s", address, key, node.StripAddrs(err), remedy).withCommand("ss -ltnp")
	}
	for _, listener := range cfg.Listeners {
		checkBindable(addressSettings(listener.Role), listener.Master, listener.Address)
	}
	checkBindable("health.address", "", cfg.Health.Address)
	if reason := CheckFileLimit(cfg.Limits); reason != "" {
		l.add("files-few", "", "", "%s", reason)
	}
	if err := vip.Check(cfg.VIP); err != nil {
		for problem := range strings.SplitSeq(err.Error(), "\n") {
			l.add("vip-fault", "", "", "cannot manage virtual addresses on this machine as this user: %s", problem)
		}
	}
}

// tryListen binds address and releases it again. A virtual address need not be on this machine.
func tryListen(address string, virtual bool) error {
	var lc net.ListenConfig
	if virtual {
		lc.Control = enableFreeBind
	}
	ln, err := lc.Listen(context.Background(), "tcp", address)
	if err != nil {
		return err
	}
	return ln.Close()
}

// virtualAddrs returns the addresses of all VRRP instances.
func virtualAddrs(cfg *config.Config) (addrs []netip.Addr) {
	for _, v := range cfg.VIP {
		addrs = append(addrs, v.Addresses...)
	}
	return addrs
}
