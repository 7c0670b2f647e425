package doctor

import (
	"errors"
	"net"
	"strings"
	"syscall"

	"holdfast/config"
	"holdfast/node"
	"holdfast/vip"
)

// checkHost reports addresses that cannot be bound, a low open-file limit, and unmet requirements
// for virtual addresses.
func checkHost(l *troubleList, cfg *config.Config) {
	virtualIPs := make(map[string]bool) // need not be assigned to this machine
	for _, v := range cfg.VIP {
		for _, a := range v.Addresses {
			virtualIPs[a.String()] = true
		}
	}
	checkBindable := func(key, master, address string) {
		if host, _, _ := net.SplitHostPort(address); address == "" || virtualIPs[host] {
			return
		}
		ln, err := net.Listen("tcp", address)
		if err != nil {
			hint := ""
			if errors.Is(err, syscall.EADDRINUSE) {
				hint = "; if that is a holdfast, doctor cannot recognize or try it, because it does not respond at health.address"
				if key == "health.address" {
					hint = "; no holdfast responds there, and redis_exporter has the same default port, 9121"
				} else if cfg.Health.Address == "" {
					hint = "; if that is a holdfast, doctor cannot recognize or try it, because health.address is empty"
				}
			}
			l.add("listener-unbound", master, address, "cannot listen on %s (%s): %v; choose another address, or stop the program that uses it%s", address, key, node.StripAddrs(err), hint).
				withCommand("ss -ltnp")
			return
		}
		_ = ln.Close()
	}
	for _, listener := range cfg.Listeners {
		checkBindable("listeners[].address", listener.Master, listener.Address)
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
