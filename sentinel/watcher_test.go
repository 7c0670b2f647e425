package sentinel

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/netip"
	"runtime/pprof"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/suite"
	"holdfast/sentinel/internal/machine"
)

// mockCluster is a scripted master and scripted Sentinels that know each other.
type mockCluster struct {
	master    *redistest.ScriptedNode
	sentinels []*redistest.ScriptedSentinel
}

func newMockCluster(t *testing.T, n int) *mockCluster {
	s := &mockCluster{master: redistest.NewScriptedNode(t)}
	s.master.Update(func(st *redistest.NodeState) { st.RunID = "abc" })
	for range n {
		s.sentinels = append(s.sentinels, redistest.NewScriptedSentinel(t))
	}
	for i, sentinel := range s.sentinels {
		var peers []redistest.PeerState
		for j, other := range s.sentinels {
			if i != j {
				peers = append(peers, redistest.PeerState{Addr: other.Addr(), ID: fmt.Sprintf("id%d", j)})
			}
		}
		sentinel.Update(func(st *redistest.SentinelState) {
			st.ID = fmt.Sprintf("id%d", i)
			st.Masters["mymaster"] = &redistest.MasterState{Addr: s.master.Addr(), Epoch: 1, Quorum: 2, Sentinels: peers}
		})
	}
	return s
}

// fastConfig returns a configuration with short intervals. It lists only the given number of
// Sentinels; the others must be discovered.
func fastConfig(s *mockCluster, configured int) (config.Sentinel, config.Failover) {
	var addrs []string
	for _, sentinel := range s.sentinels[:configured] {
		addrs = append(addrs, sentinel.Addr())
	}
	conf, fo := defaultConfig(addrs)
	conf.PollInterval = config.Duration(100 * time.Millisecond)
	conf.Timeout = config.Duration(300 * time.Millisecond)
	return conf, fo
}

// sentinelStats returns the stats of the Sentinel at addr, or the zero value if it is not watched.
func (f *testGroup) sentinelStats(addr string) SentinelStats {
	for _, s := range f.group.Stats().Sentinels {
		if s.Address == addr {
			return s
		}
	}
	return SentinelStats{}
}

func (f *testGroup) awaitSubscribed(n int) {
	f.Helper()
	eventually(f.T, fmt.Sprintf("%d Sentinels are connected and subscribed to", n), func() bool {
		list := f.group.Stats().Sentinels
		return len(list) == n && !slices.ContainsFunc(list, func(s SentinelStats) bool { return !s.Subscribed || !s.Connected })
	})
}

// One configured Sentinel is enough to discover the others, and to notice when one changes its
// address.
func TestSentinelsAreDiscoveredFromOneAddress(t *testing.T) {
	s := newMockCluster(t, 3)
	conf, fo := fastConfig(s, 1)
	f := startGroup(t, conf, fo, config.Login{}, nil)
	f.awaitServing(s.master.Addr())
	f.awaitSubscribed(3)
	for i, sentinel := range s.sentinels {
		got := f.sentinelStats(sentinel.Addr())
		if got.ID != fmt.Sprintf("id%d", i) || got.Configured != (i == 0) || len(got.Masters) != 1 || got.Masters[0].Epoch != 1 {
			t.Errorf("unexpected Sentinel stats %+v", got)
		}
	}
	if m := f.group.Stats().Masters[0]; m.KnownSentinels != 3 || m.NeededSentinels != 2 {
		t.Errorf("KnownSentinels = %d, NeededSentinels = %d, want 3, 2", m.KnownSentinels, m.NeededSentinels)
	}
	moved := redistest.NewScriptedSentinel(t)
	s.sentinels[2].Close()
	moved.Update(func(st *redistest.SentinelState) {
		st.ID = "id2"
		st.Masters["mymaster"] = &redistest.MasterState{Addr: s.master.Addr(), Epoch: 1, Quorum: 2}
	})
	for _, sentinel := range s.sentinels[:2] {
		sentinel.Update(func(st *redistest.SentinelState) {
			peers := st.Masters["mymaster"].Sentinels
			peers[len(peers)-1].Addr = moved.Addr()
		})
	}
	eventually(t, "the moved Sentinel is watched", func() bool { return f.sentinelStats(moved.Addr()).Connected })
	if m := f.group.Stats().Masters[0]; m.KnownSentinels != 3 {
		t.Errorf("KnownSentinels = %d, want 3", m.KnownSentinels)
	}
}

