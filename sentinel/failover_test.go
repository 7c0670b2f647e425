package sentinel

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/suite"
)

// testTimeout bounds every wait in these tests.
const testTimeout = 30 * time.Second

// testGroup is a running Group with the recorded Views of one master.
type testGroup struct {
	*testing.T
	group   *Group
	tracker *Tracker

	mu    sync.Mutex
	views []*View
}

// defaultConfig returns the configuration that most tests use.
func defaultConfig(addrs []string) (config.Sentinel, config.Failover) {
	d := config.Default()
	d.Sentinel.Addresses = addrs
	d.Sentinel.PollInterval = config.Duration(500 * time.Millisecond)
	return d.Sentinel, d.Failover
}

// startGroup runs a Group until the test ends.
func startGroup(t *testing.T, conf config.Sentinel, fo config.Failover, login config.Login, dial dialer) *testGroup {
	t.Helper()
	log := zerolog.New(zerolog.NewTestWriter(t))
	masters := map[string]config.Login{"mymaster": login}
	f := &testGroup{T: t, group: New(conf, fo, masters, config.ClientTLS{}, log)}
	if dial != nil {
		f.group = newGroup(conf, fo, masters, config.ClientTLS{}, log, dial)
	}
	f.tracker = f.group.Tracker("mymaster")
	f.views = []*View{f.tracker.View()}
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { f.group.Run(ctx) })
	running.Go(func() { f.recordViews(ctx) })
	t.Cleanup(func() {
		cancel()
		running.Wait()
	})
	return f
}

// recordViews records Views as they are published, so that tests can inspect those between two
// waits.
func (f *testGroup) recordViews(ctx context.Context) {
	v := f.tracker.View()
	for {
		select {
		case <-v.Superseded():
			v = f.tracker.View()
			f.mu.Lock()
			f.views = append(f.views, v)
			f.mu.Unlock()
		case <-ctx.Done():
			return
		}
	}
}

// viewsFrom returns the recorded Views, starting at the given Seq.
func (f *testGroup) viewsFrom(from uint64) []*View {
	f.mu.Lock()
	defer f.mu.Unlock()
	i := slices.IndexFunc(f.views, func(v *View) bool { return v.Seq >= from })
	if i < 0 {
		return nil
	}
	return slices.Clone(f.views[i:])
}

// await waits for a View that satisfies accept.
func (f *testGroup) await(what string, accept func(*View) bool) *View {
	f.Helper()
	timeout := time.NewTimer(testTimeout)
	defer timeout.Stop()
	for {
		v := f.tracker.View()
		if accept(v) {
			return v
		}
		select {
		case <-v.Superseded():
		case <-timeout.C:
			f.Fatalf("timed out waiting for a View that is %s; last View: %+v; reason: %s", what, v, f.group.Stats().Masters[0].Reason)
		}
	}
}

func (f *testGroup) awaitServing(addr string) *View {
	f.Helper()
	return f.await("serving "+addr, func(v *View) bool { return v.Serving() && (addr == "" || v.Master == addr) })
}

// eventually polls cond until it is true, and fails the test after testTimeout.
func eventually(t *testing.T, what string, cond func() bool) {
	t.Helper()
	deadline := time.NewTimer(testTimeout)
	defer deadline.Stop()
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	for !cond() {
		select {
		case <-tick.C:
		case <-deadline.C:
			t.Fatal("timed out waiting until: " + what)
		}
	}
}

func skipIfShort(t *testing.T) {
	if testing.Short() {
		t.Skip("slow: uses real servers")
	}
}

// awaitPromotion polls all nodes except old, and returns the first that reports role:master.
func awaitPromotion(ctx context.Context, c *redistest.Cluster, old *redistest.Node) (addr string, at time.Time) {
	tick := time.NewTicker(time.Millisecond)
	defer tick.Stop()
	for {
		for _, n := range c.Nodes {
			if n == old {
				continue
			}
			if role, err := n.Role(ctx); err == nil && role == "master" {
				return n.Addr, time.Now()
			}
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return "", time.Time{}
		}
	}
}

