package proxy

import (
	"holdfast/proxy/command"
	"holdfast/proxy/internal/inflight"
	"holdfast/resp"
)

// replyOrder records which sessions the next replies on a shared upstream belong to, in the order
// in which the commands were written. Consecutive commands of one session form a run. A session
// that has left is only noticed when its reply arrives.
type replyOrder struct{ runs fifo[replyRun] }

type replyRun struct {
	session    *session
	count      int
	endsInExec bool
}

func (o *replyOrder) empty() bool { return o.runs.len() == 0 }

// add records that count commands of s have been written, at least partially.
func (o *replyOrder) add(s *session, count int) {
	if runs := o.runs.items(); len(runs) > 0 && runs[len(runs)-1].session == s && !runs[len(runs)-1].endsInExec {
		runs[len(runs)-1].count += count
	} else if count > 0 {
		o.runs.push(replyRun{session: s, count: count})
	}
}

// markExec records that the command that was added last is an EXEC.
func (o *replyOrder) markExec() { o.runs.items()[o.runs.len()-1].endsInExec = true }

// next returns the session that the next reply belongs to, or nil if no reply is expected.
func (o *replyOrder) next() *session {
	if o.empty() {
		return nil
	}
	return o.runs.items()[0].session
}

// pop records that the next reply has arrived, and reports whether it is the reply to an EXEC.
func (o *replyOrder) pop() (isExec bool) {
	r := &o.runs.items()[0]
	if r.count--; r.count == 0 {
		isExec = r.endsInExec
		o.runs.pop()
	}
	return isExec
}

// numNext returns how many of the next replies are known to belong to s.
func (o *replyOrder) numNext(s *session) int {
	if o.next() != s {
		return 0
	}
	return o.runs.items()[0].count
}

// popPlain records that n of the replies of numNext have arrived, none of them to an EXEC.
func (o *replyOrder) popPlain(n int) {
	if n > 0 {
		o.runs.items()[0].count -= n - 1
		o.pop()
	}
}

// discardSession is the placeholder owner of replies that no session is waiting for.
var discardSession = &session{phase: phaseClosed}

// discardDetached reassigns the replies of sessions that have left u to discardSession, so that
// those sessions can safely attach to u again.
func (o *replyOrder) discardDetached(u *upstream) {
	for i, run := range o.runs.items() {
		if run.session.upstream != u {
			o.runs.items()[i].session = discardSession
		}
	}
}

// hasOtherThan reports whether a session other than s waits for a reply.
func (o *replyOrder) hasOtherThan(s *session) bool {
	for _, r := range o.runs.items() {
		if r.session != s && r.session.phase != phaseClosed {
			return true
		}
	}
	return false
}

// On a shared connection, replies are matched to sessions only by their order. If a server answered
// a command twice or not at all, every client would get another client's reply until the connection
// was briefly idle. On a connection that is never idle, holdfast therefore queries the connection's
// id once per tick. If the id arrives at an unexpected position, the connection is closed.

// cmdOrderCheck is allowed for every user. Its reply contains the connection's id.
var cmdOrderCheck = command.Encode("HELLO")

// sendOrderCheck queries the connection's id on a shared upstream that is making progress. It runs
// only once per tick because it has a cost: the session that carries the query has a pending
// command until the reply arrives, which makes it harder to reroute around another client's slow
// command.
func (l *loop) sendOrderCheck(u *upstream) {
	sh, s := u.shared, u.shared.replyOrder.next()
	if s == nil || !sh.repliedSinceCheck || sh.orderCheckOwner != nil || u.id == 0 || s.upstream != u || !u.usable() || s.pending.HasRetries() {
		return
	}
	sh.repliedSinceCheck, sh.orderCheckOwner = false, s
	l.enqueueInternal(s, cmdOrderCheck)
	s.pending.Last().Flags |= inflight.OrderCheck
	l.flush(s)
}

// isExpectedReply reports whether a reply, or its start, can be the one that s is waiting for.
func (u *upstream) isExpectedReply(s *session, frame []byte) bool {
	if !s.pending.CurrentFullySent() {
		return false
	}
	e := s.pending.Current()
	if u.shared.orderCheckOwner == nil || e.Kind == command.Hello {
		return true
	}
	isOrderCheck := e.Has(inflight.OrderCheck)
	if !isOrderCheck && e.Kind == command.Internal && command.Is(resp.Name(s.pending.CurrentCommand()), "hello") {
		return true // see enqueueLabel
	}
	return isOrderCheck == (parseHelloID(frame) == u.id) || isOrderCheck && frame[0] == '-'
}

// parseHelloID returns the id in a reply to HELLO, or 0 if frame is not such a reply. A string
// whose content resembles one is just data.
func parseHelloID(frame []byte) uint64 {
	const server, id = "$6\r\nserver\r\n", "$2\r\nid\r\n"
	n, key := 0, []byte(nil)
	for element := range resp.Elements(frame) {
		if n++; n == 1 && string(element) != server {
			return 0
		}
		if value, ok := resp.Int(element); ok && string(key) == id {
			return uint64(value)
		}
		key = element
	}
	return 0
}

// finishOrderCheck records that the order check carried by s has been answered, or that s has left.
func (sh *sharedState) finishOrderCheck(s *session) {
	if sh.orderCheckOwner == s {
		sh.orderCheckOwner = nil
	}
}
