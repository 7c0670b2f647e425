package proxy

import (
	"time"

	"holdfast/durations"
	"holdfast/internal/peak"
	"holdfast/proxy/command"
)

// Command latency is measured with the timestamp that each loop round takes anyway. Only one
// command per client is timed at once: the last of those that it sent together. Every waiting
// client is therefore sampled, at no cost per command.
//
// In the statistics by name, the sample counts for a random one of the client's unanswered commands.
// Redis executes the commands that it reads together before it replies to any, so they take about
// equally long. Otherwise a name that never ends a pipeline would have no samples.

// stopwatch times one command of a client. Idle clients have one too, so it is kept small: command
// counts and microseconds are 32 bits wide. Overflow is harmless, because no
// timed command takes an hour.
type stopwatch struct {
	answered  uint32 // number of answered commands, including errors from holdfast
	timedSeq  uint32 // sequence number of the timed command, starting at 1; 0 if there is none
	startedAt uint32 // when the command arrived or the client started waiting for a master; 0 to skip it
	sentAt    uint32 // when it was first written to the current node; 0 until then
}

// notChosen is session.timedCommand until the timed command has been accepted.
const notChosen command.ID = command.MaxIDs

// latencyStats is the latency of the timed commands, in total and at the nodes.
type latencyStats struct {
	total, node durations.Counts
	peaks       peak.Latency
}

func (s *latencyStats) snapshot() *latencyStats {
	return &latencyStats{s.total, s.node, peak.Latency{Total: s.peaks.Total.Snapshot(), Node: s.peaks.Node.Snapshot()}}
}

// nowMicros returns the time of the current round in microseconds.
func (l *loop) nowMicros() uint32 { return uint32(l.now / instant(time.Microsecond)) }

// startStopwatch starts the stopwatch unless it is running. It times the last accepted command or,
// if nothing is pending, the next one.
func (l *loop) startStopwatch(s *session) {
	if s.stopwatch.timedSeq != 0 {
		return
	}
	s.stopwatch.timedSeq, s.stopwatch.startedAt = uint32(s.stats.commands), l.nowMicros()
	s.timedCommand = notChosen
	if s.pending == nil {
		s.stopwatch.timedSeq++
	}
	s.chooseTimedCommand()
}

// chooseTimedCommand chooses the name that the sample counts for, among the pending commands up to
// the timed one.
func (s *session) chooseTimedCommand() {
	sw := &s.stopwatch
	if s.timedCommand != notChosen || s.pending == nil {
		return
	}
	n := int(int32(sw.timedSeq - sw.answered))
	if n <= 0 || sw.timedSeq == 0 {
		return
	}
	for i := s.backend.commands.pick(n); i < s.pending.Len(); i++ {
		if e := s.pending.At(i); !e.IsInternal() && e.Kind != command.Wait {
			s.timedCommand = e.ID
			return
		}
	}
}

// markSent records that the session's commands are being written to a node.
func (l *loop) markSent(s *session) {
	if s.lastSend.at = l.now; s.stopwatch.timedSeq != 0 && s.stopwatch.sentAt == 0 {
		s.stopwatch.sentAt = l.nowMicros()
	}
}

// skipBlocking excludes the last accepted command from timing, because it may block.
func (sw *stopwatch) skipBlocking(numAccepted uint64) {
	if last := uint32(numAccepted); sw.timedSeq == 0 || sw.timedSeq == last {
		sw.reset()
		sw.timedSeq = last
	}
}

// resetIfNoCommand resets the stopwatch if it was started for a next command that did not arrive.
func (sw *stopwatch) resetIfNoCommand(numAccepted uint64) {
	if sw.timedSeq == uint32(numAccepted)+1 {
		sw.reset()
	}
}

// isDone reports whether the timed command has been answered.
func (sw *stopwatch) isDone() bool { return sw.timedSeq != 0 && int32(sw.answered-sw.timedSeq) >= 0 }

func (sw *stopwatch) reset() { sw.timedSeq, sw.startedAt, sw.sentAt = 0, 0, 0 }

// stopStopwatch records the latency of the timed command, whose reply is being sent to the client.
func (l *loop) stopStopwatch(s *session) {
	sw, now := s.stopwatch, l.nowMicros()
	if s.stopwatch.reset(); sw.startedAt == 0 {
		return
	}
	if s.timedCommand == notChosen { // holdfast has answered it without queueing it
		s.timedCommand = s.in.command
	}
	took := time.Duration(now-sw.startedAt) * time.Microsecond
	s.backend.latency.total.Add(took)
	s.backend.latency.peaks.Total.Add(took)
	s.backend.commands.addLatency(s.timedCommand, took)
	if sw.sentAt != 0 {
		atNode := time.Duration(now-sw.sentAt) * time.Microsecond
		s.backend.latency.node.Add(atNode)
		s.backend.latency.peaks.Node.Add(atNode)
		if s.batch == nil {
			s.backend.silence.recordRoundTrip(atNode)
		}
	}
}
