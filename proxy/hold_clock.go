package proxy

import (
	"time"

	"holdfast/proxy/internal/sys"
)

// A client can be held several times before a command is answered, as when a new master fails too.
// The holds of each command add up, so that its wait does not start again.

// holdClock measures for how long each command of a client has been held. Only a hold that outlasts a
// tick gets one, so that a dial or a check allocates nothing.
type holdClock struct {
	elapsed   time.Duration // the sum of the client's holds, up to updatedAt
	updatedAt instant
	running   bool

	marks    []holdMark // the input that has been held and is not answered yet, oldest first
	accepted int        // how many of them have a lastSeq
}

// holdMark is input that began to wait within one tick. Held input is not parsed, so it is known by
// its offset until its commands are accepted.
type holdMark struct {
	start   time.Duration // holdClock.elapsed when it began to wait
	end     uint64        // its end in the client's input
	lastSeq uint32        // the sequence number of its last command
}

// holdClock returns the session's clock, or nil. Every command gets here, so it avoids the copy of extras.
func (s *session) holdClock() *holdClock {
	if s.extra == nil {
		return nil
	}
	return s.extra.holdClock
}

// heldFor returns for how long the session's oldest command has been held in total.
func (s *session) heldFor(now instant) time.Duration {
	switch c := s.holdClock(); {
	case c != nil:
		for i, m := range c.marks {
			if i >= c.accepted || !s.isAnswered(m.lastSeq) {
				return c.read(now) - m.start
			}
		}
	case s.isHolding():
		return now.Sub(s.wait.since)
	}
	return 0
}

func (s *session) isAnswered(seq uint32) bool { return int32(s.stopwatch.answered-seq) >= 0 }

func (c *holdClock) read(now instant) time.Duration {
	if c.running {
		return c.elapsed + now.Sub(c.updatedAt)
	}
	return c.elapsed
}

// isHoldOver reports whether the session has had a master for so long that its earlier holds no longer
// count. Otherwise a command that blocks for days would expire in a short failover.
func (l *loop) isHoldOver(s *session, now instant) bool {
	c := s.holdClock()
	return c != nil && !c.running && now.Sub(c.updatedAt) > l.servingTimeout(s)
}

// runHoldClock marks the input that has arrived during a hold.
func (l *loop) runHoldClock(s *session) {
	c := s.holdClock()
	switch {
	case c == nil || c.running:
	case l.isHoldOver(s, s.wait.since):
		c, s.extra.holdClock = nil, nil
	default:
		c.running, c.updatedAt = true, max(c.updatedAt, s.wait.since)
	}
	isNew := c == nil
	if isNew {
		if l.now.Sub(s.wait.since) < tickInterval || s.listener.tunnel {
			return
		}
		c = &holdClock{updatedAt: s.wait.since, running: true}
		s.editExtras().holdClock = c
	}
	first, start := c.read(l.now), c.read(l.now)
	if isNew { // later input may have only just arrived, if the loop was stalled
		first = 0
	}
	if c.dropAnswered(s); len(c.marks) == 0 { // the oldest command may not have been read yet
		c.marks, c.accepted = append(c.marks, holdMark{start: first, lastSeq: s.stopwatch.answered + 1}), 1
	}
	switch last, end := &c.marks[len(c.marks)-1], s.receivedBytes(); {
	case last.end >= end:
	case c.accepted < len(c.marks) && last.start/tickInterval == start/tickInterval:
		last.start, last.end = start, end
	default:
		c.marks = append(c.marks, holdMark{start: start, end: end})
	}
}

// resumeHold is startHold for input that has waited elsewhere: in another process, or at a replica.
func (l *loop) resumeHold(s *session, since instant) {
	hadClock := s.holdClock() != nil
	l.startHold(s, since)
	if c := s.holdClock(); c != nil && !hadClock {
		last := &c.marks[len(c.marks)-1]
		last.start = min(last.start, 2*tickInterval)
	}
}

// receivedBytes returns the size of the client's input so far, including what hold.max_bytes keeps in
// the socket. With TLS, that part includes the overhead of its records.
func (s *session) receivedBytes() uint64 {
	if !s.in.mayHaveMore || s.in.socketDrained {
		return s.stats.bytesIn
	}
	return s.stats.bytesIn + uint64(sys.UnreadBytes(s.fd))
}

// stopHoldClock stops the clock of a session that is not held, and frees it once all commands that
// were held are answered.
func (l *loop) stopHoldClock(s *session) {
	c := s.holdClock()
	if c == nil || s.isHolding() {
		return
	}
	refused := s.pending.HasRetries() && !l.isHoldOver(s, l.now) // a refused command waits for the replies to later ones
	if c.running != refused {
		c.elapsed, c.updatedAt, c.running = c.read(l.now), l.now, refused
	}
	if c.dropAnswered(s); len(c.marks) == 0 || !s.has(outAtMaster|outAtReplica|outInput) {
		s.extra.holdClock = nil
	}
}

func (c *holdClock) dropAnswered(s *session) {
	if s.batch == nil { // its commands may return to the input
		s.numberHeldInput(len(s.in.buf))
	}
	for c.accepted > 0 && s.isAnswered(c.marks[0].lastSeq) {
		c.marks, c.accepted = c.marks[1:], c.accepted-1
	}
}

// numberHeldInput gives a lastSeq to the marks whose input is accepted, and reports whether others
// remain. unparsed is the size of the input that is neither accepted nor in the backlog.
func (s *session) numberHeldInput(unparsed int) (more bool) {
	c := s.holdClock()
	if c == nil {
		return false
	}
	offset := s.stats.bytesIn - uint64(unparsed+s.in.backlog.len())
	for ; c.accepted < len(c.marks) && c.marks[c.accepted].end <= offset; c.accepted++ {
		c.marks[c.accepted].lastSeq = uint32(s.stats.commands)
	}
	return c.accepted < len(c.marks)
}