// startCluster starts a cluster and a Group that monitors it, and waits until the master is served.
func startCluster(t *testing.T, o redistest.Options, change func(*config.Sentinel, *config.Failover)) (context.Context, *redistest.Cluster, *testGroup, *redistest.Node, *View) {
	t.Helper()
	skipIfShort(t)
	o.Replicas, o.Sentinels = cmp.Or(o.Replicas, 2), cmp.Or(o.Sentinels, 3)
	c := redistest.New(t, o)
	ctx, cancel := context.WithTimeout(context.Background(), 2*testTimeout)
	t.Cleanup(cancel)
	conf, fo := defaultConfig(c.SentinelAddrs()[:1]) // the others are discovered
	conf.Password = config.Secret(o.SentinelPassword)
	if change != nil {
		change(&conf, &fo)
	}
	var dial dialer
	if host := c.Endpoint(); host != nil {
		dial = host.DialContext
	}
	f := startGroup(t, conf, fo, config.Login{Password: config.Secret(o.Password)}, dial)
	master, err := c.Master(ctx)
	if err != nil {
		t.Fatal(err)
	}
	v := f.awaitServing(master.Addr)
	f.awaitSubscribed(o.Sentinels)
	return ctx, c, f, master, v
}

// checkNeverServedAgain fails the test if any View from the given Seq on serves the old master.
func (f *testGroup) checkNeverServedAgain(old *redistest.Node, from uint64) {
	f.Helper()
	for _, v := range f.viewsFrom(from) {
		if v.Serving() && v.Master == old.Addr {
			f.Errorf("the old master was served again: %+v", v)
		}
	}
}

// awaitDemotion waits until the old master is a replica.
func awaitDemotion(ctx context.Context, t *testing.T, old *redistest.Node) {
	t.Helper()
	eventually(t, "the old master is demoted", func() bool {
		role, err := old.Role(ctx)
		return err == nil && role == "slave"
	})
}

// A planned failover fences the old master before the promotion. Only the new master is served
// afterwards, although the old one reports role:master for ten more seconds.
func TestPlannedFailoverFencesBeforePromotion(t *testing.T) {
	suite.Slow(t)
	for _, release := range []config.Release{config.Promoted, config.Confirmed} {
		t.Run(string(release), func(t *testing.T) {
			ctx, c, f, old, before := startCluster(t, redistest.Options{Password: "secret", SentinelPassword: "quiet"},
				func(_ *config.Sentinel, fo *config.Failover) { fo.Release = release })
			requestedAt := time.Now()
			if err := c.Failover(ctx); err != nil {
				t.Fatal(err)
			}
			addr, promotedAt := awaitPromotion(ctx, c, old)
			after := f.await("serving a new master", func(v *View) bool { return v.Serving() && v.Master != old.Addr })
			if after.Master != addr || !after.Proven || after.RunID == "" || after.Epoch <= before.Epoch {
				t.Errorf("View = %+v, want the promoted node %s, verified and in a newer epoch", after, addr)
			}
			fence := f.viewsFrom(before.Seq + 1)[0]
			if fence.State != Fenced || fence.Master != old.Addr || !fence.Since.Before(promotedAt) {
				t.Errorf("not fenced before the promotion: %+v, promoted %v", fence, promotedAt)
			}
			t.Logf("%s, after SENTINEL FAILOVER: fenced %v, promotion seen %v, serving %v", release,
				fence.Since.Sub(requestedAt), promotedAt.Sub(requestedAt), after.Since.Sub(requestedAt))
			if release == config.Promoted {
				awaitDemotion(ctx, t, old)
			}
			f.checkNeverServedAgain(old, fence.Seq)
			m := f.group.Stats().Masters[0]
			if m.Moves != 1 || len(m.Failovers) != 1 || m.Failovers[0].To != addr {
				t.Errorf("Moves = %d, Failovers = %+v, want one failover to the promoted node", m.Moves, m.Failovers)
			}
			if m.View.Seq != after.Seq {
				t.Errorf("the View changed again after the failover: %+v", m.View)
			}
		})
	}
}

