package inflight

import (
	"bytes"
	"slices"
	"time"

	"holdfast/proxy/command"
	"holdfast/resp"
)

// Loss describes a connection that will deliver no more replies for a Queue.
type Loss struct {
	Evidence // what applies to all commands

	State       *command.State        // the client's connection state; Recover ends a transaction that may have run
	Waited      time.Duration         // since the commands were sent
	NamesClient func(cmd []byte) bool // Evidence.NamesClient for a CLIENT command
}

// Recovery is the result of Recover.
type Recovery struct {
	Resent    int
	GaveUp    bool // a command that may have broken the connection is not sent again
	StateLost bool // the client may continue as if a command had changed its connection
}

var cmdDiscard = command.Encode("DISCARD")

// Recover applies Fate to all commands. It appends those to resend, and synthetic replies for the
// rest, to next. q must not be empty, and cannot be used afterwards.
func (q *Queue) Recover(next *Queue, loss Loss) (result Recovery) {
	ev, state := loss.Evidence, loss.State
	statuses := q.txStatuses(state.InMulti())
	if !ev.Exhausted {
		q.markReadOnlyTxQueued(statuses, state, ev)
	}
	watchLost := state.WatchLost()
	if slices.Contains(statuses, TxExecuting) {
		result.GaveUp = true
		state.Unwatch() // EXEC clears a WATCH, whatever its result
	}
	end := q.headOff
	hasWrite := false // a write has been queued for the next connection
	for i, e := range q.entries[q.head:] {
		cmd := q.commandAt(&e, end)
		end += int(e.size)
		ev.Tx, ev.Refused, ev.Unsent = statuses[i], e.Has(Retry), end > q.sentOff || e.Has(Incomplete)
		ev.NamesClient, ev.Exhausted = e.Kind == command.Client && loss.NamesClient(cmd), ev.Exhausted && !result.GaveUp
		e.Flags &^= Retry
		switch {
		case e.Kind == command.Wait && !hasWrite && ev.Tx == TxOutside && IsValidWait(cmd):
			next.PushReply(zeroWaitReply(cmd), e.ID)
			continue
		case e.Kind == command.Watch && ev.Tx == TxOutside && endsInUncertainExec(q.entries[q.head+i:], statuses[i:]):
			next.PushReply(ReplyUncertain, e.ID) // that EXEC is not resent, so the keys would stay watched for the next transaction
			continue
		case e.Kind == command.Exec && watchLost && ev.Tx != TxExecuting && len(resp.Args(nil, cmd)) == 1:
			e.Kind, cmd = command.NullExec, cmdDiscard
		}
		watchLost = watchLost && !clearsWatch(e.Kind, ev.Tx)
		result.apply(next, e, cmd, ev, loss.Waited)
		hasWrite = hasWrite || !next.Empty() && next.Last().Kind != command.LocalReply && ev.Table.Lookup(cmd).Writes
	}
	if state.InMulti() && statuses[0] == TxExecuting {
		_, stateful := state.Queued()
		result.StateLost = result.StateLost || stateful
		state.End()
	}
	return result
}

// apply appends a command, or a synthetic reply for it, to next.
func (r *Recovery) apply(next *Queue, e Entry, cmd []byte, ev Evidence, waited time.Duration) {
	reply := ReplyUncertain
	switch fate := e.Fate(cmd, ev); fate {
	case Drop:
		return
	case Keep:
		if e.Kind == command.LocalReply {
			cmd = nil // the command that it replies to is never resent
		}
		next.Push(e, cmd)
		return
	case Resend, Reissue:
		if reissued := ev.Table.Reissue(cmd, waited); fate == Reissue && reissued != nil {
			cmd = reissued
		}
		e.MayHaveRun = e.MayHaveRun || fate == Reissue && !ev.Refused && !ev.Replica && !e.ChangesNothing(cmd, ev.Table)
		if e.unansweredBy == 0 && !ev.Refused && !ev.Unsent {
			e.unansweredBy = hashNode(ev.Node)
		}
		r.Resent++
		next.Push(e, cmd)
		return
	case TooLarge:
		reply = ReplyTooLarge
	case TooSlow:
		reply = ReplyTooSlow
	case LosesState:
		r.StateLost = true
	case Suspect: // later commands are still resent, unless they would have a different meaning without it
		r.GaveUp = true
		r.StateLost = r.StateLost || e.Kind.AffectsLaterCommands() || e.Kind == command.Multi || e.Kind == command.Discard
	}
	if ev.Tx != TxQueued {
		next.PushReply(reply, e.ID)
		return
	}
	// Redis aborts a transaction if it refuses one of its commands, so the next node must be made to
	// abort this one. The synthetic reply replaces that node's error.
	next.Push(Entry{Kind: command.AbortMarker, arg: uint16(reply), ID: e.ID}, command.Abort)
}

