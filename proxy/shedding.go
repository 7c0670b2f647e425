package proxy

import "holdfast/proxy/command"

// When the waiting commands of a client are refused (see answerWaiting), a part of its pipeline may
// not have been read yet. That part must not run without its beginning: outside of its transaction, or
// in another database. Redis avoids this by accepting MULTI and SELECT even while it loads; holdfast
// goes on refusing until the pipeline ends. If the connection then lacks a state that the client asked
// for, holdfast closes it: libraries ignore the error of a SELECT, but repeat it when they reconnect.

// shedding is the refusal of everything that a client sends.
type shedding struct {
	with     answer // answerNone: commands are accepted as usual
	stateful bool   // a refused command would have changed the state of the connection
	unheard  bool   // and its client, which has switched replies off, cannot know
	multi    shedMulti
}

// shedMulti is how much of an unfinished transaction was refused.
type shedMulti uint8

const (
	multiNone  shedMulti = iota
	multiAlone           // only MULTI: whether the client sends the rest of it is unknown
	multiBegun           // commands behind it, too: EXEC or DISCARD will follow
)

func (d *shedding) active() bool { return d.with != answerNone }

// note records a refused command.
func (d *shedding) note(k command.Kind, stateful, heard bool) {
	switch {
	case k == command.Exec || k == command.NullExec || k == command.Discard || k == command.Reset:
		d.multi = multiNone
	case d.multi != multiNone:
		d.multi = multiBegun
	case k == command.Multi:
		d.multi = multiAlone
	}
	d.stateful = d.stateful || stateful
	d.unheard = d.unheard || !heard && (stateful || k == command.Multi)
}

// shedsOn reports whether the next command belongs to the pipeline that was refused. Commands that
// depend on no other are only spared a second wait.
func (in *intake) shedsOn(serving bool) bool {
	switch d := in.shedding; {
	case d.multi == multiBegun:
		return true
	case d.multi == multiAlone || d.stateful:
		return in.left || len(in.buf) > 0 || in.part == partDropped
	}
	return in.backlog.size > 0 || in.left && !serving
}

// shed records that a command of this kind is refused, and does not reach the node. lasts: it
// may change the connection in a way that its kind does not tell.
func (s *session) shed(k command.Kind, lasts bool) {
	_, queued := s.state.Queued()
	stateful := lasts || k.Governs() || k == command.Exec && queued
	if k == command.Select && s.in.shedding.with == answerBusy {
		stateful = false // Redis itself has refused it, and SCRIPT KILL may follow
	}
	if s.state.InMulti() && s.up != nil {
		s.up.become(upFinished) // the transaction stays open there
	}
	s.state.Shed(k)
	s.in.shedding.note(k, stateful, s.out.replies == repliesOn)
}

// shed refuses a command that has just been read.
func (l *requests) shed(s *session, r command.Route) {
	s.accepted(1)
	s.shed(r.Kind, r.Lasts)
	l.answers.answer(s, s.in.shedding.with)
	if s.in.shedding == (shedding{with: answerBehind}) && s.in.backlog.size == 0 && s.site.view.Serving() && !s.stranger() {
		s.in.shedding = shedding{} // the next command depends on nothing that was refused
	}
}

// afterShedding decides, once what was read is refused, whether that goes on.
func (l *requests) afterShedding(s *session) {
	switch d := &s.in.shedding; {
	case !d.active() || s.end.closing || s.phase == phaseClosed:
		return
	case d.unheard:
		l.close(s, cutState)
	case s.in.shedsOn(s.site.view.Serving()):
		if d.with == answerExpired {
			d.with = answerBehind
		}
	case d.stateful || d.multi == multiAlone:
		if l.hold.waited(s); !s.busy() { // otherwise after the errors that are still due
			l.hold.dropInput(s, cutState)
		}
	default:
		*d = shedding{}
	}
	l.hold.waited(s)
}
