package proxy

import (
	"holdfast/proxy/command"
	"holdfast/proxy/internal/inflight"
	"holdfast/proxy/internal/rdb"
	"holdfast/resp"
)

// redis-cli --rdb asks for a snapshot with REPLCONF rdb-only 1 and SYNC. These go to the node on the
// client's own upstream, so its rights apply. The client is closed after the snapshot, and nothing
// behind SYNC is sent, so it cannot become a replica even if the node has refused rdb-only.

// handleReplication forwards the commands of a backup, and refuses other replication commands. It
// returns false if the command must wait.
func (l *loop) handleReplication(s *session, frame []byte) bool {
	if s.stallIfPending() {
		return false
	}
	args := resp.Args(nil, frame)
	isOption := func(name, value string) bool {
		return len(args) == 3 && command.Is(args[0], "replconf") && command.Is(args[1], name) && command.Is(args[2], value)
	}
	isSync, rdbOnly := len(args) == 1 && command.Is(args[0], "sync") && s.extras().backup != nil, isOption("rdb-only", "1")
	if !isSync && !rdbOnly && !isOption("capa", "eof") && !isOption("rdb-filter-only", "functions") ||
		s.state.InMulti() || s.state.ReceivesPushes() || s.out.replyMode != replyModeOn {
		l.replySynthetic(s, inflight.ReplyReplicationDenied)
		return true
	}
	r := command.Route{Pin: command.PinAdmin}
	if !l.ensureUpstream(s, r, frame) || s.stallIfPending() { // a new upstream may have internal commands in flight
		return false
	}
	if isSync {
		l.enqueue(s, command.Replication, frame)
		s.pending.Last().Flags |= inflight.BlocksPipeline
		s.in.recordIfBlocking(&r, s.stats.commands)
		s.stopwatch.skipBlocking(s.stats.commands)
	} else {
		l.enqueue(s, command.Plain, frame)
		s.pending.Last().SetPin(command.PinUnknown) // the options are not replayed
	}
	if rdbOnly {
		s.editExtras().backup = &rdb.Transfer{}
	}
	s.recordRouted(&r, 1)
	return true
}

// awaitsBackup reports whether the client's SYNC is in flight.
func (s *session) awaitsBackup() bool {
	return s.extra != nil && s.extra.backup != nil && s.pending.CurrentFullySent() && s.pending.Current().Kind == command.Replication
}

// forwardBackup forwards a part of the reply to SYNC. It returns false if data is not that, or is an
// ordinary error.
func (l *loop) forwardBackup(u *upstream, data []byte) bool {
	s := u.session
	if !u.isExclusive() || !s.awaitsBackup() || u.streamMode == streamNone && data[0] == '-' {
		return false
	}
	u.streamMode = streamReply
	n, done := s.extra.backup.Scan(data)
	if l.send(s, data[:n]); done {
		s.completeCommand()
		l.closeAfterFlush(s, closeNone)
	}
	return true
}
