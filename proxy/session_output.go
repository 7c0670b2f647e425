package proxy

import (
	"syscall"

	"holdfast/proxy/command"
)

// replyHandler decides what replies mean, and sends clients what they are due.
type replyHandler struct{ *loop }

// clientOutput is the way of replies to a client.
type clientOutput struct {
	buf                 []byte              // what the client's socket did not take; with TLS, records
	unconfirmed         *unconfirmedReplies // withheld until replicas have confirmed a write; nil: nothing
	needsAck            bool                // the reply that was just settled must be withheld
	replyEffect         command.WriteResult // and what it means to the client
	replyMode           replyMode           // which replies the client wants (CLIENT REPLY)
	writeClosed         bool                // the client receives nothing more; what it has sent is still executed
	failoverNotified    bool                // the client was told that a failover has begun, and not yet that it is over
	notificationPending bool                // the client must be told about a failover when its current reply ends
}

// size returns how many bytes are kept for the client, for any reason.
func (out *clientOutput) size() int { return len(out.buf) + out.unconfirmed.size() }

// midReply reports whether the client has received only a part of a reply or of a message.
func (s *session) midReply() bool {
	u := s.upstream
	return u != nil && u.session == s && (u.streamMode == streamReply || u.streamMode == streamPush)
}

// send sends bytes to the client, in order. It returns false if the session is closed.
func (l *replyHandler) send(s *session, p []byte) bool {
	if s.phase == phaseClosed {
		return false // its descriptor may already belong to another session
	}
	if s.out.writeClosed {
		s.lastSend.at = l.now
		return true
	}
	if s.out.unconfirmed != nil {
		s.out.unconfirmed.extend(p)
		l.outputBytes += len(p)
		return true
	}
	l.writeOrBuffer(s, p)
	return true
}

// writeOrBuffer is send for bytes that are not withheld.
func (l *replyHandler) writeOrBuffer(s *session, p []byte) {
	if len(p) == 0 {
		return
	}
	if s.stopwatch.isDone() {
		l.stopStopwatch(s)
	}
	if s.tls != nil {
		p = l.encrypt(s.tls, p)
	}
	if len(s.out.buf) == 0 {
		p = p[l.writeClient(s, p):]
	}
	if len(p) > 0 {
		s.out.buf = l.buffers.appendTo(s.out.buf, p)
		l.outputBytes += len(p)
	}
}

// writeClient writes to the client's socket and returns how much of p is done with. If the client has
// gone, that is all of p: its commands are still executed.
func (l *replyHandler) writeClient(s *session, p []byte) (n int) {
	n, errno := rawWrite(s.fd, p)
	if errno != 0 && errno != syscall.EAGAIN {
		l.markWriteClosed(s)
		shutdownWrite(s.fd) // so that the client sees an end, whatever the error was
		return len(p)
	}
	s.countBytesOut(n)
	return n
}

// markWriteClosed records that the client receives nothing more. Its commands are still executed, unless
// they make no progress: a beat checks that.
func (l *replyHandler) markWriteClosed(s *session) {
	if !s.out.writeClosed {
		s.out.writeClosed, s.lastSend.at = true, l.now
		l.hold.scheduleScan()
	}
}

// flushClient writes what the client's socket did not take before. It returns false if the
// session is closed.
func (l *replyHandler) flushClient(s *session) bool {
	n := l.writeClient(s, s.out.buf)
	l.outputBytes -= n
	if n < len(s.out.buf) {
		s.out.buf = l.buffers.trimFront(s.out.buf, n)
		return true
	}
	s.out.buf = l.buffers.put(s.out.buf)
	if b := s.readPos.batch; b != nil {
		l.replicas.unthrottle(b.replica)
	}
	if s.closure.closing && s.out.unconfirmed == nil {
		l.closeSession(s, s.closure.reason)
		return false
	}
	if s.in.mayHaveMore || len(s.in.buf) > 0 || s.upstream != nil && s.upstream.readPending {
		l.scheduleRead(s)
	}
	return true
}
