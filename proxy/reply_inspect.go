package proxy

import (
	"bytes"

	"holdfast/config"
	"holdfast/node"
	"holdfast/proxy/command"
	"holdfast/proxy/internal/inflight"
	"holdfast/resp"
)

// Some replies are specific to the node that sends them and are inspected before delivery: scan
// cursors (see cmd_scan.go) and the role in INFO, ROLE and HELLO. Client libraries stop writing to
// an address that reports itself as a replica, so on a master's listener such a reply is treated
// like -READONLY.

// needsNoInspection reports whether the reply to cmd can contain neither a cursor nor a role.
func (m *master) needsNoInspection(cmd []byte) bool {
	r := m.route(cmd)
	return !r.UsesCursor && !r.ReportsRole
}

// isRepeatable reports whether a command may run again on another node.
func (m *master) isRepeatable(cmd []byte) bool { return m.server.Table().Repeatable(cmd) }

// needsInspection reports whether the reply to e, the current entry, must be inspected. A
// transaction with such a command is never shared; see findTransaction.
func (s *session) needsInspection(e *inflight.Entry) bool {
	return e.Inspect || e.Kind == command.Hello || e.Kind == command.Exec && !s.upstream.isShared() && !s.state.AllQueued(s.backend.master.needsNoInspection)
}

// markForInspection recomputes Inspect for commands that another process has handed over.
func (m *master) markForInspection(p *inflight.Queue) {
	for e, cmd := range p.All() {
		e.Inspect = e.Kind == command.Plain && len(cmd) > 0 && !m.needsNoInspection(cmd)
	}
}

// replyReportsReplica reports whether a reply to cmd, or its start, says that the node is a replica
// although the listener expects a master.
func (m *master) replyReportsReplica(cmd, reply []byte) bool {
	switch name := resp.Name(cmd); {
	case m.role != config.RoleMaster:
	case command.Is(name, "info"):
		return bytes.Contains(reply, []byte("\r\nrole:slave\r\n"))
	case command.Is(name, "role"):
		return bytes.HasPrefix(reply, []byte("*5\r\n$5\r\nslave\r\n"))
	case command.Is(name, "hello"):
		role := node.Reply(reply).Role()
		return role != "" && role != "master"
	}
	return false
}

// replyContradictsRole is like replyReportsReplica for the complete reply to the current entry,
// which may be an EXEC.
func (u *upstream) replyContradictsRole(e *inflight.Entry, frame []byte) bool {
	s, m := u.session, u.backend.master
	if e.Kind == command.Hello && m.role == config.RoleReplica { // the client's login may be the first to see a promotion
		return node.Reply(frame).Role() == "master"
	}
	if e.Kind != command.Exec {
		return m.replyReportsReplica(s.pending.CurrentCommand(), frame)
	}
	for cmd, result := range s.state.ExecResults(frame) {
		if m.replyReportsReplica(cmd, result) {
			return true
		}
	}
	return false
}

// retryAfterRoleMismatch marks the current command for retry because its reply reports the wrong
// role. If it cannot be resent, the client is closed when it leaves the upstream.
func (l *loop) retryAfterRoleMismatch(u *upstream) {
	s := u.session
	if s.wait.retry.failures >= maxRefusals || !s.state.AllQueued(u.backend.master.isRepeatable) {
		s.ensureState().MarkUnknown()
	}
	if !u.roleVerified && s.pending.Current().Kind == command.Hello {
		s.ensureState().Accept(command.Hello, s.pending.CurrentCommand()) // with these credentials, the next handshake can check the role
	}
	u.setState(upstreamDraining)
	u.backend.master.tracker.Doubt(u.view, "reports another role")
	u.backend.counters.add(statRoleDenied, 1)
	s.wait.retry.refuse(l.now)
	s.pending.MarkForRetry()
}

// inspectLargeReply inspects the start of a reply that is about to be streamed, and reports whether
// it may be delivered. If not, an INFO is resent, and an EXEC gets an error or closes its client.
func (u *upstream) inspectLargeReply(part []byte) bool {
	s, m := u.session, u.backend.master
	if e := s.pending.Current(); !s.needsInspection(e) {
		return true
	} else if e.Kind != command.Exec {
		return !m.replyReportsReplica(s.pending.CurrentCommand(), part)
	}
	if u.staleMaster && !s.state.AllQueued(func(cmd []byte) bool { return !m.route(cmd).ReportsRole }) {
		return false // the node may have been demoted, and its role may come later in the reply
	}
	valid := true
	s.state.AllQueued(func(cmd []byte) bool {
		valid = !m.replyReportsReplica(cmd, part) && (!m.route(cmd).UsesCursor || m.cursors.recordUninspected(parseScan(cmd), serverTag(u.view)))
		return valid
	})
	if !valid {
		u.setState(upstreamDead)
		s.closure.reason = closeStateLost
	}
	return valid
}

// rewriteScanReply returns the reply to a plain command with its cursor rewritten for the client,
// or nil if the reply needs no change.
func (u *upstream) rewriteScanReply(cmd, reply []byte) []byte {
	if head, n := u.rewriteCursor(cmd, reply); n > 0 {
		return append(head, reply[n:]...)
	}
	return nil
}