// replyFields converts a flat list of names and values to a map.
func replyFields(reply any) map[string]string {
	words, _ := reply.([]any)
	info := make(map[string]string)
	for i := 0; i+1 < len(words); i += 2 {
		info[fmt.Sprint(words[i])] = fmt.Sprint(words[i+1])
	}
	return info
}

// With all Sentinels dead, the master is still served, and is served again after it restarts.
func TestSentinelsKilled(t *testing.T) {
	ctx, c, f, master, before := startCluster(t, redistest.Options{}, nil)
	if _, err := master.Do(ctx, "SET", "key", "value"); err != nil {
		t.Fatal(err)
	}
	for _, s := range c.Sentinels {
		s.Kill()
	}
	eventually(t, "no Sentinel is reachable", func() bool { return f.group.Stats().Masters[0].SightedSentinels == 0 })
	verifiedAt := f.group.Stats().Masters[0].LastProof
	eventually(t, "the master is verified again", func() bool {
		m := f.group.Stats().Masters[0]
		return m.LastProof.After(verifiedAt) && m.Keys == 1
	})
	if v := f.tracker.View(); v != before {
		t.Errorf("unexpected View %+v", v)
	}
	if err := master.Restart(ctx, redistest.WipeData); err != nil {
		t.Fatal(err)
	}
	again := f.await("serving the new process", func(v *View) bool { return v.Serving() && v.RunID != before.RunID })
	if again.Master != master.Addr {
		t.Errorf("View = %+v, want the same master", again)
	}
	if m := f.group.Stats().Masters[0]; m.Reboots != 1 || m.Losses != 1 || m.Moves != 0 {
		t.Errorf("Reboots = %d, Losses = %d, Moves = %d, want 1, 1, 0", m.Reboots, m.Losses, m.Moves)
	}
	for _, s := range c.Sentinels {
		if err := s.Restart(ctx, redistest.KeepData); err != nil {
			t.Fatal(err)
		}
	}
	f.awaitSubscribed(3)
}

// The leader dies right after the promotion, before it informs the other Sentinels. With release:
// promoted, holdfast first serves the promoted node, and then returns to the old master that the
// other Sentinels still report.
func TestOldMasterIsServedAgainIfLeaderDiesAfterPromotion(t *testing.T) {
	suite.Slow(t)
	ctx, c, f, old, before := startCluster(t, redistest.Options{FailoverTimeout: time.Minute},
		func(_ *config.Sentinel, fo *config.Failover) { fo.Release = config.Promoted })
	if _, err := c.Sentinels[0].Do(ctx, "SENTINEL", "SIMULATE-FAILURE", "crash-after-promotion"); err != nil {
		t.Fatal(err)
	}
	if _, err := c.Sentinels[0].Do(ctx, "SENTINEL", "FAILOVER", "mymaster"); err != nil {
		t.Fatal(err)
	}
	released := f.await("serving a new master", func(v *View) bool { return v.Serving() && v.Master != old.Addr })
	back := f.awaitServing(old.Addr)
	if released.Epoch <= before.Epoch || back.Epoch != before.Epoch {
		t.Errorf("epochs before, after the promotion and after the return = %d, %d, %d", before.Epoch, released.Epoch, back.Epoch)
	}
}

