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

// TestWithSeededSpares runs the tests of state, of connections that are lost and of
// failovers once more while there are spares that a session could take.
func TestWithSeededSpares(t *testing.T) {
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
		"SessionIsFoundAgain":                  TestSessionStateIsRestored,
		"AcknowledgedStateOnly":                TestOnlyAcceptedStateIsRestored,
		"ThousandsOfSubscriptions":             TestThousandsOfSubscriptionsAreRestored,
		"MessagesGoOn":                         TestMessagesAreDeliveredWhileFenced,
		"Monitor":                              TestMonitorIsRestored,
		"ReplyOff":                             TestReplyOffIsRestored,
		"Scripts":                              TestScriptsAreLoadedOnNewMaster,
		"RedirectedTracking":                   TestFailoverClosesClientWithRedirectedTracking,
		"Login":                                TestLoginIsCarried,
		"OpenTransaction":                      TestOpenTransactionIsReplayed,
		"MultiInFlight":                        TestMultiInFlightIsResent,
		"ExecInFlight":                         TestExecInFlightIsUncertain,
		"WatchLost":                            TestLostWatchMakesExecNull,
		"Unwatch":                              TestUnwatchClearsLostWatch,
		"RefusedTransaction":                   TestRefusedTransactionIsResentInFull,
		"ExecRefusedByAReplica":                TestExecRefusedByReplicaIsResent,
		"ExpiredCommandPoisonsItsTransaction":  TestExpiredCommandAbortsTransaction,
		"QueueTooLargeToKeep":                  TestOversizedTransactionAbortsAfterFailover,
		"UnansweredWrite":                      TestUnansweredWriteIsUncertain,
		"UnansweredRead":                       TestUnansweredReadIsSentAgain,
		"RepliesAreInOrder":                    TestRepliesAreInOrderWhateverTheyAre,
		"FailoverAfterFailover":                TestFailoverAfterFailover,
		"RandomFailovers":                      TestRandomFailovers,
		"BlockingCommandIsIssuedAgain":         TestBlockingCommandIsIssuedAgain,
		"DemotedMasterUnblocks":                TestDemotedMasterUnblocksAndTheCommandIsSentAgain,
		"EachClientIsSettledByItsOwnRule":      TestSharedClientsAreRecoveredIndependently,
		"MasterThatKeepsDroppingConnections":   TestRepeatedUpstreamDisconnectClosesClient,
		"RoleIsProvedOnceTheClientHasLoggedIn": TestRoleIsVerifiedAfterClientLogin,
		"TrackedPrefixes":                      TestTrackingPrefixesAccumulate,
		"Caching":                              TestClientCachingAppliesToNextCommand,
		"DoneAsSomebodyElse":                   TestWhatWasDoneAsSomebodyElseIsKept,
		"StateLargerThanKept":                  TestStateLargerThanWhatIsKept,
		"StateOfEachKind":                      TestLostUpstreamRestoresStateOrClosesClient,
	} {
		t.Run(name, test)
	}
}

// sparesPerKey is how many spares there are of each key.
const sparesPerKey = 4

// leaveSpares sees to it that there are spares for clients that have said nothing yet,
// and for each of those that are there.
func (env *world) leaveSpares(v *sentinel.View) {
	env.t.Helper()
	for i, l := range env.p.loops {
		keys := map[poolKey]bool{}
		for _, lis := range env.p.listeners {
			login := lis.upstreamLogin()
			keys[poolKey{user: login.Username, pass: string(login.Password), proto: 2}] = true
		}
		env.onLoop(l, func(l *loop) {
			for _, slot := range l.slots {
				if slot.session != nil {
					keys[sessionKey(slot.session)] = true
				}
			}
		})
		for k := range keys {
			for range sparesPerKey {
				env.addSpare(env.p.loops[i], k, v)
			}
		}
	}
}

