package proxy

import (
	"bytes"

	"holdfast/config"
	"holdfast/node"
	"holdfast/proxy/command"
	"holdfast/resp"
)

// Some replies are about the node that gives them, and are inspected before the client gets them: the
// cursor of a scan (see cursors.go), and the role in INFO, ROLE and HELLO. Libraries stop writing to
// an address that calls itself a replica, so on a master's listener such a reply counts as -READONLY.

// isOrdinary reports whether the reply to a command needs no inspection.
func (m *master) isOrdinary(cmd []byte) bool {
	r := m.route(cmd)
	return !r.Scans && !r.TellsRole
}

// changesNothing reports whether a command may run again on another node.
func (m *master) changesNothing(cmd []byte) bool {
	r := m.route(cmd)
	return r.Reads || r.TellsRole
}

// inspects reports whether the reply to the first entry needs inspection.
func (s *session) inspects(e *entry) bool {
	return e.inspect || e.kind == command.Hello || e.kind == command.Exec && !s.state.Holds(s.site.m.isOrdinary)
}

// markInspected finds the entries that need inspection among those of another process.
func (p *pending) markInspected(m *master) {
	at := p.off
	for i := p.head; i < len(p.q); i++ {
		e := &p.q[i]
		e.inspect = e.kind == command.Plain && e.size > 0 && e.flag&flagLarge == 0 && !m.isOrdinary(p.log[at:at+int(e.size)])
		at += int(e.size)
	}
}

// saysReplica reports whether a reply to cmd, or its beginning, says that the node is a replica,
// although the client's listener is a master's.
func (m *master) saysReplica(cmd, reply []byte) bool {
	switch name := resp.Name(cmd); {
	case m.role != config.ByTheMaster:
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

// deniesRole is saysReplica for the whole reply to the first entry, which may be an EXEC.
func (u *upstream) deniesRole(e *entry, frame []byte) bool {
	s, m := u.s, u.site.m
	if e.kind != command.Exec {
		return m.saysReplica(s.pend.command(), frame)
	}
	for cmd, result := range s.state.Results(frame) {
		if m.saysReplica(cmd, result) {
			return true
		}
	}
	return false
}

// refusedRole sets a command aside whose reply denies the role, to be sent again. If that is not
// possible, the client is closed when it leaves the upstream.
func (l *answers) refusedRole(u *upstream) {
	s := u.s
	if s.wait.tries >= maxRefusals || !s.state.Holds(u.site.m.changesNothing) {
		s.stateOf().Lose()
	}
	if !u.proven && s.pend.waiting().kind == command.Hello {
		s.stateOf().Accept(command.Hello, s.pend.command()) // with its login, the next handshake can ask for the role
	}
	u.become(upFinished)
	u.site.m.tracker.Doubt(u.view, "says role:slave")
	u.site.count.add(statDenied, 1)
	l.hold.hesitate(s)
	s.pend.setAside()
}

// inspectLarge inspects a reply that is forwarded while it arrives, by its beginning. It reports
// whether the client may get it. If not, a transaction closes its client, and INFO gets an error.
func (u *upstream) inspectLarge(part []byte) bool {
	s, m := u.s, u.site.m
	if e := s.pend.waiting(); !s.inspects(e) {
		return true
	} else if e.kind != command.Exec {
		return !m.saysReplica(s.pend.command(), part)
	}
	valid := true
	s.state.Holds(func(cmd []byte) bool {
		valid = !m.saysReplica(cmd, part) && (!m.route(cmd).Scans || m.cursors.unseen(scanOf(cmd), markOf(u.view)))
		return valid
	})
	if !valid {
		u.become(upGone)
		s.end.why = cutState
	}
	return valid
}

// largeHead is newCursor for the reply to the first entry, whatever its command.
func (u *upstream) largeHead(part []byte) (head []byte, n int) {
	if p := u.s.pend; p.waiting().inspect && u.site.m.route(p.command()).Scans {
		return u.newCursor(p.command(), part)
	}
	return nil, 0
}

// inspected returns the reply to a plain command with the cursor that the client gets; nil if the
// reply needs no change.
func (u *upstream) inspected(cmd, reply []byte) []byte {
	if !u.site.m.route(cmd).Scans {
		return nil
	}
	if head, n := u.newCursor(cmd, reply); n > 0 {
		return append(head, reply[n:]...)
	}
	return nil
}
