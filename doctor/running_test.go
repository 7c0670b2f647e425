package doctor

import (
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"holdfast/config"
	"holdfast/internal/redistest"
	"holdfast/internal/rig"
	"holdfast/proxy"
	"holdfast/sentinel"
)

// instance is a running holdfast in front of a deployment.
type instance struct {
	*deployment
	group   *sentinel.Group
	proxy   *proxy.Proxy
	poller  *NodePoller
	history History
}

// startHoldfast starts an instance, waits until it is ready, and stops it when the test ends.
func (d *deployment) startHoldfast() *instance {
	d.Helper()
	h, err := rig.StartInProcess(d.Context(), d.cfg, zerolog.Nop(), nil)
	if err != nil {
		d.Fatal(err)
	}
	d.Cleanup(h.Stop)
	r := &instance{deployment: d, group: h.Group, proxy: h.Proxy}
	r.poller = NewNodePoller(func() []sentinel.MasterStats { return r.group.Stats().Masters }, d.cfg)
	r.waitUntil(func(troubles []Trouble) bool {
		return !slices.ContainsFunc(troubles, func(t Trouble) bool { return t.Unready })
	}, "readiness")
	return r
}

// troubles returns the current troubles, evaluated as if the time were now plus offset.
func (r *instance) troubles(offset time.Duration) []Trouble {
	now, proxyStats := time.Now(), r.proxy.Stats()
	return r.history.SetSince(now, Snapshot{
		Now: now.Add(offset), Sentinel: r.group.Stats(), Proxy: proxyStats, Nodes: r.poller.Nodes(),
		TurnedAway: r.history.RecentIncrease(now, "turned away", proxyStats.TurnedAway),
	}.Troubles())
}

// waitUntil waits until the troubles satisfy cond. what describes cond in the failure message.
func (r *instance) waitUntil(cond func([]Trouble) bool, what string) {
	r.Helper()
	var troubles []Trouble
	for deadline := time.Now().Add(30 * time.Second); time.Now().Before(deadline); time.Sleep(20 * time.Millisecond) {
		if troubles = r.troubles(0); cond(troubles) {
			return
		}
	}
	r.Fatalf("timed out waiting for %s; troubles:\n%s", what, Format(troubles))
}

// waitForTrouble waits for a trouble with the given ID whose text contains substr.
func (r *instance) waitForTrouble(id ID, substr string) (found Trouble) {
	r.Helper()
	r.waitUntil(func(troubles []Trouble) bool {
		i := slices.IndexFunc(troubles, func(t Trouble) bool { return t.ID == id && strings.Contains(t.Text, substr) })
		if i >= 0 {
			found = troubles[i]
		}
		return i >= 0
	}, fmt.Sprintf("%s %q", id, substr))
	return found
}

// When the master dies and no replica can be promoted, the troubles explain why there is no
// failover. The start time of the outage stays the same across failover attempts.
func TestOutageWithoutPromotableReplicaIsExplained(t *testing.T) {
	t.Parallel()
	r := deploy(t, redistest.Options{Replicas: 1, Sentinels: 3, FailoverTimeout: time.Second, Args: []string{"--replica-priority", "0"}}).startHoldfast()
	r.waitForTrouble("promotion-impossible", "replica-priority 0")
	killed := time.Now()
	r.Nodes[0].Kill()
	first := r.waitForTrouble("master-unserved", r.Nodes[0].Addr)
	r.waitForTrouble("failover-abandoned", "because no replica is eligible")
	if current := r.waitForTrouble("master-unserved", ""); !current.Since.Equal(first.Since) || current.Since.Before(killed) {
		t.Errorf("Since = %v, want the initial value %v, after the kill", current.Since, first.Since)
	}
	if since := r.group.Stats().Masters[0].Unserved; since.Before(killed) {
		t.Errorf("outage starts at %v, before the kill at %v", since, killed)
	}
	late := r.troubles(time.Minute)
	if !slices.ContainsFunc(late, func(t Trouble) bool { return t.ID == "master-stuck" }) {
		t.Errorf("no master-stuck trouble after a minute:\n%s", Format(late))
	}
}