// A Sentinel that is known both by name and by address counts once.
func TestSentinelAliasCountsOnce(t *testing.T) {
	s := newMockCluster(t, 3)
	conf, fo := fastConfig(s, 3)
	_, port, _ := net.SplitHostPort(s.sentinels[1].Addr())
	conf.Addresses = []string{s.sentinels[0].Addr(), "localhost:" + port, s.sentinels[2].Addr()}
	f := startGroup(t, conf, fo, config.Login{}, nil)
	f.awaitServing(s.master.Addr())
	f.awaitSubscribed(3)
	if m := f.group.Stats().Masters[0]; m.KnownSentinels != 3 {
		t.Errorf("KnownSentinels = %d, want 3", m.KnownSentinels)
	}
}

func TestUnknownMasterErrorLimitsTheList(t *testing.T) {
	info := make(map[string]string)
	for i := range maxListedMasters + 2 {
		info[fmt.Sprint("master", i)] = fmt.Sprintf("name=m%02d,status=ok,address=10.0.0.1:6379", i)
	}
	if got, want := unknownMasterError("x", info).Error(), `"m08", "m09" and 2 more)`; !strings.HasSuffix(got, want) {
		t.Errorf("error = %s, want the suffix %s", got, want)
	}
}

// Each problem with a Sentinel is reported with a clear message, and the master is served through
// the other Sentinels.
func TestSentinelErrorsAreReportedClearly(t *testing.T) {
	for _, c := range []struct {
		name         string
		inject       func(*redistest.ScriptedSentinel)
		login        config.Login
		want         string
		pollsSucceed bool // polls still succeed
	}{
		{"refused", func(s *redistest.ScriptedSentinel) { s.RefuseConns() }, config.Login{}, "connection refused", false},
		{"silent", func(s *redistest.ScriptedSentinel) { s.SetSilent(true) }, config.Login{}, "no reply within sentinel.timeout", false},
		{"hanging", func(s *redistest.ScriptedSentinel) { s.Handle("SENTINEL REPLICAS", redistest.Hang) }, config.Login{}, "no reply within sentinel.timeout", false},
		{"half a reply", func(s *redistest.ScriptedSentinel) {
			s.Handle("SENTINEL MASTER", redistest.PartialReply("*40\r\n$4\r\nname\r\n$8\r\nmym"))
		}, config.Login{}, "no reply within sentinel.timeout", false},
		{"wrong password", func(s *redistest.ScriptedSentinel) { s.RequireAuth("", "another") }, config.Login{Password: "secret"}, "the Sentinel refuses the login", false},
		{"no password", func(s *redistest.ScriptedSentinel) { s.RequireAuth("", "another") }, config.Login{}, "the Sentinel requires a login", false},
		{"no permission", func(s *redistest.ScriptedSentinel) {
			s.Handle("SENTINEL MASTER", redistest.Error("NOPERM this user has no permissions to run the 'sentinel|master' command"))
		}, config.Login{}, "the Sentinel's ACL forbids", false},
		{"no permission to subscribe", func(s *redistest.ScriptedSentinel) {
			s.Handle("PSUBSCRIBE", redistest.Error("NOPERM this user has no permissions to access one of the channels used as arguments"))
		}, config.Login{}, "the Sentinel's ACL forbids", true},
		{"a Redis node", func(s *redistest.ScriptedSentinel) {
			for _, command := range []string{"MYID", "GET-MASTER-ADDR-BY-NAME", "MASTER", "REPLICAS", "SENTINELS"} {
				s.Handle("SENTINEL "+command, redistest.Error("ERR unknown command 'SENTINEL', with args beginning with: '"+command+"'"))
			}
		}, config.Login{}, "a Redis node, not a Sentinel", false},
		{"unknown name", func(s *redistest.ScriptedSentinel) {
			s.Update(func(st *redistest.SentinelState) { clear(st.Masters) })
		}, config.Login{}, `unknown master "mymaster" (this Sentinel does not monitor it)`, true},
		{"misspelt name", func(s *redistest.ScriptedSentinel) {
			s.Update(func(st *redistest.SentinelState) {
				st.Masters["my-master"], st.Masters["cache"] = st.Masters["mymaster"], st.Masters["mymaster"]
				delete(st.Masters, "mymaster")
			})
		}, config.Login{}, `unknown master "mymaster" (this Sentinel monitors "cache", "my-master")`, true},
		{"unresolvable", func(s *redistest.ScriptedSentinel) {
			s.Update(func(st *redistest.SentinelState) { st.Masters["mymaster"].Addr = "db.invalid:6379" })
		}, config.Login{}, "resolving db.invalid", true},
		{"garbage", func(s *redistest.ScriptedSentinel) { s.Handle("HELLO", redistest.Raw("HTTP/1.1 400\r\n\r\n")) }, config.Login{}, "HTTP/1.1", false},
		{"malformed reply", func(s *redistest.ScriptedSentinel) {
			s.Handle("SENTINEL SENTINELS", redistest.Raw("*1\r\n*3\r\n:1\r\n*-1\r\n$-1\r\n"))
		}, config.Login{}, "wrong type or size for the command", false},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := newMockCluster(t, 3)
			bad := s.sentinels[2]
			c.inject(bad)
			conf, fo := fastConfig(s, 3)
			conf.Login = c.login
			f := startGroup(t, conf, fo, config.Login{}, nil)
			f.awaitServing(s.master.Addr())
			var got SentinelStats
			eventually(t, "the error is reported: "+c.want, func() bool {
				got = f.sentinelStats(bad.Addr())
				return strings.Contains(sentinelErrors(got), c.want) && (got.Connected || !c.pollsSucceed)
			})
			if strings.Contains(sentinelErrors(got), "secret") {
				t.Errorf("the error leaks the password: %s", sentinelErrors(got))
			}
			if !c.pollsSucceed && (got.Connected || got.ErrorCount == 0) {
				t.Errorf("unexpected Sentinel stats %+v", got)
			}
		})
	}
}

