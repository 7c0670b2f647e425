package proxy

import (
	"time"

	"holdfast/durations"
)

// The latency of commands is measured with the time that each round of a loop reads anyway, and
// one command at a time for each client: the last one of what the client sent together. So every
// waiting client counts, and there is no work for each command.

// stopwatch times one command of a client. It is small because idle clients have one, too: it
// counts commands and microseconds (since epoch) in 32 bits, which overflow without harm, as no
// timed command takes an hour.
type stopwatch struct {
	answered  uint32 // how many commands of the client have been answered, including errors of holdfast
	timedSeq  uint32 // the number of the timed command, counted from 1; 0: none
	startedAt uint32 // when it arrived, or the client began to wait for a master; 0: it is not to be timed
	sentAt    uint32 // when it was first written to the current node; 0: not yet
}

// latencyStats is the latency of the timed commands, in total and at the nodes.
type latencyStats struct{ total, node durations.Counts }

var processStart = time.Now()

// nowMicros returns the time of the round.
func (l *loop) nowMicros() uint32 { return uint32(l.now.Sub(processStart).Microseconds()) }

// startStopwatch starts the stopwatch unless it runs: for the last accepted command, or if everything is
// answered, for the next one.
func (l *loop) startStopwatch(s *session) {
	if s.stopwatch.timedSeq != 0 {
		return
	}
	s.stopwatch.timedSeq, s.stopwatch.startedAt = uint32(s.stats.commands), l.nowMicros()
	if s.pending == nil {
		s.stopwatch.timedSeq++
	}
}

// markSent notes that commands of the session are being written to a node.
func (l *loop) markSent(s *session) {
	if s.lastSend.at = l.now; s.stopwatch.timedSeq != 0 && s.stopwatch.sentAt == 0 {
		s.stopwatch.sentAt = l.nowMicros()
	}
}

// skipBlocking excludes the last of so many accepted commands, because it may block.
func (w *stopwatch) skipBlocking(numAccepted uint64) {
	if last := uint32(numAccepted); w.timedSeq == 0 || w.timedSeq == last {
		w.reset()
		w.timedSeq = last
	}
}

// resetIfNoCommand stops the stopwatch if it runs for a command that has not arrived after all, after
// so many that were accepted.
func (w *stopwatch) resetIfNoCommand(numAccepted uint64) {
	if w.timedSeq == uint32(numAccepted)+1 {
		w.reset()
	}
}

// isDone reports whether the timed command has been answered.
func (w *stopwatch) isDone() bool { return w.timedSeq != 0 && int32(w.answered-w.timedSeq) >= 0 }

func (w *stopwatch) reset() { w.timedSeq, w.startedAt, w.sentAt = 0, 0, 0 }

// stopStopwatch records the latency of the timed command, whose reply is being sent to the client.
func (l *loop) stopStopwatch(s *session) {
	w, now := s.stopwatch, l.nowMicros()
	if s.stopwatch.reset(); w.startedAt == 0 {
		return
	}
	s.backend.latency.total.Add(time.Duration(now-w.startedAt) * time.Microsecond)
	if w.sentAt != 0 {
		s.backend.latency.node.Add(time.Duration(now-w.sentAt) * time.Microsecond)
	}
}
