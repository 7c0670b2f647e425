package proxy

import (
	"bytes"
	"time"

	"holdfast/config"
	"holdfast/proxy/command"
	"holdfast/proxy/internal/replication"
	"holdfast/resp"
)

// This file decides how new a replica's data must be for a read (listeners[].consistency).
//
// All loops record the keys of the writes that the master answers in one replication.KeyTable. A
// later query for the master's offset (replica_master_offset.go) tells which position includes them.
// A read may use any replica that has reached the position of its own keys, so writes to other keys
// do not keep it on the master. With strong consistency, the query must have been sent after the
// read arrived.

// readPosition is what a client has seen of writes that the KeyTable may not know, because they did
// not go through this process. It keeps the client's reads from going back in time.
type readPosition struct {
	replication.Position         // of the replica that last answered it; never replication.Unknown
	observedAt           instant // when that replica answered

	sawAllKeys    replication.Epoch // when the master last gave it data; one key can tell it about any other
	hasSubscribed bool              // it may have received messages

	diverted     int  // reads in a row that went to the master only because of sawAllKeys
	skipReplicas bool // its next commands go to the master

	unprovenAt instant // when it last had nothing in flight and its pool had lacksAccess; see recordAllowedRead

	numMoved  int    // how many of its next commands have left a silent replica
	movedFrom string // the address of that replica
}

// maxDiverted is how many reads in a row go to the master because of the client's earlier reads
// there. Each of them is another such read, so the client must eventually wait for a replica.
const maxDiverted = 16

// maxInitialAge is how much older than the master's data that of a client's first read may be. The
// client may have written through another holdfast before it reconnected.
const maxInitialAge = time.Second

// newReadPosition returns the position of a new client. The clients of one second share a query for
// the master's offset.
func (l *loop) newReadPosition(backend *backend) *readPosition {
	if backend.master.keys == nil || !backend.view.Serving() {
		return &readPosition{}
	}
	if q := &backend.offsetQuery; l.now.Sub(q.initialAt) >= maxInitialAge {
		q.initial, q.initialAt = backend.master.keys.Now(), l.now
		q.request(0)
	}
	return &readPosition{sawAllKeys: backend.offsetQuery.initial, diverted: maxDiverted}
}

// BeginOverlap tells the proxy that another process serves the same listeners, as in a reload. Until
// end is called, replicas only answer reads that are as new as the master's data, because the writes
// of the other process are unknown.
func (p *Proxy) BeginOverlap() (end func()) {
	p.overlapBeganAt.Store(int64(readClock()))
	p.overlaps.Add(1)
	p.loops[0].signal() // see updateClock
	for _, m := range p.masters {
		m.ledger.ChangeOverlaps(1)
	}
	return func() {
		for _, m := range p.masters {
			m.ledger.ChangeOverlaps(-1)
			if m.keys != nil {
				m.keys.RecordUnknownWrite()
			}
			if m.checksAccess() {
				m.users.RecordChange()
			}
		}
		p.overlaps.Add(-1)
		for _, l := range p.loops {
			l.post(func(l *loop) {
				for _, backend := range l.backends {
					backend.offsetQuery.request(tickInterval)
				}
			})
		}
	}
}

// needsMasterOffset reports whether each of the session's reads needs a new query to the master.
func (s *session) needsMasterOffset() bool {
	c := s.listener.cfg.Consistency
	return c == config.Strong || c == config.BySession && s.listener.proxy.overlaps.Load() > 0
}

// splitArgs returns the arguments of a command. They are valid until the next call.
func (l *loop) splitArgs(cmd []byte) [][]byte {
	args := resp.Args(l.args[:0], cmd)
	if cap(args) <= maxKeptArgs {
		l.args = args
	}
	return args
}

const maxKeptArgs = 1024

// recordReply records the keys of the current command before its client gets the reply. reply may be
// only its beginning, or empty.
func (l *loop) recordReply(s *session, reply []byte) {
	if s.backend.master.users == nil {
		return
	}
	e, cmd := s.pending.Current(), s.pending.CurrentCommand()
	if e.Kind != command.Exec && s.state.InMulti() {
		return // it was only queued
	}
	if len(reply) == 0 || reply[0] != '-' {
		s.recordUserChange(e, cmd)
		l.recordAllowedRead(s, cmd)
	}
	l.recordEntry(s, e.Kind, cmd, reply)
}

// recordUnanswered records the commands that a lost upstream may have executed, because the
// application may read to find out what has happened.
func (l *loop) recordUnanswered(s *session) {
	if s.backend.master.users == nil || s.pending.NothingSent() {
		return
	}
	for e, cmd := range s.pending.All() {
		if len(cmd) == 0 || !s.backend.master.route(cmd).Reads {
			s.recordUserChange(e, cmd)
			l.recordEntry(s, e.Kind, cmd, nil)
		}
	}
}

