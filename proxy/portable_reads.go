package proxy

import (
	"holdfast/config"
	"holdfast/proxy/command"
	"holdfast/proxy/internal/connect"
	"holdfast/resp"
)

// runsPortableCode reports whether the script or function that cmd runs is known to call only commands
// that a replica may answer for the master.
func (l *loop) runsPortableCode(s *session, table *command.Table, cmd []byte) bool {
	m := s.backend.master
	name, called := resp.FirstTwo(cmd)
	switch {
	case m.role == config.RoleReplica:
		return true
	case command.Is(name, "eval_ro"):
		return connect.IsPortableCode(table, string(called))
	case command.Is(name, "evalsha_ro"):
		code, known := m.server.Scripts.Body(called)
		return known && connect.IsPortableCode(table, code)
	}
	user := sessionKey(s).user
	portable, fetch := m.server.Functions.Check(called, user, l.now.Time(), s.backend.view.Serving())
	if fetch {
		ctx, spec := s.backend.ctx, l.serverInfoSpec(s)
		l.proxy.running.Go(func() { connect.FetchFunctions(ctx, spec, user) })
	}
	return portable
}