// clearsWatch reports whether a command unwatches all keys.
func clearsWatch(k command.Kind, tx TxStatus) bool {
	return endsTx(k) || k == command.Unwatch && tx == TxOutside
}

func endsTx(k command.Kind) bool {
	return k == command.Exec || k == command.NullExec || k == command.Discard || k == command.Reset
}

// endsInUncertainExec reports whether the first of the entries that unwatches all keys is an EXEC
// that may have run.
func endsInUncertainExec(entries []Entry, statuses []TxStatus) bool {
	for i, e := range entries {
		if clearsWatch(e.Kind, statuses[i]) {
			return statuses[i] == TxExecuting
		}
	}
	return false
}

// txStatuses returns the TxStatus of each command. inMulti is whether a transaction was open before
// the first.
func (q *Queue) txStatuses(inMulti bool) []TxStatus {
	statuses := make([]TxStatus, q.Len())
	start, end := 0, q.headOff
	for i, e := range q.entries[q.head:] {
		end += int(e.size)
		if e.Kind == command.Multi && !inMulti {
			inMulti, start = true, i
		}
		if !inMulti {
			continue
		}
		statuses[i], inMulti = TxQueued, !endsTx(e.Kind)
		if e.Kind == command.Exec && end <= q.sentOff && !e.Has(Retry) {
			for j := start; j <= i; j++ {
				statuses[j] = TxExecuting
			}
		}
	}
	return statuses
}

// markReadOnlyTxQueued changes TxExecuting to TxQueued for transactions that change nothing and are
// fully retained, because they are safe to run again, unless they may have silenced the node.
func (q *Queue) markReadOnlyTxQueued(statuses []TxStatus, state *command.State, ev Evidence) {
	cost := Quick
	addCommand := func(cmd []byte) (repeatable bool) {
		cost = max(cost, CostOf(cmd, ev.Table))
		return ev.Table.Repeatable(cmd)
	}
	i, start, readOnly := -1, 0, state.AllQueued(addCommand)
	for e, cmd := range q.All() {
		i++
		switch {
		case statuses[i] == TxExecuting && e.Kind == command.Multi:
			continue
		case statuses[i] == TxExecuting && e.Kind != command.Exec:
			readOnly = readOnly && len(cmd) > 0 && addCommand(cmd)
			continue
		case statuses[i] == TxExecuting && readOnly && !(ev.Silent && e.mayHaveSilenced(ev.Node, cost)):
			for j := start; j <= i; j++ {
				statuses[j] = TxQueued
			}
		}
		start, readOnly, cost = i+1, true, Quick
	}
}

// SkipReply handles the reply to the current command while an earlier one is marked for retry. The
// reply cannot be delivered ahead of that command's, so it only determines whether its own command
// is resent or fails. inMulti is whether a transaction was open before the first command.
func (q *Queue) SkipReply(reply []byte, t *command.Table, inMulti bool) {
	e, cmd := q.Current(), q.CurrentCommand()
	failed := len(reply) > 0 && reply[0] == '-'
	ev := Evidence{Table: t, Refused: failed && (!e.AllowsCustomErrors(cmd, t) || q.inTransaction(inMulti)) || bytes.HasPrefix(reply, []byte("+QUEUED"))}
	if e.Kind == command.Exec && !ev.Refused {
		ev.Tx = TxExecuting
	}
	tx := q.tx
	if q.MarkForRetry(); failed && e.Kind == command.Multi {
		q.tx = tx // a refused MULTI opens no transaction
	}
	switch {
	case e.Fate(cmd, ev) != Uncertain:
	case e.Kind == command.Exec:
		e.Flags &^= Retry // the transaction ran; Recover handles it as a whole
	case ev.Refused: // Recover answers it, and aborts a transaction that would run without it
	default:
		e.Answer(ReplyUncertain)
	}
}

// CanReroute reports whether all commands may be sent on another connection while this shared one
// is still open. Beyond Fate, they must be harmless if both copies run, and unlikely to block the
// next connection too.
func (q *Queue) CanReroute(t *command.Table) bool {
	if q == nil || len(q.PartialRemainder()) > 0 {
		return false
	}
	for e, cmd := range q.between(q.head, q.headOff, q.firstUnsent) {
		route := t.Lookup(cmd)
		switch e.Fate(cmd, Evidence{Table: t}) {
		case Keep, Drop:
		case Resend, Reissue:
			if e.Kind == command.Multi || e.Kind == command.Exec { // the commands between them decide
				continue
			}
			if !e.Kind.Resendable(cmd) && (e.Kind != command.Plain && !route.Turns || e.Flags != 0 || route.Pauses || route.Kills) {
				return false
			}
		default:
			return false
		}
	}
	return true
}
