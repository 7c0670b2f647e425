package proxy

import (
	"bytes"

	"holdfast/config"
	"holdfast/proxy/command"
	"holdfast/proxy/internal/replication"
	"holdfast/resp"
)

// Read-only commands that a client sends together go to a replica as one batch, if the listener
// allows it (listeners[].reads) and the client has nothing else in flight. The session does not
// track the batch's progress: replies are delivered as they arrive, and any commands left
// unanswered are handled as if they had just been received.

// readBatch is a group of commands from one client that is in flight to a replica.
type readBatch struct {
	session       *session // nil if the client has disconnected or the commands were requeued
	replica       *replicaConn
	cmds          []byte
	ids           []command.ID // one for each command
	count         int          // number of commands
	answered      int          // number of commands answered so far
	knownCaughtUp bool         // the replica was known to have the data that the client must see
	allFast       bool         // the server's command table marks all the commands as fast

	callsScripts bool    // at least one command is FCALL or EVALSHA_RO
	startedAt    instant // when the client started waiting for the replies
	sentAt       instant

	keys     []replication.Slot
	anyKey   bool              // a command may read keys that are not in keys
	required replication.Epoch // the replica must have what the master had answered by then
	deadline instant           // when it stops waiting for the replica; see deferBatch

	masterAllows bool    // the master has just answered the same commands for the same login
	usersAfter   instant // if set, it waits for a list of the master's users from after this time
}

// unanswered returns the commands that have not been answered yet.
func (b *readBatch) unanswered() []byte {
	var req resp.Request
	at := 0
	for range b.answered {
		n, _, _ := req.Scan(b.cmds[at:])
		at += n
	}
	return b.cmds[at:]
}

// routeToReplica sends buf to a replica, if possible. If it returns false, buf is handled as usual.
func (l *loop) routeToReplica(s *session, buf []byte) bool {
	if s.state.Subscribed() {
		s.readPos.hasSubscribed = true
	}
	if !s.canUseReplica() {
		return false
	}
	l.offerLogin(s)
	s.offerLoginForUsers()
	b := popOrNew(&l.freeBatches)
	end := l.parseReadBatch(s, buf, b)
	var r *replicaConn
	var deferred bool
	if b.count > 0 {
		r, deferred = l.chooseReplica(s, b, buf[:end])
	}
	switch {
	case r == nil && (!s.needsAuthProbe() || l.failsFast(s)):
		l.recycleBatch(b)
		return false
	case r == nil: // its input must wait until a master has decided whether it needs a login
		l.recycleBatch(b)
		end = 0
	case deferred:
		l.startBatch(s, b, buf[:end])
		l.deferBatch(r, b)
	default:
		l.startBatch(s, b, buf[:end])
		l.enqueueBatch(r, b)
	}
	l.releaseScanner(s)
	if end < len(buf) {
		s.in.buf = l.buffers.appendTo(s.in.buf, buf[end:])
	}
	return true
}

// startBatch makes the session wait for the replies to cmds.
func (l *loop) startBatch(s *session, b *readBatch, cmds []byte) {
	b.session, b.cmds = s, append(b.cmds[:0], cmds...)
	if b.startedAt = s.wait.since; b.startedAt == 0 {
		b.startedAt = l.now
	}
	s.batch = b
	l.startStopwatch(s)
	l.markSent(s)
	if s.phase == phaseWaiting || s.phase == phaseDialing {
		l.setPhase(s, phaseIdle)
	}
}

// canUseReplica reports whether the session's current state allows reading from a replica.
func (s *session) canUseReplica() bool {
	switch {
	case s.has(blocksReplicaRead) || s.readPos.skipReplicas || s.in.partial != partialBuffered || s.pin.remaining > 0 || s.membership.targetKey != nil:
		return false
	case !s.auth.authenticated || s.out.replyMode != replyModeOn:
		return false
	case !s.backend.view.Serving() && s.needsMasterOffset():
		return false
	case s.needsNewUsers() && s.listener.cfg.Consistency == config.Eventual: // its reads cannot be deferred
		return false
	case s.needsAuthProbe() && (s.backend.view.Serving() || !s.listener.masterWasOpen()):
		return false
	case s.state.Subscribed(): // with RESP3 it can send any command, and many libraries do
		return s.phase == phaseAttached && s.upstream.usable() && !s.pin.permanent && !s.auth.needsRoleCheck && s.state.RESP3() && s.state.PlainButSubscribed()
	}
	return s.usesSharedPool() && s.hasPlainState()
}