func (env *world) addSpare(l *loop, k poolKey, v *sentinel.View) {
	o := dialRequest{backend: l.backends[0], view: v, ctx: env.ctx, proto: k.proto,
		replayPlan: replayPlan{login: config.Login{Username: k.user, Password: config.Secret(k.pass)}, isClientLogin: k.isClientLogin}}
	if k.db != 0 {
		o.steps = []command.Step{{Cmd: command.Encode("SELECT", strconv.Itoa(k.db)), Replies: 1, What: "SELECT"}}
	}
	var res dialResult
	if err := env.p.connect(&o, &res); err != nil || res.loginRequired {
		if err == nil {
			closeFD(res.fd)
		}
		return // the master has gone, or wants a login
	}
	env.onLoop(l, func(l *loop) {
		if u := (&upstream{backend: o.backend, fd: res.fd, id: res.id, tls: res.tls, view: v, roleVerified: res.roleVerified, key: k}); l.hold.registerUpstream(o, u) {
			l.placement.putSpare(u)
		}
	})
}

// stateIsThere fails if a session is on an upstream that was not told what its
// connection has become, or if its numbers of commands do not say how many are due.
func (env *world) stateIsThere(l *loop) {
	for s := range l.allSessions() {
		if outstanding := uint32(s.stats.commands) - s.stopwatch.answered; !s.listener.tunnel && (s.pending == nil && outstanding != 0 || s.pending != nil && outstanding != uint32(s.pending.numClientCommands())) {
			env.t.Errorf("%d of %d commands are due, and not these: %+v", outstanding, s.stats.commands, s.pending)
		}
		if s.upstream == nil || !s.upstream.usable() || s.hasPlainState() {
			continue
		}
		if s.upstream.shared != nil || s.upstream.stateVersion != s.state.Version() {
			env.t.Errorf("a session is on an upstream without its state: %+v", s.state)
		}
	}
}

// TestLostUpstreamRestoresStateOrClosesClient: when the node closes the connection of a
// session, the next one has the same state, or the client is told by the end of its own.
func TestLostUpstreamRestoresStateOrClosesClient(t *testing.T) {
	node := realRedis(t)
	env := newWorld(t, node.Addr)
	for pattern, setup := range map[string][]string{
		" sub=1 ":      {"SUBSCRIBE news"},
		" psub=1 ":     {"PSUBSCRIBE n*"},
		" multi=[12] ": {"MULTI", "SET a 1"},
		" flags=t ":    {"HELLO 3", "CLIENT TRACKING on"},
		" flags=O ":    {"MONITOR"},
		" flags=e ":    {"CLIENT NO-EVICT on"},
	} {
		c := env.dial()
		for _, cmd := range append([]string{"CLIENT SETNAME victim"}, setup...) {
			c.ask(strings.Fields(cmd)...)
		}
		before := env.clientListLine(node, "victim")
		if !matchesPattern(before, pattern) {
			t.Fatalf("%q has no %q", before, pattern)
		}
		id, _, _ := strings.Cut(strings.TrimPrefix(before, "id="), " ")
		env.do(node, "CLIENT", "KILL", "ID", id)
		c.send(line("PING")) // who has said nothing since needs no connection
		eventually(t, "a connection with"+pattern+"or the client's end", func() bool {
			current := env.clientListLine(node, "victim")
			return matchesPattern(current, pattern) && current != before || env.p.Stats().Clients == 0
		})
		c.close()
		eventually(t, "the client to be gone", func() bool { return env.p.Stats().Clients == 0 && env.clientListLine(node, "victim") == "" })
	}
}

func matchesPattern(line, pattern string) bool { return regexp.MustCompile(pattern).MatchString(line) }

// clientListLine is the line of the node's CLIENT LIST that has this name; "": none has.
func (env *world) clientListLine(node *redistest.Node, name string) string {
	env.t.Helper()
	for line := range strings.Lines(env.do(node, "CLIENT", "LIST").(string)) {
		if strings.Contains(line, " name="+name+" ") {
			return line
		}
	}
	return ""
}