func (l *loop) recordEntry(s *session, kind command.Kind, cmd, reply []byte) {
	if s.backend.master.keys == nil {
		return
	}
	switch kind {
	case command.Exec:
		if len(reply) > 0 && (resp.IsNull(reply) || bytes.Contains(reply, []byte("\n-"))) { // a watched key has changed, or a command has failed
			s.recordSawAllKeys()
		}
		if !s.state.AllQueued(func(cmd []byte) bool { l.recordCommand(s, cmd, nil); return true }) {
			s.backend.recordWriteToAllKeys()
		}
	case command.Plain, command.Script:
		l.recordCommand(s, cmd, reply)
	}
}

// recordCommand records a command that the master has executed. cmd is empty if it was not retained.
func (l *loop) recordCommand(s *session, cmd, reply []byte) {
	backend, args := s.backend, l.splitArgs(cmd)
	if len(args) == 0 {
		backend.recordWriteToAllKeys()
		return
	}
	commands, table := backend.master.server.Table(), backend.master.keys
	r := lookUpRoute(commands, args[0], cmd)
	if r.Blocks && r.Pin == command.PinBlocking && len(reply) > 0 && !resp.IsNull(reply) {
		backend.recordMessage() // another client's write may have woken it
	}
	reads := r.Reads && !r.Writes && (r.Pin != command.PinModule || command.IsPortableModuleRead(args))
	switch {
	case reads && (s.readPos == nil || command.ReadsNoData(args[0])):
		return
	case r.Writes:
	case reads, !r.Worded && r.Pin != command.PinUnknown: // INFO and DEBUG show data too
		s.recordSawAllKeys()
		return
	case bytes.HasPrefix(reply, []byte("-ERR unknown command")):
		return
	}
	blind := command.IsBlindWrite(args)
	keys, known := commands.Keys(args)
	if known {
		for _, key := range keys {
			table.RecordWrite(replication.SlotOf(key))
		}
		if (!blind || bytes.HasPrefix(reply, []byte("-WRONGTYPE"))) && s.readPos != nil { // for example, it has taken a lock or a job
			s.recordSawAllKeys()
			s.readPos.diverted = 0
		}
	} else {
		table.RecordUnknownWrite()
	}
	backend.offsetQuery.request(tickInterval)
}

// lookUpRoute is like Table.Lookup, but faster for most commands. table may be nil.
func lookUpRoute(table *command.Table, name, cmd []byte) command.Route {
	if table != nil {
		if r := table.FastPathRoute(name); r != nil {
			return *r
		}
	}
	return table.Lookup(cmd)
}

// recordMessage is called for a push or a pub/sub message. It may announce any write, also one of
// another process or one whose own reply has not arrived yet, and the application may then read on
// any connection.
func (backend *backend) recordMessage() {
	if keys := backend.master.keys; keys != nil {
		keys.RecordMessage()
		backend.offsetQuery.request(tickInterval)
	}
}

// recordUnknownWrite is called for commands that this process has not seen. They may have changed any
// key or user.
func (backend *backend) recordUnknownWrite() {
	backend.recordWriteToAllKeys()
	if backend.master.checksAccess() {
		backend.master.users.RecordChange()
	}
}

func (backend *backend) recordWriteToAllKeys() {
	if keys := backend.master.keys; keys != nil {
		keys.RecordUnknownWrite()
		backend.offsetQuery.request(tickInterval)
	}
}

// recordSawAllKeys makes the client's later reads see at least what the master has now.
func (s *session) recordSawAllKeys() {
	if keys := s.backend.master.keys; keys != nil && s.readPos != nil {
		s.readPos.sawAllKeys = keys.Now()
		s.backend.offsetQuery.request(tickInterval)
	}
}

// recordReplicaRead records the position of a replica after it has answered the client.
func (s *session) recordReplicaRead(position replication.Position, now instant) {
	if position == replication.Unknown {
		s.recordSawAllKeys() // no replica is ahead of its master
		position = replication.Position{}
	}
	s.readPos.Position, s.readPos.observedAt = position, now
}

// addKeys adds the keys of a read to b, and reports whether its only key is the first argument.
func (l *loop) addKeys(b *readBatch, table *command.Table, cmd []byte) (onlyFirst bool) {
	args := l.splitArgs(cmd)
	if command.ReadsNoData(args[0]) {
		return false
	}
	keys, known := table.Keys(args)
	if !known {
		keys = args[1:] // they include the keys that a script declares; see isRecentEnough
	}
	for _, key := range keys {
		b.keys = append(b.keys, replication.SlotOf(key))
	}
	b.anyKey = b.anyKey || !known
	// By address, because another argument may be equal. Keys has only overwritten args[0].
	return known && len(keys) == 1 && len(keys[0]) > 0 && len(args[1]) > 0 && &keys[0][0] == &args[1][0]
}

// lastChange returns when the keys of b were last written through this process, and when the client
// last saw data on the master.
func (s *session) lastChange(b *readBatch) (written, seen replication.Epoch) {
	table, pos := s.backend.master.keys, s.readPos
	if !b.anyKey && len(b.keys) == 0 {
		return 0, 0
	}
	written = table.LastWrite()
	if !b.anyKey {
		written = table.Last(b.keys)
	}
	if s.backend.view.Serving() || pos.hasSubscribed { // otherwise frequent messages would stop all reads for the whole outage
		written = max(written, table.LastMessage())
	}
	return written, pos.sawAllKeys
}

