package proxy

import (
	"syscall"

	"holdfast/proxy/command"
)

// answers decides what replies mean, and sends clients what they are due.
type answers struct{ *loop }

// outlet is the way of replies to a client.
type outlet struct {
	buf     []byte        // what the client's socket did not take; with TLS, records
	held    *withheld     // withheld until replicas have confirmed a write; nil: nothing
	wrote   bool          // the reply that was just settled must be withheld
	yield   command.Yield // and what it means to the client
	replies replies       // which replies the client wants (CLIENT REPLY)
	deaf    bool          // the client receives nothing more; what it has sent is still executed
	braced  bool          // the client was told that a failover has begun, and not yet that it is over
	untold  bool          // the client must be told about a failover when its current reply ends
}

// size returns how many bytes are kept for the client, for any reason.
func (o *outlet) size() int { return len(o.buf) + o.held.size() }

// midReply reports whether the client has received only a part of a reply or of a message.
func (s *session) midReply() bool {
	u := s.up
	return u != nil && u.s == s && (u.tail == tailPaired || u.tail == tailUnpaired)
}

// send sends bytes to the client, in order. It returns false if the session is closed.
func (l *answers) send(s *session, p []byte) bool {
	if s.phase == phaseClosed {
		return false // its descriptor may already belong to another session
	}
	if s.out.deaf {
		s.sent.at = l.now
		return true
	}
	if s.out.held != nil {
		s.out.held.extend(p)
		l.unread += len(p)
		return true
	}
	l.put(s, p)
	return true
}

// put is send for bytes that are not withheld.
func (l *answers) put(s *session, p []byte) {
	if len(p) == 0 {
		return
	}
	if s.watch.over() {
		l.stop(s)
	}
	if s.tls != nil {
		p = l.seal(s.tls, p)
	}
	if len(s.out.buf) == 0 {
		p = p[l.write(s, p):]
	}
	if len(p) > 0 {
		s.out.buf = l.spare.join(s.out.buf, p)
		l.unread += len(p)
	}
}

// write writes to the client's socket and returns how much of p is done with. If the client has
// gone, that is all of p: its commands are still executed.
func (l *answers) write(s *session, p []byte) (n int) {
	n, errno := rawWrite(s.fd, p)
	if errno != 0 && errno != syscall.EAGAIN {
		l.deafen(s)
		shutdownWrite(s.fd) // so that the client sees an end, whatever the error was
		return len(p)
	}
	s.delivered(n)
	return n
}

// deafen records that the client receives nothing more. Its commands are still executed, unless
// they make no progress: a beat checks that.
func (l *answers) deafen(s *session) {
	if !s.out.deaf {
		s.out.deaf, s.sent.at = true, l.now
		l.hold.arm()
	}
}

// flushClient writes what the client's socket did not take before. It returns false if the
// session is closed.
func (l *answers) flushClient(s *session) bool {
	n := l.write(s, s.out.buf)
	l.unread -= n
	if n < len(s.out.buf) {
		s.out.buf = l.spare.rest(s.out.buf, n)
		return true
	}
	s.out.buf = l.spare.put(s.out.buf)
	if b := s.sight.batch; b != nil {
		l.reads.readOn(b.r)
	}
	if s.end.closing && s.out.held == nil {
		l.close(s, s.end.why)
		return false
	}
	if s.in.left || len(s.in.buf) > 0 || s.up != nil && s.up.more {
		l.again(s)
	}
	return true
}