// One of three Sentinels sends an impossibly large bulk length. The master is still served, and the
// stats show the error.
func TestOversizedSentinelReplyIsReported(t *testing.T) {
	for _, command := range []string{"HELLO", "INFO", "SENTINEL MYID", "SENTINEL REPLICAS", "PSUBSCRIBE", "PING"} {
		t.Run(command, func(t *testing.T) {
			s := newMockCluster(t, 3)
			bad := s.sentinels[2]
			bad.Handle(command, redistest.Raw("$9223372036854775807\r\n"))
			conf, fo := fastConfig(s, 3)
			f := startGroup(t, conf, fo, config.Login{}, nil)
			f.awaitServing(s.master.Addr())
			eventually(t, "the stats quote the reply", func() bool {
				return strings.Contains(sentinelErrors(f.sentinelStats(bad.Addr())), `"$9223372036854775807"`)
			})
		})
	}
}

// Hanging lookups of replica and Sentinel names do not delay the master. A lookup of the master's
// name outlives the probe timeout, and appears in the reason while it is pending.
func TestHangingDNSLookupsDoNotDelayMaster(t *testing.T) {
	s := newMockCluster(t, 1)
	host, port, _ := net.SplitHostPort(s.master.Addr())
	s.sentinels[0].Update(func(st *redistest.SentinelState) {
		m := st.Masters["mymaster"]
		m.Addr = "master.example:" + port
		m.Replicas = []redistest.PeerState{{Addr: "mute.example:1"}, {Addr: "silent.example:1"}}
		m.Sentinels = []redistest.PeerState{{Addr: "speechless.example:1", ID: "other"}}
	})
	conf, fo := fastConfig(s, 1)
	f := testGroup{T: t, group: New(conf, fo, map[string]config.Login{"mymaster": {}}, config.ClientTLS{}, zerolog.Nop())}
	dnsReady := make(chan struct{})
	f.group.resolver.Lookup = func(ctx context.Context, name string) ([]netip.Addr, error) {
		if name != "master.example" {
			<-ctx.Done()
			return nil, ctx.Err()
		}
		select {
		case <-dnsReady:
			return []netip.Addr{netip.MustParseAddr(host)}, nil
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { f.group.Run(ctx) })
	defer running.Wait()
	defer cancel()
	view := f.group.Tracker("mymaster").View
	eventually(t, "the reason mentions the pending lookup", func() bool {
		return strings.Contains(f.group.Tracker("mymaster").Reason(), "resolving master.example: no DNS reply yet")
	})
	polls := s.sentinels[0].CountCommands("SENTINEL MASTER")
	eventually(t, "the Sentinel is polled again", func() bool { return s.sentinels[0].CountCommands("SENTINEL MASTER") > polls+1 })
	close(dnsReady)
	eventually(t, "the master is served", func() bool { return view().Serving() && view().Master == s.master.Addr() })
}

// A Sentinel that keeps disconnecting after its reply is redialled with backoff. A refused
// connection is retried quickly, and a stable one resets the backoff.
func TestReconnectBackoffGrowsAndResets(t *testing.T) {
	var retry backoff
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		for range 10 {
			retry.resetIfStable(start)
			retry.next(io.EOF)
		}
		if wait := retry.next(syscall.ECONNREFUSED); wait > 50*time.Millisecond {
			t.Errorf("delay after a refused connection = %v, want at most 50ms", wait)
		}
		if wait := retry.next(io.EOF); wait < time.Second/2 {
			t.Errorf("delay after repeated disconnects = %v, want at least 500ms", wait)
		}
		<-time.After(time.Second) // synctest's fake clock
		retry.resetIfStable(start)
		if wait := retry.next(io.EOF); wait > 50*time.Millisecond {
			t.Errorf("delay after a stable connection = %v, want at most 50ms", wait)
		}
	})
}

