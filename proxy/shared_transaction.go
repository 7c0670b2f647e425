package proxy

import (
	"bytes"

	"holdfast/proxy/command"
	"holdfast/resp"
)

// A transaction that has arrived whole, and whose commands could each share an upstream, is written to a
// shared upstream in one piece. Any other transaction pins its client. The connection must never carry
// another client's command while it is inside a transaction, so nothing more is written to it
//
//   - if the client leaves after its MULTI was written and before its EXEC (detachShared), or
//   - if the node answers the EXEC without ending the transaction (onTransactionLeftOpen).

// maxSharedTransaction is the number of commands up to which a transaction is shared. The reply to EXEC
// has all their results, and must be buffered if its client is slow. A longer transaction is a batch by
// itself, and gains little.
const maxSharedTransaction = 16

// findTransaction returns the size of the transaction at the start of buf, or 0 if there is none that
// can share an upstream now. whole has the properties of its commands that decide where and when it is
// sent.
func (l *loop) findTransaction(s *session, buf []byte) (size int, whole command.Route) {
	if size = matchBareCommand(buf, "multi"); size == 0 || !l.mayShareTransaction(s) {
		return 0, whole
	}
	table, needs := s.backend.master.server.Table(), replicaNeeds(0)
	for range maxSharedTransaction + 1 {
		if n := matchBareCommand(buf[size:], "exec"); n > 0 {
			// A WAIT would need a second round trip, and the right to send cmdWaitBarrier.
			if l.admit(s, needs) != admitNow || size+n < len(buf) && command.KindOf(resp.Name(buf[size+n:])) == command.Wait {
				break
			}
			whole.Kind = command.Multi
			return size + n, whole
		}
		n, name := resp.WholeRequest(buf[size:])
		if n == 0 {
			break
		}
		r := lookUpRoute(table, name, buf[size:size+n])
		if r.Kind != command.Plain && !r.Turns || r.Pin != command.PinNone || r.Kills || r.UsesCursor || r.ReportsRole {
			break
		}
		whole.Turns, whole.Pauses = whole.Turns || r.Turns, whole.Pauses || r.Pauses
		size, needs = size+n, needs|s.listener.needsOf(&r)
	}
	return 0, whole
}

// matchBareCommand returns the size of the request at the start of buf if it is the named command without
// arguments, and otherwise 0.
func matchBareCommand(buf []byte, name string) (size int) {
	if !bytes.HasPrefix(buf, []byte("*1\r\n")) {
		return 0
	}
	if size, got := resp.WholeRequest(buf); command.Is(got, name) {
		return size
	}
	return 0
}

// mayShareTransaction reports whether the session and the node allow a transaction on a shared upstream.
// Before Redis 6.2, which added RESET, a refused EXEC may leave the transaction open.
func (l *loop) mayShareTransaction(s *session) bool {
	table := s.backend.master.server.Table()
	return (s.usesSharedPool() || s.pin.forDepth) && !s.pin.permanent && l.takesOrdinaryCommands(s) && !s.needsAuthProbe() &&
		table != nil && table.MayHave("exec") && table.MayHave("reset") && s.backend.execRefusedIn != s.backend.view
}

// acceptTransaction queues all the commands that findTransaction has found. It returns false if they
// must wait.
func (l *loop) acceptTransaction(s *session, cmds []byte, whole *command.Route) bool {
	if !l.attachFor(s, *whole) || l.deferIfSilent(s, whole) {
		return false
	}
	m := s.backend.master
	for len(cmds) > 0 {
		n, name := resp.WholeRequest(cmds)
		r := lookUpRoute(m.server.Table(), name, cmds[:n])
		s.in.command = r.ID
		l.enqueue(s, r.Kind, cmds[:n])
		s.pending.Last().Observe = r.Kind == command.Plain && m.needsObserving(&r, cmds[:n])
		s.recordRouted(&r, 1)
		cmds = cmds[n:]
	}
	l.refreshServerInfo(s)
	return true
}

// hasTransaction reports whether the EXEC of an accepted transaction is unanswered.
func (s *session) hasTransaction() bool {
	return s.pending.Contains(command.Exec) && (s.state.InMulti() || s.pending.Contains(command.Multi))
}

// endsTransaction reports whether an error reply to EXEC shows that no transaction is open.
func endsTransaction(reply []byte) bool {
	return bytes.HasPrefix(reply, []byte("-EXECABORT ")) || string(reply) == "-ERR EXEC without MULTI\r\n"
}

// onTransactionLeftOpen closes a shared upstream after the current reply, to an EXEC, because the node
// may queue the commands that follow it. Later transactions pin their clients.
func (l *loop) onTransactionLeftOpen(u *upstream, in *replyBuffer) {
	reason := "replied to EXEC with " + describeReply(in.reply())
	u.backend.execRefusedIn = u.view
	u.setState(upstreamDraining)
	in.start = in.end
	l.deliver(u, in)
	l.onUpstreamLost(u, reason)
}
