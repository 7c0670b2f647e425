package proxy

import (
	"regexp"
	"strconv"
	"strings"
	"testing"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/suite"
	"holdfast/proxy/command"
	"holdfast/proxy/internal/connect"
	"holdfast/proxy/internal/sys"
	"holdfast/sentinel"
)

// seedSpares makes every test environment add spare upstreams whenever a master starts serving,
// like those left by other clients' transactions.
var seedSpares bool

// TestWithSeededSpares repeats the tests of session state, lost connections and failovers while
// spares are available to the sessions.
func TestWithSeededSpares(t *testing.T) {
	suite.FullOnly(t, "repeats other tests")
	if testing.Short() {
		t.Skip("repeats about a tenth of all tests")
	}
	skipUnlessShared(t)
	// The suite already repeats the individual tests for each server and with TLS.
	suite.NoRepeat(t, suite.Server)
	suite.NoRepeat(t, suite.TLS)
	seedSpares = true
	defer func() { seedSpares = false }()
	for name, test := range map[string]func(*testing.T){
		"SessionState":                    TestSessionStateIsRestored,
		"OnlyAcceptedState":               TestOnlyAcceptedStateIsRestored,
		"ThousandsOfSubscriptions":        TestThousandsOfSubscriptionsAreRestored,
		"MessagesWhileFenced":             TestMessagesAreDeliveredWhileFenced,
		"Monitor":                         TestMonitorIsRestored,
		"ReplyOff":                        TestReplyOffIsRestored,
		"Scripts":                         TestScriptsAreLoadedOnNewMaster,
		"RedirectedTracking":              TestFailoverClosesClientWithRedirectedTracking,
		"Login":                           TestLoginIsReplayedAfterFailover,
		"OpenTransaction":                 TestOpenTransactionIsReplayed,
		"MultiInFlight":                   TestMultiInFlightIsResent,
		"ExecInFlight":                    TestExecInFlightIsUncertain,
		"WatchLost":                       TestLostWatchMakesExecNull,
		"Unwatch":                         TestUnwatchClearsLostWatch,
		"RefusedTransaction":              TestRefusedTransactionIsResentInFull,
		"ExecRefusedByAReplica":           TestExecRefusedByReplicaIsResent,
		"ExpiredCommandAbortsTransaction": TestExpiredCommandAbortsTransaction,
		"OversizedTransaction":            TestOversizedTransactionAbortsAfterFailover,
		"UnansweredWrite":                 TestUnansweredWriteIsUncertain,
		"UnansweredRead":                  TestUnansweredReadIsResent,
		"RepliesAreInOrder":               TestMixedRepliesKeepOrderAcrossFailover,
		"FailoverAfterFailover":           TestBackToBackFailovers,
		"RandomFailovers":                 TestRandomFailovers,
		"BlockingCommandIsResent":         TestBlockingCommandIsReissued,
		"DemotedMasterUnblocks":           TestBlockingCommandIsReissuedAfterDemotion,
		"SharedClientsRecovery":           TestSharedClientsAreRecoveredIndependently,
		"RepeatedUpstreamDisconnect":      TestRepeatedUpstreamDisconnectClosesClient,
		"RoleIsVerifiedAfterLogin":        TestRoleIsVerifiedAfterClientLogin,
		"TrackedPrefixes":                 TestTrackingPrefixesAccumulate,
		"Caching":                         TestClientCachingAppliesToNextCommand,
		"StateSetAsAnotherUser":           TestStateSetUnderPreviousUserIsRestored,
		"OversizedState":                  TestStateOverReplayLimit,
		"LostUpstream":                    TestLostUpstreamRestoresStateOrClosesClient,
	} {
		t.Run(name, test)
	}
}

// sparesPerKey is the number of spares that addSpares adds for each pool key.
const sparesPerKey = 4

// addSpares adds spares for the pool keys of new clients and of all current sessions.
func (env *testEnv) addSpares(v *sentinel.View) {
	env.t.Helper()
	for i, l := range env.proxy.loops {
		keys := map[poolKey]bool{}
		for _, lis := range env.proxy.listeners {
			login := lis.upstreamLogin()
			keys[poolKey{user: login.Username, pass: string(login.Password), proto: 2}] = true
		}
		env.runOnLoop(l, func(l *loop) {
			for _, slot := range l.slots {
				if slot.session != nil {
					keys[sessionKey(slot.session)] = true
				}
			}
		})
		for k := range keys {
			for range sparesPerKey {
				env.addSpare(env.proxy.loops[i], k, v)
			}
		}
	}
}

func (env *testEnv) addSpare(l *loop, k poolKey, v *sentinel.View) {
	req := dialRequest{role: roleShared, backend: l.backends[0], view: v, ctx: env.ctx}
	m := req.backend.master
	spec := connect.Spec{Nodes: env.proxy.nodes, Timeout: env.proxy.nodeTimeout, View: v, Role: m.role, Tracker: m.tracker, Server: &m.server, RESP3: k.proto == 3,
		Plan: connect.Plan{Login: config.Login{Username: k.user, Password: config.Secret(k.pass)}, IsClientLogin: k.isClientLogin}}
	if k.db != 0 {
		spec.Plan.Steps = []command.Step{{Cmd: command.Encode("SELECT", strconv.Itoa(k.db)), Replies: 1, What: "SELECT"}}
	}
	res, err := connect.Open(req.ctx, spec)
	if err != nil || res.LoginRequired {
		if err == nil {
			sys.Close(res.FD)
		}
		return // the master is down or requires a login
	}
	env.runOnLoop(l, func(l *loop) {
		if u := l.addMasterUpstream(req, &res); u != nil {
			u.key = k
			l.putSpare(u)
		}
	})
}

// TestLostUpstreamRestoresStateOrClosesClient kills the upstream of a session, for each kind of
// state. Either the next upstream has the same state, or the client is closed.
func TestLostUpstreamRestoresStateOrClosesClient(t *testing.T) {
	node := startRedis(t)
	env := newTestEnv(t, node.Addr)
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
			c.do(strings.Fields(cmd)...)
		}
		before := env.clientListLine(node, "victim")
		if !matchesPattern(before, pattern) {
			t.Fatalf("CLIENT LIST entry %q does not match %q", before, pattern)
		}
		id, _, _ := strings.Cut(strings.TrimPrefix(before, "id="), " ")
		env.doOnNode(node, "CLIENT", "KILL", "ID", id)
		c.send(encodeCommand("PING")) // an idle client would not reconnect
		eventually(t, "a connection with"+pattern+"or the client to be closed", func() bool {
			current := env.clientListLine(node, "victim")
			return matchesPattern(current, pattern) && current != before || env.proxy.Stats().Clients == 0
		})
		c.close()
		eventually(t, "the client to be closed", func() bool { return env.proxy.Stats().Clients == 0 && env.clientListLine(node, "victim") == "" })
	}
}

func matchesPattern(line, pattern string) bool { return regexp.MustCompile(pattern).MatchString(line) }

// clientListLine returns the line of the node's CLIENT LIST for the named connection, or "" if
// there is none.
func (env *testEnv) clientListLine(node *redistest.Node, name string) string {
	env.t.Helper()
	for line := range strings.Lines(env.doOnNode(node, "CLIENT", "LIST").(string)) {
		if strings.Contains(line, " name="+name+" ") {
			return line
		}
	}
	return ""
}
