package proxy

import (
	"regexp"
	"strconv"
	"strings"
	"testing"

	"holdfast/config"
	"holdfast/internal/redistest"
	"holdfast/internal/suite"
	"holdfast/proxy/command"
	"holdfast/sentinel"
)

// sparesAbout has each world of a test keep spare connections, as the transactions
// of other clients leave them, whenever a master begins to serve.
var sparesAbout bool

// TestAmongSpares runs the tests of state, of connections that are lost and of
// failovers once more while there are spares that a session could take.
func TestAmongSpares(t *testing.T) {
	suite.FullOnly(t, "repeats other tests")
	if testing.Short() {
		t.Skip("runs a tenth of all tests once more")
	}
	onlyShared(t)
	// The tests themselves are repeated with each of these.
	suite.NoRepeat(t, suite.Server)
	suite.NoRepeat(t, suite.TLS)
	sparesAbout = true
	defer func() { sparesAbout = false }()
	for name, test := range map[string]func(*testing.T){
		"SessionIsFoundAgain":                  TestSessionIsFoundAgain,
		"AcknowledgedStateOnly":                TestAcknowledgedStateOnly,
		"ThousandsOfSubscriptions":             TestThousandsOfSubscriptionsAreFoundAgain,
		"MessagesGoOn":                         TestMessagesGoOnUntilThereIsAnotherMaster,
		"Monitor":                              TestMonitorIsFoundAgain,
		"ReplyOff":                             TestReplyOffIsFoundAgain,
		"Scripts":                              TestScriptsAreKnownToTheNewMaster,
		"RedirectedTracking":                   TestRedirectedTrackingCannotBeCarried,
		"Login":                                TestLoginIsCarried,
		"OpenTransaction":                      TestOpenTransactionIsCarried,
		"MultiInFlight":                        TestMultiInFlightIsCarried,
		"ExecInFlight":                         TestExecInFlightIsUncertain,
		"WatchLost":                            TestWatchLostWithItsConnectionMakesExecNull,
		"Unwatch":                              TestUnwatchForgetsALostWatch,
		"RefusedTransaction":                   TestRefusedTransactionIsSentAgainWhole,
		"ExecRefusedByAReplica":                TestExecRefusedByAReplicaIsSentAgain,
		"ExpiredCommandPoisonsItsTransaction":  TestExpiredCommandPoisonsItsTransaction,
		"QueueTooLargeToKeep":                  TestQueueTooLargeToKeepAbortsAfterAFailover,
		"UnansweredWrite":                      TestUnansweredWriteIsUncertain,
		"UnansweredRead":                       TestUnansweredReadIsSentAgain,
		"RepliesAreInOrder":                    TestRepliesAreInOrderWhateverTheyAre,
		"FailoverAfterFailover":                TestFailoverAfterFailover,
		"RandomFailovers":                      TestRandomFailovers,
		"BlockingCommandIsIssuedAgain":         TestBlockingCommandIsIssuedAgain,
		"DemotedMasterUnblocks":                TestDemotedMasterUnblocksAndTheCommandIsSentAgain,
		"EachClientIsSettledByItsOwnRule":      TestEachClientIsSettledByItsOwnRule,
		"MasterThatKeepsDroppingConnections":   TestMasterThatKeepsDroppingConnections,
		"RoleIsProvedOnceTheClientHasLoggedIn": TestRoleIsProvedOnceTheClientHasLoggedIn,
		"TrackedPrefixes":                      TestTrackedPrefixesAddUp,
		"Caching":                              TestCachingIsOfTheNextCommand,
		"DoneAsSomebodyElse":                   TestWhatWasDoneAsSomebodyElseIsKept,
		"StateLargerThanKept":                  TestStateLargerThanWhatIsKept,
		"StateOfEachKind":                      TestStateOfEachKindIsKeptOrItsClientEnds,
	} {
		t.Run(name, test)
	}
}

// sparesLeft is how many spares there are of each key.
const sparesLeft = 4

