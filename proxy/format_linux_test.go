package proxy

import (
	"bytes"
	"net/netip"
	"reflect"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"holdfast/config"
	"holdfast/internal/e2e/upgrade"
	"holdfast/proxy/command"
	"holdfast/proxy/internal/inflight"
	"holdfast/proxy/internal/snapshot"
	"holdfast/proxy/internal/sys"
	"holdfast/sentinel"
)

func TestFormatHasExplicitConstants(t *testing.T) {
	upgrade.CheckConstValues(t, replyModeOn, accessUnknown, unblockNone)
}

func TestFormatOfClientSnapshots(t *testing.T) {
	l := newFormatLoop(t)
	upgrade.Golden(t, "clients.txt", withClientsOf6eed6d8(l, clientSamples(l)), func(t *testing.T, c clientSample, golden []byte) {
		upgrade.CheckJSON(t, c.encode(t, l), golden)

		snap, err := snapshot.Decode(golden)
		must(t, err)
		lis := l.proxy.findListener(snap.Listener, snap.Master)
		if c.shadow { // a shadow subscriber's listener is looked up by Via
			lis = l.proxy.listeners[c.listener]
		}
		must(t, checkListener(snap, lis))
		want := c.newSession(t, l)
		got := l.sessionFromSnapshot(snap, want.fd, lis)
		got.pending = snap.Pending
		checkEqual := func(what string, got, want any) {
			t.Helper()
			if !reflect.DeepEqual(got, want) {
				t.Errorf("%s is decoded as %+v, want %+v", what, got, want)
			}
		}

		// These fields get their final values only when the session is attached to a loop.
		if snap.Waited > 0 {
			got.wait.since = l.now.Add(-time.Duration(snap.Waited))
		}
		var wroteTo *snapshot.Process
		if u := want.lastSend.writeUpstream; u != nil {
			wroteTo = &snapshot.Process{Node: u.view.Master, RunID: u.view.RunID}
		}
		var exclusive *snapshot.Upstream
		if u := want.upstream; u != nil {
			exclusive = &snapshot.Upstream{Process: snapshot.Process{Node: u.view.Master, RunID: u.view.RunID}, ID: u.id, RoleVerified: u.roleVerified, Tainted: u.tainted, Unblock: uint8(u.unblock), In: u.in}
		}
		checkEqual("WriteLocation", snap.WriteLocation, c.wantWriteLocation)
		checkEqual("WriteTarget", snap.WriteTarget, wroteTo)
		checkEqual("Upstream", snap.Upstream, exclusive)
		want.upstream, want.lastSend.writeUpstream, want.lastSend.multipleUpstreams = nil, nil, false

		// A State's version restarts in each process, so compare the encodings.
		if want.state != nil && got.state != nil {
			a, _ := got.state.AppendBinary(nil)
			b, _ := want.state.AppendBinary(nil)
			if bytes.Equal(a, b) {
				want.state = got.state
			}
		}
		names, wantFields := sessionFieldNames(got), sentFields(want)
		for i, field := range sentFields(got) {
			checkEqual(names[field], field, wantFields[i])
		}
	})
}

// Indexes of the listeners in formatConfig.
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

// newFormatLoop returns a loop that is not running. It binds and dials nothing.
func newFormatLoop(t *testing.T) *loop {
	t.Helper()
	cfg, err := config.Parse([]byte(formatConfig), nil)
	must(t, err)
	group := sentinel.New(cfg.Sentinel, cfg.Failover, map[string]config.Login{"cache": {}}, cfg.Redis.TLS, zerolog.Nop())
	p, err := New(cfg, group, zerolog.Nop())
	must(t, err)
	l := p.loops[0]
	l.now = readClock()
	t.Cleanup(l.shutdown)
	for _, m := range l.proxy.masters {
		m.tracker = unchangedNodes{m.tracker}
	}
	return l
}