// A Sentinel without SENTINEL MYID (before 6.2) is identified by its address.
func TestSentinelWithoutMyIDIsIdentifiedByAddress(t *testing.T) {
	s := newMockCluster(t, 1)
	s.sentinels[0].Handle("SENTINEL MYID", redistest.Error("ERR Unknown sentinel subcommand 'MYID'"))
	s.sentinels[0].Handle("HELLO", redistest.Error("ERR unknown command `HELLO`"))
	conf, fo := fastConfig(s, 1)
	f := startGroup(t, conf, fo, config.Login{}, nil)
	f.awaitServing(s.master.Addr())
	f.awaitSubscribed(1)
	if id := f.sentinelStats(s.sentinels[0].Addr()).ID; id != s.sentinels[0].Addr() {
		t.Errorf("ID = %q, want the Sentinel's address", id)
	}
}

// A half-open subscription looks like an idle one, so it is pinged, closed and reopened. A
// malformed message also reopens it. Neither affects the master.
func TestBrokenSubscriptionIsReopened(t *testing.T) {
	skipIfShort(t)
	s := newMockCluster(t, 1)
	sentinel := s.sentinels[0]
	conf, fo := fastConfig(s, 1)
	f := startGroup(t, conf, fo, config.Login{}, nil)
	f.awaitSubscribed(1)
	checkReopened := func(what string, inject func()) {
		t.Helper()
		before := sentinel.CountCommands("PSUBSCRIBE")
		inject()
		eventually(t, "subscribed again after "+what, func() bool { return sentinel.CountCommands("PSUBSCRIBE") > before })
		sentinel.Handle("PING", func(c *redistest.Conn, _ []string) { c.WriteStrings("pong", "") })
		f.awaitSubscribed(1)
	}
	pings := sentinel.CountCommands("PING")
	eventually(t, "the Sentinel is pinged", func() bool { return sentinel.CountCommands("PING") > pings })
	checkReopened("an unanswered ping", func() { sentinel.Handle("PING", func(*redistest.Conn, []string) {}) })
	checkReopened("a malformed message", func() { sentinel.Handle("PING", redistest.Raw("*0\r\n")) })
	checkReopened("half a message", func() { sentinel.Handle("PING", redistest.PartialReply("*4\r\n$8\r\npmess")) })
	checkReopened("a closed connection", sentinel.CloseConns)
	if f.tracker.View().Master != s.master.Addr() {
		t.Errorf("View = %+v, want the same master", f.tracker.View())
	}
}

