package sentinel

import (
	"fmt"
	"net"
	"slices"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/suite"
)

// watchThroughFirst starts three real Sentinels and a Group that is configured with only the first.
func watchThroughFirst(t *testing.T) (*redistest.Cluster, *testGroup) {
	skipIfShort(t)
	c := redistest.New(t, redistest.Options{Sentinels: 3})
	conf, fo := defaultConfig(c.SentinelAddrs()[:1])
	conf.PollInterval = config.Duration(100 * time.Millisecond)
	f := startGroup(t, conf, fo, config.Login{}, nil)
	f.awaitServing(c.Nodes[0].Addr)
	f.awaitSubscribed(3)
	return c, f
}

func (f *testGroup) awaitSentinelCounts(known, needed int) {
	f.Helper()
	eventually(f.T, fmt.Sprintf("%d Sentinels are known and %d needed", known, needed), func() bool {
		m := f.group.Stats().Masters[0]
		return m.KnownSentinels == known && m.NeededSentinels == needed
	})
}

// awaitForgetDelay waits until the Sentinel at addr has been polled for twice as long as a silent
// Sentinel that nobody lists is kept.
func (f *testGroup) awaitForgetDelay(addr string) {
	f.Helper()
	since := time.Now()
	eventually(f.T, "a silent Sentinel could have been dropped", func() bool {
		return f.sentinelStats(addr).LastHeard.Sub(since) > 2*forgetSilentAfter(f.group.conf)
	})
}

func TestSentinelThatMovesIsDroppedAtItsOldAddress(t *testing.T) {
	c, f := watchThroughFirst(t)
	old := c.Sentinels[2]
	id := f.sentinelStats(old.Addr).ID
	old.Kill()
	host, port, _ := net.SplitHostPort(c.Nodes[0].Addr)
	moved := redistest.New(t, redistest.Options{Sentinels: 1, MasterName: "other", SentinelConf: []string{"sentinel myid " + id}}).Sentinels[0]
	if _, err := moved.Do(t.Context(), "SENTINEL", "MONITOR", c.MasterName(), host, port, "2"); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the Sentinel is watched only at its new address", func() bool {
		return f.sentinelStats(moved.Addr).ID == id && len(*f.group.watchers.Load()) == 3 && f.sentinelStats(old.Addr).Address == ""
	})
	f.awaitSentinelCounts(3, 2)
}

// The others list a removed Sentinel until they are reset. Until then it counts toward their
// majority.
func TestRemovedSentinelIsDroppedOnceNobodyListsIt(t *testing.T) {
	suite.Slow(t)
	c, f := watchThroughFirst(t)
	removed := c.Sentinels[2]
	removed.Kill()
	for _, s := range c.Sentinels[:2] {
		f.awaitForgetDelay(s.Addr)
		if f.sentinelStats(removed.Addr).Address == "" {
			t.Fatalf("the Sentinel was dropped while %s lists it", s.Addr)
		}
		if _, err := s.Do(t.Context(), "SENTINEL", "RESET", c.MasterName()); err != nil {
			t.Fatal(err)
		}
	}
	eventually(t, "the removed Sentinel is dropped", func() bool { return f.sentinelStats(removed.Addr).Address == "" })
	f.awaitSentinelCounts(2, 2)
}

// The only Sentinel that replies may be on the minority side of a partition, or may have restarted
// without its state. The others must be found again without its help.
func TestMinorityOfSentinelsCannotMakeTheOthersForgotten(t *testing.T) {
	cluster := newMockCluster(t, 3)
	conf, fo := fastConfig(cluster, 1)
	f := startGroup(t, conf, fo, config.Login{}, nil)
	f.awaitSubscribed(3)
	first, others := cluster.sentinels[0], cluster.sentinels[1:]
	for _, s := range others {
		s.RefuseConns()
		s.CloseConns()
	}
	f.awaitForgetDelay(first.Addr())
	f.awaitSentinelCounts(3, 2)
	first.Update(func(st *redistest.SentinelState) { st.Masters["mymaster"].Sentinels = nil })
	f.awaitForgetDelay(first.Addr())
	if watched := f.group.Stats().Sentinels; len(watched) != 3 || slices.ContainsFunc(watched, func(s SentinelStats) bool { return s.Connected != s.Configured }) {
		t.Fatalf("watched Sentinels: %+v; want all three, two of them silent", watched)
	}
	for _, s := range others {
		if err := s.AcceptConns(); err != nil {
			t.Fatal(err)
		}
	}
	f.awaitSubscribed(3)
	f.awaitSentinelCounts(3, 2)
}

// After the resets, only the Sentinels of another group have a peer.
func TestResetSentinelsStayMembers(t *testing.T) {
	suite.Slow(t)
	c := redistest.New(t, redistest.Options{Sentinels: 3})
	foreign := newMockCluster(t, 2).sentinels[0]
	conf, fo := defaultConfig(append(c.SentinelAddrs(), foreign.Addr()))
	conf.Timeout, fo.RequireQuorum = config.Duration(testTimeout), true
	f := startGroup(t, conf, fo, config.Login{}, nil)
	f.awaitServing(c.Nodes[0].Addr)
	f.awaitSubscribed(5)
	f.awaitSentinelCounts(3, 2)
	view := f.tracker.View()
	for range 3 {
		for _, s := range c.Sentinels {
			if _, err := s.Do(t.Context(), "SENTINEL", "RESET", c.MasterName()); err != nil {
				t.Fatal(err)
			}
		}
		polls := f.sentinelStats(c.Sentinels[2].Addr).Polls
		eventually(t, "the Sentinels find each other again", func() bool {
			if known := f.group.Stats().Masters[0].KnownSentinels; known != 3 || f.tracker.View() != view {
				t.Fatalf("%d Sentinels count; View = %+v", known, f.tracker.View())
			}
			last := f.sentinelStats(c.Sentinels[2].Addr)
			return last.Polls > polls+1 && !last.Masters[0].Alone
		})
	}
}
