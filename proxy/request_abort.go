package proxy

import (
	"holdfast/proxy/command"
	"holdfast/proxy/internal/inflight"
)

// When a client's held commands are refused (see rejectWaiting), part of its pipeline may still be
// unread. That part must not run without the commands before it, because it could run outside its
// transaction or in the wrong database. Redis avoids this by accepting MULTI and SELECT even while
// loading; holdfast keeps refusing commands until the pipeline ends. If the connection then lacks
// state that the client asked for, holdfast closes it, because libraries ignore a failed SELECT but
// repeat it when they reconnect.

// pipelineAbort is the state of a client whose pipeline is being refused.
type pipelineAbort struct {
	reply     inflight.Reply // the error for each command; inflight.ReplyNone if no abort is active
	stateLost bool           // a refused command would have changed the connection state
	silent    bool           // the client cannot notice such a refusal, because it has turned replies off
	multi     abortedMulti
}

// abortedMulti is how much of an unfinished transaction was refused.
type abortedMulti uint8

const (
	multiNone         abortedMulti = iota
	multiOnly                      // only MULTI; the client may or may not send the rest
	multiWithCommands              // MULTI and later commands; EXEC or DISCARD will follow
)

func (abort *pipelineAbort) active() bool { return abort.reply != inflight.ReplyNone }

// record updates the abort for a refused command.
func (abort *pipelineAbort) record(k command.Kind, stateful, repliesEnabled bool) {
	switch {
	case k == command.Exec || k == command.NullExec || k == command.Discard || k == command.Reset:
		abort.multi = multiNone
	case abort.multi != multiNone:
		abort.multi = multiWithCommands
	case k == command.Multi:
		abort.multi = multiOnly
	}
	abort.stateLost = abort.stateLost || stateful
	abort.silent = abort.silent || !repliesEnabled && (stateful || k == command.Multi)
}

// abortContinues reports whether the next command belongs to the refused pipeline. Independent
// commands are refused too, so that they do not wait twice.
func (in *clientInput) abortContinues(hasMaster bool) bool {
	switch abort := in.abort; {
	case abort.multi == multiWithCommands:
		return true
	case abort.multi == multiOnly || abort.stateLost:
		return in.mayHaveMore || len(in.buf) > 0 || in.partial == partialDiscarded
	}
	midExpired := in.partial == partialDiscarded && in.abort.reply != inflight.ReplyHoldFull // what follows may have waited in the client's socket
	return in.hasUnparsed() || in.backlog.len() > 0 || (in.mayHaveMore || midExpired) && !hasMaster
}

// hasMaster reports whether the session's next command is unlikely to be held.
func (l *loop) hasMaster(s *session) bool {
	return s.backend.view.Serving() && s.dialError() == "" && !s.backend.silence.isOverdue(l.now)
}

// recordAborted records that a command of kind k is refused and will not reach the node.
// mayChangeState is set if it could change the connection in a way that its kind does not show.
func (s *session) recordAborted(k command.Kind, mayChangeState bool) {
	_, txStateful := s.state.Queued()
	stateful := mayChangeState || k.AffectsLaterCommands() || k == command.Exec && txStateful
	if k == command.Select && s.in.abort.reply == inflight.ReplyBusy {
		stateful = false // Redis itself refused it, and SCRIPT KILL may follow
	}
	if s.state.InMulti() && s.upstream != nil {
		s.upstream.setState(upstreamDraining) // the transaction remains open on that upstream
	}
	s.state.RecordRejected(k)
	s.in.abort.record(k, stateful, s.out.replyMode == replyModeOn)
}

// abortCommand refuses a command that has just been read.
func (l *loop) abortCommand(s *session, r command.Route) {
	s.in.command = r.ID
	s.recordAborted(r.Kind, r.Lasts)
	l.replySynthetic(s, s.in.abort.reply)
	isRest := s.in.abort.reply == inflight.ReplyPipelineAborted || s.in.abort.reply == inflight.ReplyFailFast && !l.failsFast(s)
	if isRest && s.in.abort == (pipelineAbort{reply: s.in.abort.reply}) && s.in.backlog.len() == 0 && l.hasMaster(s) && !s.needsAuthProbe() {
		s.in.abort = pipelineAbort{} // the next command does not depend on a refused one
	}
}

// updatePipelineAbort decides whether the abort continues, after all input read so far has been
// refused.
func (l *loop) updatePipelineAbort(s *session) {
	switch abort := &s.in.abort; {
	case !abort.active() || s.closure.closing || s.phase == phaseClosed:
		return
	case abort.silent:
		l.closeAfterFlush(s, closeStateLost)
	case s.in.abortContinues(l.hasMaster(s)):
		if abort.reply == inflight.ReplyHoldExpired {
			abort.reply = inflight.ReplyPipelineAborted
		}
	case abort.stateLost || abort.multi == multiOnly:
		if !s.stallIfPending() { // otherwise close after the pending errors are sent
			l.closeAfterFlush(s, closeStateLost)
		}
	default:
		*abort = pipelineAbort{}
	}
}
