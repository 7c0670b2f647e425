package proxy

import "holdfast/proxy/internal/connect"

// ServerInfo is the information that a node reported about itself, as passed in a handover.
type ServerInfo = connect.ServerInfo

// ServerInfos returns the ServerInfo of each master for which it has been loaded, by master name.
func (p *Proxy) ServerInfos() map[string]ServerInfo {
	all := map[string]ServerInfo{}
	for _, m := range p.masters {
		if info, ok := m.server.Info(); ok {
			all[m.name] = info
		}
	}
	return all
}

// InheritServerInfos takes over the ServerInfos of the old process. It must be called before Run.
func (p *Proxy) InheritServerInfos(all map[string]ServerInfo) {
	for _, m := range p.masters {
		if info, ok := all[m.name]; ok {
			m.server.Inherit(info)
		}
	}
}

// replaceIfServerInfoMissing is called after a client's login, and after BUSY or NOSCRIPT. No
// handshake so far may have been able to load the server info, because all clients log in
// themselves or the node was busy. The client then moves to a new upstream, whose handshake has its
// login and tries again.
func (u *upstream) replaceIfServerInfoMissing() {
	if s := u.session; !s.auth.needsRoleCheck && s.state.Plain() && !s.pin.unknownState && u.backend.master.server.CanLoad(u.view, sessionKey(s).user) {
		u.setState(upstreamDraining)
	}
}