// The accepted address and epoch always belong together, even if the master changes between two
// replies of one poll.
func TestPollNeverPairsOldAddressWithNewEpoch(t *testing.T) {
	s := newMockCluster(t, 1)
	sentinel := s.sentinels[0]
	other := redistest.NewScriptedNode(t)
	conf, fo := fastConfig(s, 1)
	f := startGroup(t, conf, fo, config.Login{}, nil)
	f.awaitServing(s.master.Addr())
	var replies []redistest.Handler
	replyWithAddr := func(addr string) redistest.Handler {
		host, port, _ := net.SplitHostPort(addr)
		return func(c *redistest.Conn, _ []string) { c.WriteStrings(host, port) }
	}
	for range 20 { // old address, new epoch, new address
		replies = append(replies, replyWithAddr(s.master.Addr()), replyWithAddr(other.Addr()))
	}
	sentinel.Handle("SENTINEL GET-MASTER-ADDR-BY-NAME", redistest.Sequence(append(replies, replyWithAddr(other.Addr()))...))
	sentinel.Update(func(st *redistest.SentinelState) { st.Masters["mymaster"].Epoch = 2 })
	f.awaitServing(other.Addr())
	for _, v := range f.viewsFrom(0) {
		if v.Master == s.master.Addr() && v.Epoch != 1 {
			t.Errorf("View pairs the old address with the new epoch: %+v", v)
		}
	}
}

// An event triggers an immediate poll of all Sentinels, not only of its sender.
func TestEventTriggersPollOfAllSentinels(t *testing.T) {
	s := newMockCluster(t, 3)
	other := redistest.NewScriptedNode(t)
	conf, fo := fastConfig(s, 3)
	conf.PollInterval = config.Duration(time.Minute)
	f := startGroup(t, conf, fo, config.Login{}, nil)
	f.awaitServing(s.master.Addr())
	f.awaitSubscribed(3)
	for _, sentinel := range s.sentinels[:2] {
		sentinel.Update(func(st *redistest.SentinelState) {
			st.Masters["mymaster"].Addr, st.Masters["mymaster"].Epoch = other.Addr(), 2
		})
	}
	s.sentinels[2].Publish("+sdown", "slave x 10.0.0.9 6379 @ mymaster 10.0.0.1 6379")
	f.awaitServing(other.Addr())
}

// holdfast follows a switch even while the leader's SENTINEL MASTER reply pairs the old address
// with the new epoch.
func TestTrackerFollowsSwitchWhileLeaderListsOldAddress(t *testing.T) {
	s := newMockCluster(t, 3)
	other := redistest.NewScriptedNode(t)
	conf, fo := fastConfig(s, 3)
	f := startGroup(t, conf, fo, config.Login{}, nil)
	before := f.awaitServing(s.master.Addr())
	f.awaitSubscribed(3)
	s.sentinels[0].Update(func(st *redistest.SentinelState) {
		m := st.Masters["mymaster"]
		m.Addr, m.ListedAddr, m.Epoch = other.Addr(), s.master.Addr(), 2
		m.Flags, m.Fields = "master,failover_in_progress", map[string]string{"failover-state": "reconf_slaves"}
	})
	after := f.awaitServing(other.Addr())
	s.sentinels[1].SwitchMaster("mymaster", other.Addr(), 2)
	s.sentinels[2].SwitchMaster("mymaster", other.Addr(), 2)
	eventually(t, "all Sentinels report the new master", func() bool {
		return !slices.ContainsFunc(f.group.Stats().Sentinels, func(s SentinelStats) bool { return s.Masters[0].Epoch != 2 })
	})
	if v := f.tracker.View(); v != after || after.Seq <= before.Seq {
		t.Errorf("View = %+v, want it unchanged from %+v", v, after)
	}
}

