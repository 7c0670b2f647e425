package proxy

import (
	"errors"
	"reflect"
	"slices"
	"testing"

	"holdfast/proxy/internal/inflight"
	"holdfast/proxy/internal/rdb"
	"holdfast/proxy/internal/tlsio"
)

// The lists below contain pointers to fields instead of names, so that they survive a rename.

// sentFields returns the fields that the receiving process gets from the snapshot or looks up
// again.
func sentFields(s *session) []any {
	return []any{
		&s.listener, &s.backend, &s.id, &s.fd, &s.editExtras().relayedBy, &s.editExtras().proxiedPeer, &s.state, &s.pending, &s.upstream,
		&s.in.buf, &s.in.lastBlockingSeq, &s.in.stalled,
		&s.out.buf, &s.out.replyMode, &s.out.failoverNotified,
		&s.lastSend.at, &s.lastSend.writeUpstream, &s.lastSend.multipleUpstreams,
		&s.pin.reason, &s.pin.permanent, &s.pin.unknownState, &s.pin.remaining, &s.pin.remainingReason,
		&s.wait.since, &s.editExtras().holdClock, &s.wait.retry.failures,
		&s.wait.retry.refusals, &s.auth.access, &s.auth.authenticated, &s.auth.passwordExempt,
		&s.editExtras().library, &s.editExtras().lookup, &s.editExtras().redirectID, &s.editExtras().subscribedOn,
		&s.stats.connectedAt, &s.stats.commands, &s.stats.bytesIn, &s.stats.bytesOut,
	}
}

// handoverBlockingFields returns the fields that can prevent a handover or migration, each with a
// function that sets a blocking value. The receiving process reconstructs their non-blocking
// values.
func handoverBlockingFields(s *session) map[any]func() {
	abortPipeline := func() { s.in.abort.reply = inflight.ReplyHoldExpired }
	return map[any]func(){
		&s.tls:                          func() { s.tls = &tlsio.Conn{} }, // prevents migration; in a reload the old process relays the connection
		&s.phase:                        func() { s.phase = phaseRetryWait },
		&s.in.partial:                   func() { s.in.partial = partialStreamed },
		&s.in.abort.reply:               abortPipeline,
		&s.in.abort.stateLost:           abortPipeline, // only set together with abort.reply
		&s.in.abort.silent:              abortPipeline, // likewise
		&s.in.abort.multi:               func() { s.in.abort.multi = multiWithCommands },
		&s.in.backlog:                   func() { s.in.backlog = &backlog{size: maxHandoverBacklog + 1} }, // a smaller one is sent
		&s.in.peerClosed:                func() { s.in.peerClosed = true },
		&s.in.eof:                       func() { s.in.eof = true },
		&s.out.unconfirmed:              func() { s.out.unconfirmed = &unconfirmedReplies{} },
		&s.out.writeClosed:              func() { s.out.writeClosed = true },
		&s.out.notificationPending:      func() { s.out.notificationPending = true },
		&s.membership.targetKey:         func() { s.membership.targetKey = &poolKey{} },
		&s.auth.needsRoleCheck:          func() { s.auth.needsRoleCheck = true },
		&s.batch:                        func() { s.batch = &readBatch{} },
		&s.editExtras().protocolErr:     func() { s.editExtras().protocolErr = errors.New("protocol error") },
		&s.editExtras().lastEntries:     func() { s.editExtras().lastEntries = &lastEntryLookup{} },
		&s.editExtras().scripts:         func() { s.editExtras().scripts = &scriptCopies{} },
		&s.editExtras().backup:          func() { s.editExtras().backup = &rdb.Transfer{} },
		&s.closure.closing:              func() { s.closure.closing = true },
		&s.editExtras().handoverRefused: func() { s.editExtras().handoverRefused = true },
	}
}

// droppedFields returns the fields that are reset in the receiving process.
func droppedFields(s *session) []any {
	return []any{
		// The receiver scans the input again.
		&s.in.scanned, &s.in.scanner, &s.in.watchDeferred, &s.in.deferredIn, &s.editExtras().deferralEndedAt, &s.wait.needs, &s.editExtras().replicaWaitEndedAt, &s.in.command,
		// Event loop bookkeeping.
		&s.in.retainedBytes, &s.in.socketDrained, &s.in.mayHaveMore, &s.wait.woken, &s.meter,
		&s.wait.reason, &s.wait.timed, &s.wait.until, &s.wait.retry.until, &s.wait.dialSeq, &s.wait.pool, &s.wait.heldBytes,
		&s.membership.lane, &s.membership.index, &s.membership.writerSeq, &s.membership.queued,
		// The receiver notices a deep pipeline again.
		&s.pin.forDepth, &s.membership.expectDeep, &s.editExtras().deepBytes,
		// Only set while a reply is handled, or while the session closes.
		&s.out.needsAck, &s.out.replyEffect, &s.out.replyTo, &s.closure.reason,
		// Drain and handover state of the old process.
		&s.closure.drain, &s.editExtras().movingSentAt, &s.editExtras().quiesceStartedAt, &s.editExtras().shadowVersion, &s.editExtras().catchUpSent,
		// The receiver queries the master's offset before the next replica read.
		&s.readPos,
		// The receiver starts it again from its own View.
		&s.editExtras().gap,
		// One latency sample is lost.
		&s.stopwatch.answered, &s.stopwatch.timedSeq, &s.stopwatch.startedAt, &s.stopwatch.sentAt, &s.timedCommand,
	}
}

// sessionFieldNames maps a pointer to each field of s to the field's name. Nested structs of this
// package are flattened.
func sessionFieldNames(s *session) map[any]string {
	names := map[any]string{}
	top := reflect.ValueOf(s).Elem()
	var walk func(name string, v reflect.Value)
	walk = func(name string, v reflect.Value) {
		if path := v.Type().PkgPath(); v.Kind() != reflect.Struct || path != "" && path != top.Type().PkgPath() {
			names[reflect.NewAt(v.Type(), v.Addr().UnsafePointer()).Interface()] = name
			return
		}
		for f, value := range v.Fields() {
			walk(name+"."+f.Name, value)
		}
	}
	walk(top.Type().Name(), top)
	delete(names, &s.extra)
	walk("extra", reflect.ValueOf(s.editExtras()).Elem())
	return names
}

func TestFormatClassifiesEachSessionField(t *testing.T) {
	s := &session{}
	listed := map[any]int{}
	for _, field := range slices.Concat(sentFields(s), droppedFields(s)) {
		listed[field]++
	}
	for field := range handoverBlockingFields(s) {
		listed[field]++
	}
	names := sessionFieldNames(s)
	for field, name := range names {
		if listed[field] != 1 {
			t.Errorf("%s is listed %d times; it must be in one of sentFields, handoverBlockingFields and droppedFields", name, listed[field])
		}
	}
	for field := range listed {
		if names[field] == "" {
			t.Errorf("a listed %T does not point to a single field", field)
		}
	}
}

func TestFormatBlockingFieldsPreventHandover(t *testing.T) {
	s := &session{}
	names := sessionFieldNames(s)
	canMove := func() bool { return !s.cannotHandOver() && s.isQuiescent() && !s.cannotMigrate(readClock()) }
	for field, set := range handoverBlockingFields(s) {
		*s, *s.extra = session{listener: &listener{}, extra: s.extra}, extraState{}
		if !canMove() {
			t.Fatal("a new session cannot be handed over")
		}
		set()
		if canMove() {
			t.Errorf("a session can be handed over although %s is set", names[field])
		}
	}
}
