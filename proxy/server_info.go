package proxy

import (
	"holdfast/proxy/command"
	"holdfast/proxy/internal/connect"
	"holdfast/resp"
)

// refreshServerInfo fetches the node's command table and limits again, in the background, if they may have changed.
func (l *loop) refreshServerInfo(s *session) {
	s.offerScriptLogin()
	m, v, ctx := s.backend.master, s.backend.view, s.backend.ctx
	if !m.server.Outdated() || !v.Serving() || s.isUnauthenticated() || !m.server.BeginRefresh(v, sessionKey(s).user) {
		return
	}
	spec := l.serverInfoSpec(s)
	l.proxy.running.Go(func() { connect.Refresh(ctx, spec) })
}

// serverInfoSpec describes a connection that queries the master with holdfast's login or else the session's.
func (l *loop) serverInfoSpec(s *session) connect.Spec {
	m, v := s.backend.master, s.backend.view
	return connect.Spec{
		Purpose: connect.Shared, Plan: s.listener.newReplayPlan(s.state.Identity(), nil), OwnLogin: m.ownLogin,
		Nodes: l.proxy.nodes, Timeout: l.proxy.nodeTimeout, View: v, Role: m.role, Tracker: m.tracker, Server: &m.server, Restarts: m.restarts,
	}
}

// needsObserving reports whether the success of a plain command would show something about the node
// that holdfast does not know. It also records the use of a script.
func (m *master) needsObserving(r *command.Route, cmd []byte) bool {
	if r.Worded {
		if sha := command.CalledSHA(cmd); sha != nil {
			return m.server.Scripts.Use(sha)
		}
	}
	return (r.Pin == command.PinAdmin || r.Pin == command.PinModule || r.Pin == command.PinUnknown) && m.server.ShowsChange(cmd) ||
		r.Writes && connect.LoadsFunctions(cmd)
}

// observeSuccess handles the success of a command for which needsObserving was true.
func (m *master) observeSuccess(cmd []byte) {
	if command.CalledSHA(cmd) != nil {
		m.server.Scripts.Observe(cmd, nil)
	} else {
		m.server.ObserveSuccess(cmd)
	}
}

// The node's proto-max-bulk-len can be raised at any time, so holdfast does not enforce a low one. A
// command with a longer argument is streamed at once, and the node decides.

// maxArgSize returns the size above which holdfast itself rejects an argument.
func (m *master) maxArgSize() int64 { return max(m.server.MaxBulk(), resp.DefaultMaxBulk) }

// exceedsNodeLimit reports whether the node will probably reject the incomplete command.
func (s *session) exceedsNodeLimit() bool {
	limit := s.backend.master.server.MaxBulk()
	return limit > 0 && s.in.scanner.BodyLeft() > limit
}