// leaveSpares sees to it that there are spares for clients that have said nothing yet,
// and for each of those that are there.
func (w *world) leaveSpares(v *sentinel.View) {
	w.t.Helper()
	for i, l := range w.p.loops {
		keys := map[poolKey]bool{}
		for _, on := range w.p.listeners {
			login := on.upstreamLogin()
			keys[poolKey{user: login.Username, pass: string(login.Password), proto: 2}] = true
		}
		w.onLoop(l, func(l *loop) {
			for _, slot := range l.slots {
				if slot.session != nil {
					keys[sessionKey(slot.session)] = true
				}
			}
		})
		for k := range keys {
			for range sparesLeft {
				w.leaveSpare(w.p.loops[i], k, v)
			}
		}
	}
}

func (w *world) leaveSpare(l *loop, k poolKey, v *sentinel.View) {
	o := dialRequest{backend: l.backends[0], view: v, ctx: w.ctx, proto: k.proto,
		replayPlan: replayPlan{login: config.Login{Username: k.user, Password: config.Secret(k.pass)}, isClientLogin: k.isClientLogin}}
	if k.db != 0 {
		o.steps = []command.Step{{Cmd: command.Encode("SELECT", strconv.Itoa(k.db)), Replies: 1, What: "SELECT"}}
	}
	var res dialResult
	if err := w.p.connect(&o, &res); err != nil || res.loginRequired {
		if err == nil {
			closeFD(res.fd)
		}
		return // the master has gone, or wants a login
	}
	w.onLoop(l, func(l *loop) {
		if u := (&upstream{backend: o.backend, fd: res.fd, id: res.id, tls: res.tls, view: v, roleVerified: res.roleVerified, key: k}); l.hold.registerUpstream(o, u) {
			l.placement.putSpare(u)
		}
	})
}

// stateIsThere fails if a session is on an upstream that was not told what its
// connection has become, or if its numbers of commands do not say how many are due.
func (w *world) stateIsThere(l *loop) {
	for s := range l.allSessions() {
		if due := uint32(s.stats.commands) - s.stopwatch.answered; !s.listener.tunnel && (s.pending == nil && due != 0 || s.pending != nil && due != uint32(s.pending.numClientCommands())) {
			w.t.Errorf("%d of %d commands are due, and not these: %+v", due, s.stats.commands, s.pending)
		}
		if s.upstream == nil || !s.upstream.usable() || s.hasPlainState() {
			continue
		}
		if s.upstream.shared != nil || s.upstream.stateVersion != s.state.Version() {
			w.t.Errorf("a session is on an upstream without its state: %+v", s.state)
		}
	}
}

// TestStateOfEachKindIsKeptOrItsClientEnds: when the node closes the connection of a
// session, the next one has the same state, or the client is told by the end of its own.
func TestStateOfEachKindIsKeptOrItsClientEnds(t *testing.T) {
	node := realRedis(t)
	w := newWorld(t, node.Addr)
	for mark, become := range map[string][]string{
		" sub=1 ":      {"SUBSCRIBE news"},
		" psub=1 ":     {"PSUBSCRIBE n*"},
		" multi=[12] ": {"MULTI", "SET a 1"},
		" flags=t ":    {"HELLO 3", "CLIENT TRACKING on"},
		" flags=O ":    {"MONITOR"},
		" flags=e ":    {"CLIENT NO-EVICT on"},
	} {
		c := w.dial()
		for _, words := range append([]string{"CLIENT SETNAME victim"}, become...) {
			c.ask(strings.Fields(words)...)
		}
		before := w.connection(node, "victim")
		if !marked(before, mark) {
			t.Fatalf("%q has no %q", before, mark)
		}
		id, _, _ := strings.Cut(strings.TrimPrefix(before, "id="), " ")
		w.do(node, "CLIENT", "KILL", "ID", id)
		c.send(line("PING")) // who has said nothing since needs no connection
		eventually(t, "a connection with"+mark+"or the client's end", func() bool {
			now := w.connection(node, "victim")
			return marked(now, mark) && now != before || w.p.Stats().Clients == 0
		})
		c.close()
		eventually(t, "the client to be gone", func() bool { return w.p.Stats().Clients == 0 && w.connection(node, "victim") == "" })
	}
}

func marked(line, mark string) bool { return regexp.MustCompile(mark).MatchString(line) }

// connection is the line of the node's CLIENT LIST that has this name; "": none has.
func (w *world) connection(node *redistest.Node, name string) string {
	w.t.Helper()
	for line := range strings.Lines(w.do(node, "CLIENT", "LIST").(string)) {
		if strings.Contains(line, " name="+name+" ") {
			return line
		}
	}
	return ""
}