// requiredCheckpoint sets b.required, and returns the position that a replica needs for b. It
// returns nil if that is not known yet, or the client accepts any data.
func (s *session) requiredCheckpoint(b *readBatch) *replication.Checkpoint {
	table := s.backend.master.keys
	switch {
	case s.listener.cfg.Consistency == config.Eventual:
		return nil
	case s.needsMasterOffset():
		b.required = table.Now()
	default:
		written, seen := s.lastChange(b)
		b.required = max(written, seen)
	}
	return table.After(b.required)
}

// chooseReplica returns the connection for a batch, or nil if it must go to the master. deferred is
// set if the batch must first wait until the replica has caught up.
func (l *loop) chooseReplica(s *session, b *readBatch, cmds []byte) (r *replicaConn, deferred bool) {
	backend, pos, pool := s.backend, s.readPos, l.replicaPoolFor(s)
	if pool.lacksAccess {
		b.masterAllows, pos.unprovenAt = pool.masterHasAllowed(s, cmds, l.now), l.now
	}
	if s.listener.cfg.Consistency == config.Eventual {
		return pool.pick(s, b, nil, l.now), false
	}
	serving := backend.view.Serving()
	if serving && backend.replID == 0 {
		backend.offsetQuery.request(minOffsetQueryInterval)
		return nil, false
	}
	if serving && pos.ID != 0 && pos.ID != backend.replID {
		s.recordReplicaRead(replication.Unknown, l.now) // the new master may never reach that position
	}
	required := s.requiredCheckpoint(b)
	if r = pool.pick(s, b, required, l.now); r != nil {
		b.knownCaughtUp, pos.diverted = r.hasReached(s, required), 0
		return r, serving && s.needsNewUsers()
	}
	if !serving {
		return nil, false
	}
	if required == nil {
		backend.offsetQuery.request(minOffsetQueryInterval)
	} else {
		backend.offsetQuery.request(replicaRefreshInterval) // the master's replication ID may have changed
	}
	if !s.needsMasterOffset() && (!b.anyKey || b.allFast) { // a slow command on all keys could otherwise never use a replica while anybody writes
		written, _ := s.lastChange(b)
		if pool.pick(s, b, backend.master.keys.After(written), l.now) == nil {
			return nil, false
		}
		if pos.diverted += b.count; pos.diverted <= maxDiverted {
			return nil, false
		}
	}
	pos.diverted = 0
	r = pool.pickToWaitFor(s, b, l.now)
	return r, r != nil
}

// hasReached reports whether the replica is known to have reached both required, which may be nil,
// and the client's read position.
func (r *replicaConn) hasReached(s *session, required *replication.Checkpoint) bool {
	return required != nil && r.replInfo.Covers(required.Position) && r.replInfo.Covers(s.readPos.Position)
}

// isLikelyCaughtUp is like hasReached, but also true if the replica may have got there since it was
// last queried.
func (r *replicaConn) isLikelyCaughtUp(s *session, required *replication.Checkpoint, now instant) bool {
	return required != nil && r.isLikelyAt(required.Position, instantOf(required.At), now) && r.isLikelyAt(s.readPos.Position, s.readPos.observedAt, now)
}

// isLikelyAt reports whether the replica has reached a position or may have by now. While there is no
// master, a replica is tried once, and again only after pollOffset has shown that it has caught up.
func (r *replicaConn) isLikelyAt(position replication.Position, observedAt, now instant) bool {
	if v := r.upstream.backend.view; !v.Serving() {
		return r.replInfo.Covers(position) && !r.replInfo.Syncing || r.replInfoAt < instantOf(v.Since) || r.replInfoAt < observedAt
	}
	if r.replInfo.Syncing && now.Sub(r.upstream.lastProgressAt) < replicaRefreshInterval {
		return false
	}
	lag := time.Duration(r.lag)
	return r.replInfo.Covers(position) || now.Sub(observedAt) >= lag && now.Sub(r.replInfoAt) >= min(lag, replicaRefreshInterval)
}

// isRecentEnough reports whether the replica had the required data when it began to answer b.
func (l *loop) isRecentEnough(r *replicaConn, b *readBatch) bool {
	s, backend := b.session, b.session.backend
	table := backend.master.keys
	if required := table.After(b.required); !r.hasReached(s, required) {
		if observedAt := instantOf(required.At); !b.knownCaughtUp {
			if r.replInfo.Covers(required.Position) {
				observedAt = s.readPos.observedAt
			}
			r.lag.Raise(l.now.Sub(observedAt))
		}
		return false
	}
	// A replica expires keys by its own clock, so it must also have a renewal that was acknowledged
	// while the batch was in flight.
	if written := table.Last(b.keys); written > b.required && !r.hasReached(s, table.After(written)) {
		return false
	}
	if !backend.view.Serving() {
		return !r.replInfo.Syncing && !s.listener.confirmsReads
	}
	return !r.replInfo.Syncing && r.replInfo.ID == backend.replID
}
