package proxy

import (
	"holdfast/proxy/command"
	"holdfast/resp"
)

// replyOrder records whose the next replies of a shared upstream are, in the order in which the
// commands were written. Consecutive commands of one session form a run. If the session has
// left, that is noticed when its reply comes.
type replyOrder struct {
	runs []replyRun
	head int
}

type replyRun struct {
	session *session
	count   int
}

func (o *replyOrder) empty() bool { return o.head == len(o.runs) }

// add records that n commands of s have begun to be written.
func (o *replyOrder) add(s *session, count int) {
	if count == 0 {
		return
	}
	if last := len(o.runs) - 1; last >= o.head && o.runs[last].session == s {
		o.runs[last].count += count
		return
	}
	if len(o.runs) == cap(o.runs) && o.head > len(o.runs)/2 {
		n := copy(o.runs, o.runs[o.head:])
		clear(o.runs[n:])
		o.runs, o.head = o.runs[:n], 0
	}
	o.runs = append(o.runs, replyRun{s, count})
}

// next returns the session that the next reply belongs to; nil if no reply is due.
func (o *replyOrder) next() *session {
	if o.empty() {
		return nil
	}
	return o.runs[o.head].session
}

// pop records that the next reply has come.
func (o *replyOrder) pop() {
	r := &o.runs[o.head]
	if r.count--; r.count > 0 {
		return
	}
	r.session = nil
	if o.head++; o.head == len(o.runs) {
		o.runs, o.head = o.runs[:0], 0
	}
}

// discardSession owns replies that no session waits for any more.
var discardSession = &session{phase: phaseClosed}

// discardDetached gives the replies due to sessions that have left u to nobody, so that these sessions
// may come back.
func (o *replyOrder) discardDetached(u *upstream) {
	for i := o.head; i < len(o.runs); i++ {
		if o.runs[i].session.upstream != u {
			o.runs[i].session = discardSession
		}
	}
}

// hasOtherThan reports whether a session other than s waits for a reply.
func (o *replyOrder) hasOtherThan(s *session) bool {
	for _, r := range o.runs[o.head:] {
		if r.session != s && r.session.phase != phaseClosed {
			return true
		}
	}
	return false
}

// On a shared connection, a reply belongs to the session whose turn it is. If a server answered
// a command twice, or not at all, every client would get another client's reply until no reply
// is due for a moment. On a connection without such moments, holdfast asks the server for the
// connection's id once per beat. If the id arrives in another turn than expected, the
// connection is ended.

// cmdOrderCheck is allowed for every user. The reply contains the connection's id.
var cmdOrderCheck = command.Encode("HELLO")

// sendOrderCheck asks for the id on a shared upstream that is answering. It does so once per beat only:
// the client in whose turn the question stands has something outstanding until the answer comes,
// and does not get past another client's slow command as easily.
func (l *upstreamIO) sendOrderCheck(u *upstream) {
	sh, s := u.shared, u.shared.replyOrder.next()
	if s == nil || !sh.repliedSinceCheck || sh.orderCheckOwner != nil || u.id == 0 || s.upstream != u || !u.usable() || s.pending.hasRetries() {
		return
	}
	sh.repliedSinceCheck, sh.orderCheckOwner = false, s
	l.placement.enqueueInternal(s, cmdOrderCheck)
	s.pending.last().flags |= flagOrderCheck
	l.flush(s)
}

// isExpectedReply reports whether a reply, or its beginning, can be the one that s waits for.
func (u *upstream) isExpectedReply(s *session, frame []byte) bool {
	if !s.pending.currentFullySent() {
		return false
	}
	e := s.pending.currentEntry()
	if u.shared.orderCheckOwner == nil || e.kind == command.Hello {
		return true
	}
	isOrderCheck := e.flags&flagOrderCheck != 0
	return isOrderCheck == (parseHelloID(frame) == u.id) || isOrderCheck && frame[0] == '-'
}

// parseHelloID returns the id in a reply to HELLO; 0 if frame is not one. (A string that looks like
// one is data.)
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

// finishOrderCheck records that the id has arrived in the turn of s, or that s has left.
func (sh *sharedState) finishOrderCheck(s *session) {
	if sh.orderCheckOwner == s {
		sh.orderCheckOwner = nil
	}
}