// Servers freeze, restart or change their password while holdfast is serving.
func TestServerFailuresAreReportedWhileServing(t *testing.T) {
	t.Parallel()
	r := deploy(t, redistest.Options{Replicas: 2, Sentinels: 3, DownAfter: 20 * time.Second, Password: "secret"}).startHoldfast()
	if wait := r.proxy.Stats().Masters[0].MaxWait; wait != 35 {
		t.Errorf("MaxWait = %v s, want 35 for a down-after of 20 s", wait)
	}
	if err := r.Sentinels[2].Freeze(); err != nil {
		t.Fatal(err)
	}
	if err := r.Nodes[1].Freeze(); err != nil {
		t.Fatal(err)
	}
	r.do(r.Nodes[:1], "CONFIG", "SET", "repl-diskless-sync", "yes", "repl-diskless-sync-delay", "60")
	r.do(r.Nodes[2:], "REPLICAOF", "NO", "ONE")
	host, port, _ := net.SplitHostPort(r.Nodes[0].Addr)
	r.do(r.Nodes[2:], "REPLICAOF", host, port)
	r.waitForTrouble("replica-syncing", r.Nodes[2].Addr)
	r.waitForTrouble("sentinel-unheard", r.Sentinels[2].Addr)
	r.waitForTrouble("replica-lagging", r.Nodes[1].Addr)
	if err := r.Sentinels[2].Thaw(); err != nil {
		t.Fatal(err)
	}
	r.waitForTrouble("sentinel-tilt", r.Sentinels[2].Addr)

	r.do(r.Nodes[:1], "SET", "key", "value")
	r.waitUntil(func([]Trouble) bool { return r.group.Stats().Masters[0].Keys == 1 }, "the master's key count")
	r.Nodes[0].Kill()
	if err := r.Nodes[0].Restart(t.Context(), redistest.WipeData); err != nil {
		t.Fatal(err)
	}
	r.waitForTrouble("data-lost", "restarted with an older or empty data set (1 time ")
	r.do(r.Nodes[:1], "CONFIG", "SET", "requirepass", "newer")
	r.waitForTrouble("login-refused", "cannot verify the node's role")
}

// Clients pin their connections and then exceed limits.max_clients.
func TestClientLimitAndPinnedClientsAreReported(t *testing.T) {
	t.Parallel()
	d := deploy(t, redistest.Options{Replicas: 1, Sentinels: 1}, "drain: {timeout: 0}")
	d.cfg.Limits.MaxClients = 14
	r := d.startHoldfast()
	address := r.proxy.Stats().Listeners[0].Address
	for range 12 {
		if got := <-r.connect(address)("CLIENT NO-EVICT on"); got != "+OK\r\n" {
			t.Fatal(got)
		}
	}
	r.waitForTrouble("clients-pinned", "12 of 12 clients")
	r.waitForTrouble("bound-near", "limits.max_clients")
	for range 5 {
		r.connect(address)
	}
	r.waitForTrouble("clients-turned-away", "3 clients")
}

// Two replicas with different priorities die. One listener serves only replicas, and another needs
// them to acknowledge writes.
func TestLossOfAllReplicasIsReported(t *testing.T) {
	t.Parallel()
	d := deploy(t, redistest.Options{Replicas: 2, Sentinels: 1})
	replicaListener := d.cfg.Listeners[0]
	replicaListener.Address, replicaListener.Role = "127.0.0.1:0", config.RoleReplica
	d.cfg.Listeners[0].Acknowledge = 1
	d.cfg.Listeners = append(d.cfg.Listeners, replicaListener)
	d.do(d.Nodes[1:2], "CONFIG", "SET", "replica-priority", "1")
	r := d.startHoldfast()
	r.waitForTrouble("acknowledge-unequal", "only 1 must confirm")
	r.Nodes[1].Kill()
	r.Nodes[2].Kill()
	r.waitForTrouble("replicas-unserved", "role: replica")
	r.waitForTrouble("acknowledge-short", "has 0 linked replicas")
}

// The master, or something on the way to it, sends a reply that belongs to no command.
func TestUnexpectedReplyIsReported(t *testing.T) {
	t.Parallel()
	d := deploy(t, redistest.Options{Replicas: 1, Sentinels: 1}, "drain: {timeout: 0}")
	relay, err := redistest.NewRelay(d.Nodes[0].Addr, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(relay.Close)
	d.cfg.Sentinel.AddressMap = map[string]string{d.Nodes[0].Addr: relay.Addr()}
	r := d.startHoldfast()
	if got := <-r.connect(r.proxy.Stats().Listeners[0].Address)("WATCH key"); got != "+OK\r\n" {
		t.Fatal(got)
	}
	relay.Inject("+a reply to nobody\r\n")
	r.waitForTrouble("reply-unexpected", "no client was waiting for")
}

// The old master restarts with a data set that differs from the new master's.
func TestDivergedOldMasterIsReported(t *testing.T) {
	t.Parallel()
	d := deploy(t, redistest.Options{Replicas: 1, Sentinels: 1})
	d.cfg.Failover.DemoteOldMaster = true
	r := d.startHoldfast()
	old := r.Nodes[0]
	old.Kill()
	r.waitUntil(func([]Trouble) bool {
		v := r.group.Stats().Masters[0].View
		return v.Serving() && v.Master != old.Addr
	}, "a new master")
	if err := old.Restart(t.Context(), redistest.WipeData); err != nil {
		t.Fatal(err)
	}
	r.waitForTrouble("old-master-diverged", old.Addr)
}
