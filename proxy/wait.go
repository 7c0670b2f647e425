package proxy

import (
	"bytes"
	"slices"
	"strconv"

	"holdfast/proxy/command"
	"holdfast/resp"
	"holdfast/sentinel"
)

// WAIT and WAITAOF ask how many replicas have the last write of their own connection. On
// another connection Redis would truthfully answer that all do. So a session remembers where
// its last write was sent.

// cover is sent before a WAIT that uses another connection than the last write. It makes WAIT
// ask about the server's present offset, changes no data, and reaches no subscriber: PSUBSCRIBE
// does not cover shard channels. Before Redis 7.2 any command has this effect.
var cover = command.Encode("SPUBLISH", "holdfast:wait", "")

// beyondReach stands for the upstream of a write that no WAIT can ask about.
var beyondReach = &upstream{view: &sentinel.View{}}

// writesOn records that the session now writes on another upstream.
func (w *sent) writesOn(u *upstream) {
	w.scattered = w.on != nil && sameProcess(w.on.view, u.view)
	w.on = u
}

// admitWait makes sure that a WAIT asks about the right writes. done: it is queued.
func (l *local) admitWait(s *session, frame []byte) (done bool) {
	wrote := s.sent.on
	switch {
	case wrote == nil: // the session has written nothing
	case wrote == s.up && !s.sent.scattered || s.state.InMulti() || !canWait(frame):
	case !sameProcess(wrote.view, s.up.view):
		// That master is gone. The new one decides whether this client may send WAIT at all.
		l.requests.push(s, command.Wait, frame)
		s.pend.last().flag |= flagCover
		return true
	case !s.site.m.table.Load().MayHave("spublish"):
		l.places.pushOwn(s, ping)
	default:
		l.places.pushOwn(s, cover)
		s.pend.last().flag |= flagCover
		s.sent.on, s.sent.scattered = s.up, false
	}
	if s.on.shared {
		s.pin.keepApart(command.PinBlocking) // so that the next write and its WAIT use the same connection
	}
	return false
}

// canWait reports whether the server will accept the arguments of a WAIT or WAITAOF.
func canWait(frame []byte) bool {
	args := resp.Args(nil, frame)
	wanted := 3
	if command.Is(resp.Name(frame), "waitaof") {
		wanted = 4
	}
	return len(args) == wanted && !slices.ContainsFunc(args[1:], func(number []byte) bool {
		_, err := strconv.ParseUint(string(number), 10, 63)
		return err != nil
	})
}

// uncovered handles a refused cover. Each WAIT behind it, which is already sent, is answered with 0
// replicas. If the client can never publish, so is each further one until the client writes again, and
// from now on the writes of its user are sent on connections of their own, where a WAIT covers them.
func (l *local) uncovered(s *session, refusal []byte) {
	for i := s.pend.pair; i < len(s.pend.q); i++ {
		if e := &s.pend.q[i]; e.kind == command.Wait {
			e.flag |= flagCover
		}
	}
	if !bytes.HasPrefix(refusal, []byte("-NOPERM")) && !bytes.HasPrefix(refusal, []byte("-ERR unknown command")) {
		s.sent.scattered = true
		return
	}
	s.sent.on = beyondReach
	user := keyOf(s).user
	if s.site.closely == nil {
		s.site.closely = map[string]bool{}
	}
	s.site.closely[user] = true
	for _, t := range s.site.trunks {
		t.closely = t.closely || t.key.user == user
	}
}

// writes reports whether any of the commands that will be sent writes.
func (p *pending) writes(m *master) bool {
	at := p.off
	return slices.ContainsFunc(p.q[p.head:], func(e entry) bool {
		cmd := p.log[at : at+int(e.size)]
		at += len(cmd)
		return e.kind != command.Answer && m.route(cmd).Writes
	})
}

// noReplicas returns the answer that no replica has the write.
func noReplicas(wait []byte) answer {
	if command.Is(resp.Name(wait), "waitaof") {
		return answerNoFsync
	}
	return answerNoReplicas
}
