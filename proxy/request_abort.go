package proxy

import "holdfast/proxy/command"

// When the waiting commands of a client are refused (see rejectWaiting), a part of its pipeline may
// not have been read yet. That part must not run without its beginning: outside of its transaction, or
// in another database. Redis avoids this by accepting MULTI and SELECT even while it loads; holdfast
// goes on refusing until the pipeline ends. If the connection then lacks a state that the client asked
// for, holdfast closes it: libraries ignore the error of a SELECT, but repeat it when they reconnect.

// pipelineAbort is the refusal of everything that a client sends.
type pipelineAbort struct {
	reply     syntheticReply // replyNone: commands are accepted as usual
	stateLost bool           // a refused command would have changed the state of the connection
	silent    bool           // and its client, which has switched replies off, cannot know
	multi     abortedMulti
}

// abortedMulti is how much of an unfinished transaction was refused.
type abortedMulti uint8

const (
	multiNone         abortedMulti = iota
	multiOnly                      // only MULTI: whether the client sends the rest of it is unknown
	multiWithCommands              // commands behind it, too: EXEC or DISCARD will follow
)

func (abort *pipelineAbort) active() bool { return abort.reply != replyNone }

// record records a refused command.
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

// abortContinues reports whether the next command belongs to the pipeline that was refused. Commands that
// depend on no other are only spared a second wait.
func (in *clientInput) abortContinues(serving bool) bool {
	switch abort := in.abort; {
	case abort.multi == multiWithCommands:
		return true
	case abort.multi == multiOnly || abort.stateLost:
		return in.mayHaveMore || len(in.buf) > 0 || in.partial == partialDiscarded
	}
	return in.backlog.size > 0 || in.mayHaveMore && !serving
}

// recordAborted records that a command of this kind is refused, and does not reach the node. lasts: it
// may change the connection in a way that its kind does not tell.
func (s *session) recordAborted(k command.Kind, mayChangeState bool) {
	_, queued := s.state.Queued()
	stateful := mayChangeState || k.AffectsLaterCommands() || k == command.Exec && queued
	if k == command.Select && s.in.abort.reply == replyBusy {
		stateful = false // Redis itself has refused it, and SCRIPT KILL may follow
	}
	if s.state.InMulti() && s.upstream != nil {
		s.upstream.setState(upstreamDraining) // the transaction stays open there
	}
	s.state.RecordRejected(k)
	s.in.abort.record(k, stateful, s.out.replyMode == replyModeOn)
}

// abortCommand refuses a command that has just been read.
func (l *requestHandler) abortCommand(s *session, r command.Route) {
	s.countAccepted(1)
	s.recordAborted(r.Kind, r.Lasts)
	l.replies.replySynthetic(s, s.in.abort.reply)
	if s.in.abort == (pipelineAbort{reply: replyPipelineAborted}) && s.in.backlog.size == 0 && s.backend.view.Serving() && !s.needsAuthProbe() {
		s.in.abort = pipelineAbort{} // the next command depends on nothing that was refused
	}
}

// updatePipelineAbort decides, once what was read is refused, whether that goes on.
func (l *requestHandler) updatePipelineAbort(s *session) {
	switch abort := &s.in.abort; {
	case !abort.active() || s.closure.closing || s.phase == phaseClosed:
		return
	case abort.silent:
		l.closeSession(s, closeStateLost)
	case s.in.abortContinues(s.backend.view.Serving()):
		if abort.reply == replyHoldExpired {
			abort.reply = replyPipelineAborted
		}
	case abort.stateLost || abort.multi == multiOnly:
		if l.hold.finishWaiting(s); !s.stallIfPending() { // otherwise after the errors that are still due
			l.hold.discardInputAndClose(s, closeStateLost)
		}
	default:
		*abort = pipelineAbort{}
	}
	l.hold.finishWaiting(s)
}