// unchangedNodes stands in for the probes of a tracker that does not run.
type unchangedNodes struct{ viewSource }

func (unchangedNodes) Unchanged(string, time.Time, time.Time) bool { return true }

// clientSample describes a session by how it differs from a new one.
type clientSample struct {
	listener          int
	setup             func(*session)
	wantWriteLocation snapshot.WriteLocation // expected WriteLocation in the snapshot
	shadow            bool                   // encode the snapshot for a shadow subscriber
}

func (c clientSample) newSession(t *testing.T, l *loop) *session {
	t.Helper()
	fd, peer, err := sys.SocketPair()
	must(t, err)
	t.Cleanup(func() { sys.Close(fd); sys.Close(peer) })
	lis := l.proxy.listeners[c.listener]
	s := &session{listener: lis, backend: l.backends[lis.master.index], id: 1<<60 + 1, fd: fd, lastSend: sendState{at: l.now}}
	s.auth.authenticated = lis.cfg.Password == ""
	if c.setup != nil {
		c.setup(s)
	}
	if u := s.upstream; u != nil {
		u.fd, u.backend = peer, s.backend
	}
	return s
}

func (c clientSample) encode(t *testing.T, l *loop) []byte {
	t.Helper()
	s := c.newSession(t, l)
	if c.shadow {
		snapshot, err := s.shadowSnapshot()
		must(t, err)
		return snapshot
	}
	_, err := l.registerFD(s.fd, s, nil)
	must(t, err)
	if u := s.upstream; u != nil {
		_, err = l.registerFD(u.fd, nil, u)
		must(t, err)
	}
	detached, err := l.detachSession(s)
	must(t, err)
	return detached.Form
}

