package proxy

import (
	"holdfast/config"
	"holdfast/resp"
)

// Most replies are not errors and belong to plain commands. They bypass processReply.

// canUseFastPath reports whether replies to plain commands can be passed straight to s. Only a
// reply that takes the slow path can change the result.
func (u *upstream) canUseFastPath(s *session) bool {
	return s.upstream == u && u.streamMode == streamNone && !u.staleMaster && s.out.replyMode == replyModeOn &&
		s.listener.cfg.Acknowledge == config.AckMaster && !s.listener.guardsWrites && s.pending != nil && !s.pending.HasRetries() && !s.state.InMulti()
}

// popPlain completes the current command if its reply can take the fast path.
func (l *loop) popPlain(s *session, in *replyBuffer, reply []byte) bool {
	if s.backend.master.users != nil && !s.pending.Empty() {
		l.recordReply(s, reply)
	}
	if l.keys == nil || s.pending.Empty() {
		return s.pending.PopPlain(&in.numWrites)
	}
	cmd := s.pending.CurrentCommand()
	plain := s.pending.PopPlain(&in.numWrites)
	if plain {
		l.sampleCommand(s, cmd, reply)
	}
	return plain
}

// completeRun is a shortcut for up to limit further replies of a pipeline that is on the fast path. It
// returns how many it has completed.
func (l *loop) completeRun(s *session, in *replyBuffer, limit int) (count int) {
	if s.backend.master.users == nil { // no reply has to be recorded
		if l.keys != nil {
			return l.completeSampledRun(s, in, limit)
		}
		count, size := s.pending.PopPlainRun(in.data[in.end:], limit, &in.numWrites)
		in.end += size
		return count
	}
	for count < limit {
		n := resp.WholeReply(in.data[in.end:])
		if n == 0 || !l.popPlain(s, in, in.data[in.end:in.end+n]) {
			break
		}
		in.end, count = in.end+n, count+1
	}
	return count
}
