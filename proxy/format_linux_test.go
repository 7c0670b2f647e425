package proxy

import (
	"bytes"
	"net/netip"
	"reflect"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"holdfast/config"
	"holdfast/internal/upgrade"
	"holdfast/proxy/command"
	"holdfast/sentinel"
)

func TestFormatIsExplicit(t *testing.T) {
	upgrade.CheckTags(t, traveller{})
	upgrade.CheckNumbers(t, answerNone, flagLarge, txUnsaid, repliesOn, accessUnknown, letGoUnasked, wroteNothing)
}

func TestFormatOfClients(t *testing.T) {
	l := formatLoop(t)
	upgrade.Golden(t, "clients.txt", clientSamples(l), func(t *testing.T, c clientSample, golden []byte) {
		upgrade.CheckJSON(t, c.encode(t, l), golden)

		form, state, pend, err := understood(golden)
		must(t, err)
		on := l.p.listenerOf(form.Listener, form.Master)
		if c.standIn { // its listener is found by Via
			on = l.p.listeners[c.listener]
		}
		must(t, form.fits(on))
		want := c.session(t, l)
		got := form.session(l, want.fd, on, state)
		got.pend = pend
		same := func(what string, got, want any) {
			t.Helper()
			if !reflect.DeepEqual(got, want) {
				t.Errorf("%s is decoded as %+v, want %+v", what, got, want)
			}
		}

		// These get their final form when the session is attached to a loop.
		var wroteTo *process
		if u := want.sent.on; u != nil {
			wroteTo = &process{Node: u.view.Master, RunID: u.view.RunID}
		}
		var own *ownUpstream
		if u := want.up; u != nil {
			own = &ownUpstream{process: process{Node: u.view.Master, RunID: u.view.RunID}, ID: u.id, Proven: u.proven, Soiled: u.soiled, LetGo: u.letGo, In: u.in}
		}
		same("the last write", form.Wrote, c.wrote)
		same("the node of the last write", form.WroteTo, wroteTo)
		same("the upstream", form.Own, own)
		want.up, want.sent.on, want.sent.scattered = nil, nil, false

		// A State counts its changes anew in each process.
		if want.state != nil && got.state != nil {
			a, _ := got.state.AppendBinary(nil)
			b, _ := want.state.AppendBinary(nil)
			if bytes.Equal(a, b) {
				want.state = got.state
			}
		}
		names, wanted := fieldNames(got), sentFields(want)
		for i, field := range sentFields(got) {
			same(names[field], field, wanted[i])
		}
	})
}

// The listeners of formatConfig, by index.
const (
	formatTrusting = iota
	formatOpen
	formatPassword
	formatDedicated
	formatReplicas
)

const formatConfig = `
sentinel: {addresses: ["127.0.0.1:26379"]}
redis: {password: secret}
limits: {loops: 1}
listeners:
  - {address: "127.0.0.1:7000", master: cache, trust: true}
  - {address: "127.0.0.1:7001", master: cache}
  - {address: "127.0.0.1:7002", master: cache, password: other}
  - {address: "127.0.0.1:7003", master: cache, trust: true, mode: dedicated}
  - {address: "[::1]:7004", master: cache, trust: true, role: replica}
`

// formatLoop returns a loop that does not run. Nothing is bound or dialed.
func formatLoop(t *testing.T) *loop {
	t.Helper()
	cfg, err := config.Parse([]byte(formatConfig), nil)
	must(t, err)
	group := sentinel.New(cfg.Sentinel, cfg.Failover, map[string]config.Login{"cache": {}}, cfg.Redis.TLS, zerolog.Nop())
	p, err := New(cfg, group, zerolog.Nop())
	must(t, err)
	l := p.loops[0]
	l.now = time.Unix(1_800_000_000, 0)
	t.Cleanup(l.end)
	return l
}

// clientSample is a session, as its differences from a new one.
type clientSample struct {
	listener int
	set      func(*session)
	wrote    wrote // what the receiver learns about its last write
	standIn  bool  // the form is the one for a stand-in
}