// clientSamples returns the samples by name. Each sets one field or constant, so that swapping any
// two fails the test. The names are the keys of the golden file that release 8f31a87 wrote, so they
// differ from the identifiers that the samples set.
func clientSamples(l *loop) map[string]clientSample {
	get := []byte("*2\r\n$3\r\nGET\r\n$1\r\nk\r\n")
	push := func(s *session, e inflight.Entry, cmd []byte) {
		if s.pending == nil {
			s.pending = &inflight.Queue{}
		}
		s.pending.Push(e, cmd)
	}
	newUpstream := func() *upstream {
		return &upstream{id: 77, view: &sentinel.View{Master: "192.0.2.1:6379", RunID: "run-1"}}
	}
	relay := &snapshot.Endpoints{Process: 4242, Local: netip.MustParseAddrPort("192.0.2.100:7000"), Peer: netip.MustParseAddrPort("[2001:db8::7]:50000")}
	all := map[string]clientSample{
		"new":               {},
		"unchecked":         {listener: formatOpen},
		"password/missing":  {listener: formatPassword},
		"password/given":    {listener: formatPassword, setup: func(s *session) { s.auth.authenticated = true }},
		"listener/replicas": {listener: formatReplicas},
		"pin/mode":          {listener: formatDedicated, setup: func(s *session) { s.pin.reason = command.PinMode }},
		"wrote/own":         {listener: formatOpen, wantWriteLocation: snapshot.WroteOnExclusive, setup: func(s *session) { s.upstream = newUpstream(); s.lastSend.writeUpstream = s.upstream }},
		"wrote/other":       {listener: formatOpen, wantWriteLocation: snapshot.WroteOnOther, setup: func(s *session) { s.lastSend.writeUpstream = newUpstream() }},
		"wrote/both": {listener: formatOpen, wantWriteLocation: snapshot.WroteOnBoth, setup: func(s *session) {
			s.upstream = newUpstream()
			s.lastSend.writeUpstream, s.lastSend.multipleUpstreams = s.upstream, true
		}},
		"stand-in": {shadow: true, setup: func(s *session) {
			s.ensureState().Confirm([]byte("subscribe"), []byte("news"))
			s.editExtras().relayedBy, s.auth.access, s.out.replyMode = relay, accessOpen, replyModeOff
			s.pin.reason, s.pin.permanent = command.PinSubscribe, true
		}},
	}
	add := func(name string, set func(*session)) { all[name] = clientSample{setup: set} }
	add("braced", func(s *session) { s.out.failoverNotified = true })
	add("stalled", func(s *session) { s.in.stalled = true })
	add("lasting", func(s *session) { s.in.lastBlockingSeq = 12 })
	add("pinned-for-good", func(s *session) { s.pin.permanent = true })
	add("pinned-unknown", func(s *session) { s.pin.unknownState = true })
	add("redirect", func(s *session) { s.editExtras().redirectID = 1<<60 + 2 })
	add("named", func(s *session) {
		s.editExtras().lookup = &clientLookup{nodeIDs: map[uint64]uint64{1<<60 + 2: 78}, used: true}
	})
	add("state", func(s *session) { s.ensureState().Accept(command.Select, command.Encode("SELECT", "5")) })
	add("input", func(s *session) { s.in.buf = []byte("*2\r\n$3\r\nGE") })
	add("output", func(s *session) { s.out.buf = []byte("+OK\r\n") })
	add("age", func(s *session) { s.lastSend.at = l.now.Add(-1500 * time.Millisecond) })
	add("record", func(s *session) {
		s.stats = sessionStats{connectedAt: 1_700_000_000_123_456_789, commands: 2, bytesIn: 3, bytesOut: 4}
	})
	add("via", func(s *session) { s.editExtras().relayedBy = relay })
	addExclusive := func(name string, set func(*upstream)) {
		all["own/"+name] = clientSample{listener: formatOpen, setup: func(s *session) { s.upstream = newUpstream(); set(s.upstream) }}
	}
	addExclusive("proven", func(u *upstream) { u.roleVerified = true })
	addExclusive("soiled", func(u *upstream) { u.tainted = true })
	addExclusive("input", func(u *upstream) { u.in = []byte("$5\r\nhe") })
	add("partly-sent", func(s *session) {
		push(s, inflight.Entry{}, get)
		push(s, inflight.Entry{}, get)
		s.pending.MarkSent(len(get) + 3)
	})
	add("confirmations", func(s *session) {
		push(s, inflight.Entry{Kind: command.Subscribe}, command.Encode("SUBSCRIBE", "a", "b", "c"))
		s.pending.Confirm(func([]byte) int { return 3 })
	})
	add("must-succeed", func(s *session) { s.pending = &inflight.Queue{}; l.enqueueRequired(s, get) })
	for name, v := range map[string]accessState{"unknown": accessUnknown, "open": accessOpen, "login": accessNeedsLogin} {
		add("access/"+name, func(s *session) { s.auth.access = v })
	}
	for name, v := range map[string]replyMode{"on": replyModeOn, "skip": replyModeSkip, "off": replyModeOff} {
		add("replies/"+name, func(s *session) { s.out.replyMode = v })
		add("replies-due/"+name, func(s *session) {
			push(s, inflight.Entry{Kind: command.ClientReply}, get)
			s.pending.Last().SetReplyMode(uint8(v))
		})
	}
	for name, v := range map[string]unblockState{"unasked": unblockNone, "asked": unblockRequested, "refused": unblockRefused} {
		addExclusive("unblock-"+name, func(u *upstream) { u.unblock = v })
	}
	for name, v := range map[string]uint8{"unsaid": 0, "open": 1, "over": 2} {
		add("tx/"+name, func(s *session) {
			s.pending, _ = inflight.Exported{Log: get, Entries: [][4]uint32{{uint32(len(get))}}, Tx: v}.Import()
		})
	}
	for name, v := range map[string]command.Pin{
		"none": command.PinNone, "login": command.PinLogin, "multi": command.PinMulti, "watch": command.PinWatch,
		"blocking": command.PinBlocking, "subscribe": command.PinSubscribe, "client": command.PinClient,
		"admin": command.PinAdmin, "module": command.PinModule, "unknown": command.PinUnknown,
		"inline": command.PinInline, "large": command.PinLarge, "retry": command.PinRetry,
	} {
		add("pin/"+name, func(s *session) { s.pin.reason = v })
		add("pin-due/"+name, func(s *session) { push(s, inflight.Entry{}, get); s.pending.Last().SetPin(v) })
	}
	for name, v := range map[string]command.Kind{
		"plain": command.Plain, "auth": command.Auth, "hello": command.Hello, "select": command.Select,
		"client": command.Client, "multi": command.Multi, "exec": command.Exec, "discard": command.Discard,
		"watch": command.Watch, "unwatch": command.Unwatch, "subscribe": command.Subscribe,
		"unsubscribe": command.Unsubscribe, "monitor": command.Monitor, "reset": command.Reset, "quit": command.Quit,
		"readonly": command.Readonly, "readwrite": command.Readwrite, "web": command.HTTP, "replica": command.Replication,
		"wait": command.Wait, "script": command.Script, "null-exec": command.NullExec, "prove": command.VerifyRole,
		"replies": command.ClientReply, "own": command.Internal, "poison": command.AbortMarker, "answer": command.LocalReply,
	} {
		add("kind/"+name, func(s *session) { push(s, inflight.Entry{Kind: v}, get) })
	}
	for name, v := range map[string]inflight.Flags{
		"large": inflight.Large, "again": inflight.Retry, "part": inflight.Incomplete, "wordy": inflight.CustomErrors,
		"cover": inflight.WaitBarrier, "alone": inflight.BlocksPipeline, "asked": inflight.OrderCheck, "survey": inflight.OffsetQuery,
	} {
		add("flag/"+name, func(s *session) { push(s, inflight.Entry{Flags: v}, get) })
	}
	for name, v := range map[string]inflight.Reply{
		"none": inflight.ReplyNone, "uncertain": inflight.ReplyUncertain, "overtaken": inflight.ReplyStaleMaster, "expired": inflight.ReplyHoldExpired,
		"busy": inflight.ReplyBusy, "crowded": inflight.ReplyHoldFull, "too-large": inflight.ReplyTooLarge, "replica": inflight.ReplyReplicationDenied,
		"null": inflight.ReplyNullExec, "aborted": inflight.ReplyExecAbort, "no-multi": inflight.ReplyExecWithoutMulti, "no-replicas": inflight.ReplyWaitZero,
		"no-fsync": inflight.ReplyWaitAOFZero, "wrong-pass": inflight.ReplyWrongPass, "reply-in-multi": inflight.ReplyClientReplyInMulti,
		"unreplicated": inflight.ReplyUnreplicated, "state-too-large": inflight.ReplyStateTooLarge, "behind": inflight.ReplyPipelineAborted,
	} {
		add("answer/"+name, func(s *session) {
			push(s, inflight.Entry{}, get)
			s.pending.PushReply(v, command.Other)
		})
	}
	return all
}

// withClientsOf6eed6d8 adds samples of the fields that this release introduced.
func withClientsOf6eed6d8(l *loop, all map[string]clientSample) map[string]clientSample {
	peer := netip.MustParseAddrPort("198.51.100.7:40000")
	for name, set := range map[string]func(*session){
		"waited":               func(s *session) { s.wait.since = l.now.Add(-2500 * time.Millisecond) },
		"attempts":             func(s *session) { s.wait.retry.failures = 3 },
		"pin-remaining":        func(s *session) { s.pin.remaining = 4 },
		"pin-remaining-reason": func(s *session) { s.pin.remainingReason = command.PinBlocking },
		"proxied-peer":         func(s *session) { s.editExtras().proxiedPeer = &peer },
		"library":              func(s *session) { s.editExtras().library = "go-redis" },
	} {
		all["6eed6d8/"+name] = clientSample{setup: set}
	}
	return all
}
