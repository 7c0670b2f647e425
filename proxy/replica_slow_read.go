package proxy

import (
	"bytes"

	"holdfast/proxy/command"
	"holdfast/proxy/internal/connect"
	"holdfast/proxy/internal/inflight"
	"holdfast/proxy/internal/sys"
	"holdfast/resp"
)

// A read that keeps a replica busy would do the same to the next node. Any batch in flight may be the
// cause, because Redis runs all commands that arrive together before it writes a reply.

const textSlowOnReplica = "-UNCERTAIN the replica gave no usable answer, possibly because this command or pipeline is slow; it is not sent to another node\r\n"

// minReceiveWindow is how much the kernel of a busy node certainly acknowledges.
const minReceiveWindow = 16 << 10

// mustStay reports whether b may have silenced its replica, and must not be sent to another node.
func (b *readBatch) mustStay() bool {
	if b.session == nil || b.allFast {
		return false
	}
	server, pos := &b.session.backend.master.server, b.session.readPos
	again := pos.numMoved > 0 && pos.movedFrom != b.replica.addr
	for cmds := b.unanswered(); len(cmds) > 0; {
		n := requestSize(cmds)
		if !costOnReplica(cmds[:n], server).MayLeaveSilentNode(again) {
			return true
		}
		cmds = cmds[n:]
	}
	return false
}

// costOnReplica is like inflight.CostOf, but looks at the code of scripts and functions.
func costOnReplica(cmd []byte, server *connect.Server) inflight.Cost {
	var loopFree bool
	switch name, called := resp.FirstTwo(cmd); command.Lower(name) {
	case "eval_ro":
		loopFree = connect.IsLoopFree(string(called))
	case "evalsha_ro":
		code, known := server.Scripts.Body(called)
		loopFree = known && connect.IsLoopFree(code)
	case "fcall", "fcall_ro":
		loopFree = server.Functions.IsLoopFree(called)
	default:
		return inflight.CostOf(cmd, server.Table())
	}
	if loopFree {
		return inflight.Linear
	}
	return inflight.Unbounded
}

// mayBeBusy reports whether a slow command would explain why r does not answer.
func (r *replicaConn) mayBeBusy(now instant) bool {
	size := 0
	for _, b := range r.inFlight.items() {
		if size += len(cmdOffsetQuery); b != nil {
			size += len(b.cmds)
		}
	}
	return now.Sub(r.upstream.lastProgressAt) >= slowCommandThreshold && (size > minReceiveWindow || sys.UnackedBytes(r.upstream.fd) <= 0)
}

// leaveSilentReplica requeues b, or fails it if it must stay.
func (l *loop) leaveSilentReplica(b *readBatch) {
	if b.mustStay() {
		l.failSlowBatch(b)
	} else if s := b.session; s != nil {
		s.readPos.movedFrom, s.readPos.numMoved = b.replica.addr, b.count-b.answered
		l.requeueBatch(b, false)
	}
}

// isTooSlowToRepeat reports whether b, whose reply cannot be delivered, might block the master until
// the Sentinels replace it.
func (l *loop) isTooSlowToRepeat(b *readBatch, reply []byte) bool {
	if reply[0] == '-' && bytes.Contains(reply, []byte("Script killed by user")) {
		return true
	}
	if command.ClassifyRefusal(reply) != command.RefusalNone || bytes.HasPrefix(reply, []byte("-BUSY ")) {
		return false // it has not run
	}
	return l.now.Sub(b.sentAt) >= max(slowCommandThreshold, b.session.backend.master.tracker.DownAfter()/2) && b.mustStay()
}

// failSlowBatch answers the unanswered commands of b with an error.
func (l *loop) failSlowBatch(b *readBatch) {
	s := b.session
	l.detachBatch(b)
	s.readPos.numMoved = 0
	for i := b.answered; i < b.count; i++ {
		s.countReplicaReads(b.ids[i : i+1])
		s.backend.countRefused(s, refusedUncertain)
		s.countError(b.ids[i])
	}
	l.stopStopwatch(s)
	if s.listener.closesOnFailure() || s.midReply() {
		l.closeFailed(s)
	} else if l.send(s, bytes.Repeat([]byte(textSlowOnReplica), b.count-b.answered)) {
		l.sendSyntheticReplies(s)
	}
}
