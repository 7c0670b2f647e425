package proxy

import (
	"net"
	"slices"

	"holdfast/config"
	"holdfast/proxy/internal/endpoint"
)

// ApplyNetworks applies the networks of a newer process's listeners, by address, to the clients that
// have stayed in this one. It is safe for concurrent use.
func (p *Proxy) ApplyNetworks(byAddress map[string]config.Networks) {
	for _, lis := range p.listeners {
		if networks, ok := networksAt(lis.cfg.Address, byAddress); ok {
			lis.newerNetworks.Store(&networks)
		}
		if slices.Equal(lis.networks(), lis.cfg.Networks) {
			continue
		}
		if lis.endpoint != nil {
			lis.endpoint.CloseIf(func(c endpoint.Client) bool { return !lis.checkNetworks(c.Peer) })
		}
		p.runOnAllLoops(func(l *loop) {
			for s := range l.allSessions() {
				if s.listener == lis && !lis.checkNetworks(s.endpoints().Peer) {
					l.closeSession(s, closeDenied)
				}
			}
		})
	}
}

// networksAt returns the networks of the listeners that now accept the connections to address. If a
// wildcard was split, there are several. ok is false if there is none.
func networksAt(address string, byAddress map[string]config.Networks) (all config.Networks, ok bool) {
	if networks, ok := byAddress[address]; ok {
		return networks, true
	}
	for other, networks := range byAddress {
		if portOf(other) != portOf(address) || !isWildcard(address) && !isWildcard(other) {
			continue
		}
		if len(networks) == 0 {
			return nil, true
		}
		all = append(all, networks...)
	}
	return all, all != nil
}

func isWildcard(address string) bool {
	host, _, _ := net.SplitHostPort(address)
	return host == "" || net.ParseIP(host).IsUnspecified()
}

// networks returns the networks that the listener admits. If there are none, it admits every client.
func (lis *listener) networks() config.Networks {
	if newer := lis.newerNetworks.Load(); newer != nil {
		return *newer
	}
	return lis.cfg.Networks
}
