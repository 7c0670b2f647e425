package proxy

import (
	"time"

	"github.com/rs/zerolog"

	"holdfast/config"
	"holdfast/internal/loss"
	"holdfast/proxy/command"
	"holdfast/proxy/internal/inflight"
	"holdfast/resp"
	"holdfast/sentinel"
)

// This file counts the acknowledged writes for package loss. Counting too many, or too late, only makes
// a verdict less tight.

// mayStore reports whether a command may change the data set. A published message is not data.
func mayStore(r *command.Route) bool {
	return !r.Reads && (r.Writes || r.Worded || r.Pin == command.PinUnknown)
}

// writesOfReply returns how many writes the reply to the current command acknowledges. reply may be only
// its beginning, or empty.
func (s *session) writesOfReply(e *inflight.Entry, reply []byte) (n int) {
	isNull := len(reply) > 0 && resp.IsNull(reply)
	switch m := s.backend.master; {
	case e.StoresNothing(), len(reply) > 0 && reply[0] == '-':
	case e.Kind == command.Exec && !isNull:
		retained := s.state.AllQueued(func(cmd []byte) bool {
			if r := m.route(cmd); mayStore(&r) {
				n++
			}
			return true
		})
		if !retained {
			s.backend.writes.AddUnparsed()
		}
	case e.Kind != command.Plain && e.Kind != command.Script, s.state.InMulti():
	case len(s.pending.CurrentCommand()) == 0:
		return 1
	default:
		if r := m.route(s.pending.CurrentCommand()); mayStore(&r) && !(r.Blocks && isNull) {
			return 1
		}
	}
	return n
}

// countWritesOfReply counts the writes of a complete reply, or of the end of a streamed one, for which
// frame is nil. With acknowledge, they count when the reply is released.
func (l *loop) countWritesOfReply(u *upstream, e *inflight.Entry, frame []byte) {
	switch s := u.session; {
	case s.listener.cfg.Acknowledge != config.AckMaster:
		if s.out.needsAck {
			u.replyWrites = s.writesOfReply(e, frame)
		}
	case !u.staleMaster || frame == nil: // see isStaleWriteReply
		l.countWrites(u.backend, s.writesOfReply(e, frame))
	}
}

// countWrites counts acknowledged writes that no replica has confirmed.
func (l *loop) countWrites(backend *backend, n int) {
	if n > 0 {
		backend.writes.Add(n, time.Duration(l.now))
	}
}

// cutWrites is called once the loop can no longer acknowledge a write of an earlier master.
func (backend *backend) cutWrites(v *sentinel.View) {
	if !v.Serving() {
		return
	}
	last := backend.writesView
	backend.writes.Cut(v.Seq, last != nil && otherMaster(v, last))
	if last == nil || v.RunID != "" || v.Master != last.Master {
		backend.writesView = v
	}
}

// completeVerdicts logs the verdicts that are due once a serving View has been posted to the loops.
func (p *Proxy) completeVerdicts(m *master, v *sentinel.View) {
	for _, verdict := range m.ledger.Complete(v.Seq, func() { p.runOnAllLoops(func(*loop) {}) }) {
		level := zerolog.WarnLevel
		if verdict.Lost == loss.None {
			level = zerolog.InfoLevel
		}
		p.log.WithLevel(level).Str("master", m.name).Uint64("failover", verdict.Failover).Bool("restart", verdict.Restart).
			Str("from", verdict.From).Str("to", verdict.To).Str("lost", string(verdict.Lost)).Uint64("at_most", verdict.AtMost).
			Str("verdict", verdict.String()).Msg("checked for lost writes")
	}
}