// Run returns when its context is cancelled, even if servers hang, and leaks no goroutines.
func TestRunStopsOnCancel(t *testing.T) {
	s := newMockCluster(t, 3)
	conf, fo := fastConfig(s, 3)
	conf.Timeout = config.Duration(time.Minute)
	g := New(conf, fo, map[string]config.Login{"mymaster": {}, "other": {}}, config.ClientTLS{}, zerolog.Nop())
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() {
		defer close(done)
		g.Run(ctx)
	}()
	eventually(t, "the master is served", func() bool { return g.Tracker("mymaster").View().Serving() })
	s.sentinels[0].SetSilent(true)
	s.sentinels[1].Handle("SENTINEL MASTER", redistest.Hang)
	s.master.Handle("HELLO", redistest.Hang)
	polls, probes := s.sentinels[1].CountCommands("SENTINEL MASTER"), s.master.CountCommands("HELLO")
	eventually(t, "a poll and a probe hang", func() bool {
		return s.sentinels[1].CountCommands("SENTINEL MASTER") > polls && s.master.CountCommands("HELLO") > probes
	})
	// Each frame must be found now, so that a rename cannot make the check below pass trivially.
	// watcher.subscribe is the function that pings idle subscriptions.
	frames := []string{"holdfast/node", "sentinel.(*watcher)", "sentinel.(*watcher).subscribe+", "sentinel.(*Tracker)"}
	for _, frame := range frames {
		eventually(t, "a goroutine is in "+frame, func() bool { return strings.Contains(goroutineStacks(), frame) })
	}
	cancel()
	select {
	case <-done:
	case <-time.After(testTimeout):
		t.Fatal("Run did not return")
	}
	eventually(t, "no goroutine is left", func() bool {
		stacks := goroutineStacks()
		return !slices.ContainsFunc(frames, func(frame string) bool { return strings.Contains(stacks, frame) })
	})
}

func goroutineStacks() string {
	var stacks strings.Builder
	_ = pprof.Lookup("goroutine").WriteTo(&stacks, 1)
	return stacks.String()
}

// The address map applies to both masters and Sentinels.
func TestAddressMapAppliesToMastersAndSentinels(t *testing.T) {
	s := newMockCluster(t, 2)
	for i, sentinel := range s.sentinels {
		sentinel.Update(func(st *redistest.SentinelState) {
			m := st.Masters["mymaster"]
			m.Addr = "192.0.2.1:6379"
			m.Sentinels = []redistest.PeerState{{Addr: fmt.Sprintf("192.0.2.%d:26379", 10+1-i), ID: fmt.Sprintf("id%d", 1-i)}}
		})
	}
	conf, fo := fastConfig(s, 1)
	conf.AddressMap = map[string]string{
		"192.0.2.1:6379":   s.master.Addr(),
		"192.0.2.11:26379": s.sentinels[1].Addr(),
		"192.0.2.10:26379": s.sentinels[0].Addr(),
	}
	f := startGroup(t, conf, fo, config.Login{}, nil)
	f.awaitServing(s.master.Addr())
	f.awaitSubscribed(2)
}

// Writers wait until Sentinel events are processed, so a Sentinel that floods events is
// unsubscribed from and only polled.
func TestEventFloodEndsSubscription(t *testing.T) {
	suite.Slow(t)
	s := newMockCluster(t, 2)
	conf, fo := fastConfig(s, 2)
	f := startGroup(t, conf, fo, config.Login{}, nil)
	f.awaitServing(s.master.Addr())
	f.awaitSubscribed(2)
	eventually(t, "the event flood is reported", func() bool {
		for range 1000 {
			s.sentinels[1].Publish("+sdown", "slave x 10.0.0.9 6379 @ mymaster 10.0.0.1 6379")
		}
		return strings.Contains(sentinelErrors(f.sentinelStats(s.sentinels[1].Addr())), "too many events")
	})
	if !f.sentinelStats(s.sentinels[0].Addr()).Subscribed {
		t.Error("the other Sentinel's subscription was closed too")
	}
}

// sentinelErrors returns the poll error and the subscription error of a Sentinel.
func sentinelErrors(s SentinelStats) string { return s.Error + s.EventError }

func TestReportSaysSinceWhenTheNodeIsMaster(t *testing.T) {
	r := machine.Report{ReceivedAt: time.Now()}
	r.ParseMaster(map[string]string{"role-reported-time": "3600000"})
	if age := time.Since(publicReport("m", r).RoleSince); age.Round(time.Hour) != time.Hour {
		t.Errorf("got %v, want an hour", age)
	}
}