func TestGroupHandlesMissingWrongAndChangedPasswords(t *testing.T) {
	skipIfShort(t)
	c := redistest.New(t, redistest.Options{Sentinels: 1, Password: "secret", SentinelPassword: "quiet"})
	conf, fo := defaultConfig(c.SentinelAddrs())
	t.Run("no password for the Sentinels", func(t *testing.T) {
		f := startGroup(t, conf, fo, config.Login{}, nil)
		eventually(t, "the error is reported", func() bool {
			return strings.Contains(f.sentinelStats(c.Sentinels[0].Addr).Error, "the Sentinel requires a login")
		})
		if v := f.tracker.View(); v.State != Unknown {
			t.Errorf("unexpected View %+v", v)
		}
	})
	t.Run("wrong password for the Sentinels", func(t *testing.T) {
		conf := conf
		conf.Password = "loud"
		f := startGroup(t, conf, fo, config.Login{}, nil)
		eventually(t, "the error is reported", func() bool {
			return strings.Contains(f.sentinelStats(c.Sentinels[0].Addr).Error, "the Sentinel refuses the login")
		})
	})
	t.Run("Sentinel password reloaded from its file", func(t *testing.T) {
		conf := conf
		conf.Password, conf.PasswordFile = "loud", filepath.Join(t.TempDir(), "password")
		if err := os.WriteFile(conf.PasswordFile, []byte("quiet\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		startGroup(t, conf, fo, config.Login{}, nil).awaitServing(c.Nodes[0].Addr)
	})
	conf.Password = "quiet"
	t.Run("no password for the nodes", func(t *testing.T) {
		f := startGroup(t, conf, fo, config.Login{}, nil)
		if v := f.awaitServing(c.Nodes[0].Addr); v.Proven || !strings.Contains(v.Reason, "requires a login") {
			t.Errorf("unexpected View %+v", v)
		}
	})
	t.Run("wrong password for the nodes", func(t *testing.T) {
		f := startGroup(t, conf, fo, config.Login{Password: "loud"}, nil)
		if v := f.awaitServing(c.Nodes[0].Addr); v.Proven || !strings.Contains(v.Reason, "refuses holdfast's own login") {
			t.Errorf("unexpected View %+v", v)
		}
	})
	t.Run("node password reloaded from its file", func(t *testing.T) {
		file := filepath.Join(t.TempDir(), "password")
		write := func(password string) {
			if err := os.WriteFile(file, []byte(password+"\n"), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		write("secret")
		f := startGroup(t, conf, fo, config.Login{Password: "secret", PasswordFile: file}, nil)
		f.await("verified", func(v *View) bool { return v.Serving() && v.Proven })
		if _, err := c.Nodes[0].Do(t.Context(), "CONFIG", "SET", "requirepass", "another"); err != nil {
			t.Fatal(err)
		}
		f.await("not verified", func(v *View) bool { return v.Serving() && !v.Proven })
		write("another")
		f.await("verified again", func(v *View) bool { return v.Serving() && v.Proven })
	})
}

// While holdfast is partitioned off with the old master and one Sentinel, no master is served.
// After the partition heals, the master that the majority elected is served.
func TestMinorityPartition(t *testing.T) {
	ctx, c, f, old, before := startCluster(t, redistest.Options{Namespaces: true}, nil)
	eventually(t, "the replicas are counted", func() bool { return f.group.Stats().Masters[0].AttachedReplicas == 2 })
	ours := append(redistest.Hosts(old, c.Sentinels[0]), c.Endpoint())
	if err := c.Partition(ours, nil); err != nil {
		t.Fatal(err)
	}
	fence := f.await("fenced", func(v *View) bool { return v.Seq > before.Seq })
	if fence.State != Fenced || fence.Master != old.Addr {
		t.Errorf("View = %+v, want the old master fenced", fence)
	}
	if !strings.Contains(fence.Reason, "in time") {
		t.Errorf("reason = %s; want a fence as soon as the Sentinels' replies are overdue", fence.Reason)
	}
	if _, err := c.AwaitMaster(ctx, func(n *redistest.Node) bool { return n != old }); err != nil {
		t.Fatal(err)
	}
	if err := c.Heal(); err != nil {
		t.Fatal(err)
	}
	f.await("serving a new master", func(v *View) bool { return v.Serving() && v.Master != old.Addr })
	f.checkNeverServedAgain(old, fence.Seq)
}