// masterWasOpen reports whether the last master is known to have accepted connections without a login.
func (lis *listener) masterWasOpen() bool {
	last, greeting := lis.master.tracker.LastServing(), lis.master.tracker.Greeting()
	return last != nil && last.View.Proven && greeting != nil && greeting.Anonymous && !lis.proxy.hasClientCert
}

// parseReadBatch resets b to describe the commands in buf, and returns the offset at which they end.
// The batch is empty unless a replica can serve all of them. An incomplete command at the end is
// ignored.
func (l *loop) parseReadBatch(s *session, buf []byte, b *readBatch) (end int) {
	*b = readBatch{cmds: b.cmds[:0], ids: b.ids[:0], keys: b.keys[:0], allFast: true}
	table := s.backend.master.server.Table()
	if table == nil {
		return 0
	}
	for end < len(buf) && b.count < maxSharedInFlight {
		n, name := resp.WholeRequest(buf[end:])
		if n == 0 {
			req := resp.Request{MaxBulk: s.backend.master.server.MaxBulk()}
			size, done, err := req.Scan(buf[end:])
			if err == nil && !done {
				break
			}
			if err != nil || req.Inline() || req.Empty() {
				b.count = 0
				return 0
			}
			n, name = size, resp.Name(buf[end:end+size])
		}
		cmd := buf[end : end+n]
		r := table.FastPathRoute(name)
		startsRun := r != nil // such a route does not depend on the arguments
		if r == nil {
			route := table.Lookup(cmd)
			r = &route
		}
		if !l.addToBatch(s, b, table, r, cmd) {
			b.count = 0
			return 0
		}
		needsKeys := s.listener.cfg.Consistency != config.Eventual
		if needsKeys && !l.addKeys(b, table, cmd) {
			startsRun = false
		}
		if end += n; startsRun && end < len(buf) {
			head := cmd[:bytes.Index(cmd, name)+len(name)+len("\r\n")]
			end += b.addRun(buf[end:], head, r.ID, needsKeys)
		}
	}
	return end
}

// addRun is a shortcut for the commands at the start of buf that begin with head, the argument count
// and name of the previous one. Their only key must be the first argument. It returns their size.
func (b *readBatch) addRun(buf, head []byte, id command.ID, needsKeys bool) (size int) {
	for b.count < maxSharedInFlight && bytes.HasPrefix(buf[size:], head) {
		n, _ := resp.WholeRequest(buf[size:])
		if n == 0 {
			break
		}
		if needsKeys {
			key, _ := resp.String(buf[size+len(head):])
			b.keys = append(b.keys, replication.SlotOf(key))
		}
		b.count++
		b.ids = append(b.ids, id)
		size += n
	}
	return size
}

// addToBatch adds a command with route r to b, and reports whether a replica can serve it.
func (l *loop) addToBatch(s *session, b *readBatch, table *command.Table, r *command.Route, cmd []byte) bool {
	// Route.Turns marks scripts and functions; Route.Roams marks what a replica can serve.
	callsScript := r.Turns && isScriptCall(cmd)
	switch {
	case callsScript && !s.backend.scriptRefusals.mayUseReplica(cmd, l.now), !callsScript && !r.Roams, r.Kind.Stateful():
		return false
	case r.Pin != command.PinNone && (r.Pin != command.PinModule || r.Blocks || !command.IsPortableModuleRead(l.splitArgs(cmd))):
		return false
	case callsScript && callsUnknownScript(cmd, &s.backend.master.server.Scripts):
		return false
	case r.Kind == command.Script && !s.backend.master.server.Scripts.Has(cmd):
		return false
	case r.Turns && !l.runsPortableCode(s, table, cmd):
		return false
	}
	b.count++
	b.ids = append(b.ids, r.ID)
	b.allFast = b.allFast && r.Fast
	b.callsScripts = b.callsScripts || callsScript
	return true
}

// canReadWithoutMaster reports whether a client may try a replica while no master is serving.
func (s *session) canReadWithoutMaster() bool {
	return s.listener.readsReplicas && !s.backend.view.Serving() && s.canUseReplica()
}

// canServeWithoutMaster reports whether a replica can serve the client's next input. Once one
// command is held for the master, all later ones are held too.
func (l *loop) canServeWithoutMaster(s *session) bool {
	if !s.canReadWithoutMaster() {
		return false
	}
	b := &l.scratchBatch
	if s.in.hasUnparsed() && (s.phase != phaseIdle || s.needsAuthProbe()) {
		if l.parseReadBatch(s, s.in.buf, b); b.count == 0 {
			return false
		}
	} else {
		l.parseReadBatch(s, nil, b) // it will be known once the input is handled
	}
	return s.backend.replicaPools[replicaPoolKey{sessionKey(s), s.listener}].pick(s, b, s.requiredCheckpoint(b), l.now) != nil
}