func (c clientSample) session(t *testing.T, l *loop) *session {
	t.Helper()
	fd, peer, err := socketPair()
	must(t, err)
	t.Cleanup(func() { closeFD(fd); closeFD(peer) })
	on := l.p.listeners[c.listener]
	s := &session{on: on, site: l.sites[on.master.index], id: 1<<60 + 1, fd: fd, sent: sent{at: l.now}}
	s.login.authed = on.cfg.Password == ""
	if c.set != nil {
		c.set(s)
	}
	if u := s.up; u != nil {
		u.fd = peer
	}
	return s
}

func (c clientSample) encode(t *testing.T, l *loop) []byte {
	t.Helper()
	s := c.session(t, l)
	if c.standIn {
		form, err := s.double()
		must(t, err)
		return form
	}
	_, err := l.adopt(s.fd, s, nil)
	must(t, err)
	if u := s.up; u != nil {
		_, err = l.adopt(u.fd, nil, u)
		must(t, err)
	}
	packed, err := l.pack(s)
	must(t, err)
	return packed.Form
}

// clientSamples sets one field or number at a time, so that no two can change places unnoticed.
func clientSamples(l *loop) map[string]clientSample {
	get := []byte("*2\r\n$3\r\nGET\r\n$1\r\nk\r\n")
	push := func(s *session, e entry, cmd []byte) {
		if s.pend == nil {
			s.pend = &pending{}
		}
		s.pend.push(e, cmd)
	}
	conn := func() *upstream {
		return &upstream{id: 77, view: &sentinel.View{Master: "192.0.2.1:6379", RunID: "run-1"}}
	}
	ends := &via{Process: 4242, Local: netip.MustParseAddrPort("192.0.2.100:7000"), Peer: netip.MustParseAddrPort("[2001:db8::7]:50000")}
	all := map[string]clientSample{
		"new":               {},
		"unchecked":         {listener: formatOpen},
		"password/missing":  {listener: formatPassword},
		"password/given":    {listener: formatPassword, set: func(s *session) { s.login.authed = true }},
		"listener/replicas": {listener: formatReplicas},
		"pin/mode":          {listener: formatDedicated, set: func(s *session) { s.pin.why = command.PinMode }},
		"wrote/own":         {listener: formatOpen, wrote: wroteOwn, set: func(s *session) { s.up = conn(); s.sent.on = s.up }},
		"wrote/other":       {listener: formatOpen, wrote: wroteOther, set: func(s *session) { s.sent.on = conn() }},
		"wrote/both":        {listener: formatOpen, wrote: wroteBoth, set: func(s *session) { s.up = conn(); s.sent.on, s.sent.scattered = s.up, true }},
		"stand-in": {standIn: true, set: func(s *session) {
			s.stateOf().Confirm([]byte("subscribe"), []byte("news"))
			s.via, s.login.access, s.out.replies = ends, accessOpen, repliesOff
			s.pin.why, s.pin.forGood = command.PinSubscribe, true
		}},
	}
	add := func(name string, set func(*session)) { all[name] = clientSample{set: set} }
	add("braced", func(s *session) { s.out.braced = true })
	add("stalled", func(s *session) { s.in.stalled = true })
	add("lasting", func(s *session) { s.in.lasting = 12 })
	add("pinned-for-good", func(s *session) { s.pin.forGood = true })
	add("pinned-unknown", func(s *session) { s.pin.unknown = true })
	add("redirect", func(s *session) { s.others.redirect = 1<<60 + 2 })
	add("named", func(s *session) { s.others.asked = &inquiry{node: map[uint64]uint64{1<<60 + 2: 78}, used: true} })
	add("state", func(s *session) { s.stateOf().Accept(command.Select, command.Encode("SELECT", "5")) })
	add("input", func(s *session) { s.in.buf = []byte("*2\r\n$3\r\nGE") })
	add("output", func(s *session) { s.out.buf = []byte("+OK\r\n") })
	add("age", func(s *session) { s.sent.at = l.now.Add(-1500 * time.Millisecond) })
	add("record", func(s *session) { s.record = record{since: 1_700_000_000_123_456_789, commands: 2, in: 3, out: 4} })
	add("via", func(s *session) { s.via = ends })
	addOwn := func(name string, set func(*upstream)) {
		all["own/"+name] = clientSample{listener: formatOpen, set: func(s *session) { s.up = conn(); set(s.up) }}
	}
	addOwn("proven", func(u *upstream) { u.proven = true })
	addOwn("soiled", func(u *upstream) { u.soiled = true })
	addOwn("input", func(u *upstream) { u.in = []byte("$5\r\nhe") })
	add("partly-sent", func(s *session) { push(s, entry{}, get); push(s, entry{}, get); s.pend.written(len(get) + 3) })
	add("confirmations", func(s *session) {
		push(s, entry{kind: command.Subscribe}, command.Encode("SUBSCRIBE", "a", "b", "c"))
		s.pend.confirms = 2
	})
	add("must-succeed", func(s *session) { s.pend = &pending{}; l.places.pushSure(s, get) })
	for name, v := range map[string]access{"unknown": accessUnknown, "open": accessOpen, "login": accessLogin} {
		add("access/"+name, func(s *session) { s.login.access = v })
	}
	for name, v := range map[string]replies{"on": repliesOn, "skip": repliesSkip, "off": repliesOff} {
		add("replies/"+name, func(s *session) { s.out.replies = v })
		add("replies-due/"+name, func(s *session) { push(s, entry{kind: command.Replies, want: uint16(v)}, get) })
	}
	for name, v := range map[string]letGo{"unasked": letGoUnasked, "asked": letGoAsked, "refused": letGoRefused} {
		addOwn("unblock-"+name, func(u *upstream) { u.letGo = v })
	}
	for name, v := range map[string]tx{"unsaid": txUnsaid, "open": txOpen, "over": txOver} {
		add("tx/"+name, func(s *session) { push(s, entry{}, get); s.pend.tx = v })
	}
	for name, v := range map[string]command.Pin{
		"none": command.PinNone, "login": command.PinLogin, "multi": command.PinMulti, "watch": command.PinWatch,
		"blocking": command.PinBlocking, "subscribe": command.PinSubscribe, "client": command.PinClient,
		"admin": command.PinAdmin, "module": command.PinModule, "unknown": command.PinUnknown,
		"inline": command.PinInline, "large": command.PinLarge, "retry": command.PinRetry,
	} {
		add("pin/"+name, func(s *session) { s.pin.why = v })
		add("pin-due/"+name, func(s *session) { push(s, entry{}, get); s.pend.mayStay(v) })
	}
	for name, v := range map[string]command.Kind{
		"plain": command.Plain, "auth": command.Auth, "hello": command.Hello, "select": command.Select,
		"client": command.Client, "multi": command.Multi, "exec": command.Exec, "discard": command.Discard,
		"watch": command.Watch, "unwatch": command.Unwatch, "subscribe": command.Subscribe,
		"unsubscribe": command.Unsubscribe, "monitor": command.Monitor, "reset": command.Reset, "quit": command.Quit,
		"readonly": command.Readonly, "readwrite": command.Readwrite, "web": command.Web, "replica": command.Replica,
		"wait": command.Wait, "script": command.Script, "null-exec": command.NullExec, "prove": command.Prove,
		"replies": command.Replies, "own": command.Own, "poison": command.Poison, "answer": command.Answer,
	} {
		add("kind/"+name, func(s *session) { push(s, entry{kind: v}, get) })
	}
	for name, v := range map[string]flag{
		"large": flagLarge, "again": flagAgain, "part": flagPart, "wordy": flagWordy,
		"cover": flagCover, "alone": flagAlone, "asked": flagAsked, "survey": flagSurvey,
	} {
		add("flag/"+name, func(s *session) { push(s, entry{flag: v}, get) })
	}
	for name, v := range map[string]answer{
		"none": answerNone, "uncertain": answerUncertain, "overtaken": answerOvertaken, "expired": answerExpired,
		"busy": answerBusy, "crowded": answerCrowded, "too-large": answerTooLarge, "replica": answerReplica,
		"null": answerNull, "aborted": answerAborted, "no-multi": answerNoMulti, "no-replicas": answerNoReplicas,
		"no-fsync": answerNoFsync, "wrong-pass": answerWrongPass, "reply-in-multi": answerReplyInMulti,
		"unreplicated": answerUnreplicated, "state-too-large": answerStateTooLarge, "behind": answerBehind,
	} {
		add("answer/"+name, func(s *session) {
			push(s, entry{}, get)
			push(s, entry{kind: command.Answer, want: uint16(v)}, nil)
		})
	}
	return all
}
