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
	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/rig"
	"holdfast/internal/testkit/suite"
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
	inst := &instance{deployment: d, group: h.Group, proxy: h.Proxy}
	inst.poller = NewNodePoller(func() []sentinel.MasterStats { return inst.group.Stats().Masters }, d.cfg)
	inst.waitUntil(func(troubles []Trouble) bool {
		return !slices.ContainsFunc(troubles, func(t Trouble) bool { return t.Unready })
	}, "readiness")
	return inst
}

// troubles returns the current troubles, evaluated as if the time were now plus offset.
func (inst *instance) troubles(offset time.Duration) []Trouble {
	now, proxyStats := time.Now(), inst.proxy.Stats()
	return inst.history.SetSince(now, Snapshot{
		Now: now.Add(offset), Sentinel: inst.group.Stats(), Proxy: proxyStats, Nodes: inst.poller.Nodes(), Config: inst.cfg,
		TurnedAway: inst.history.RecentIncrease(now, "turned away", proxyStats.TurnedAway),
	}.Troubles())
}

// waitUntil waits until the troubles satisfy cond. what describes cond in the failure message.
func (inst *instance) waitUntil(cond func([]Trouble) bool, what string) {
	inst.Helper()
	var troubles []Trouble
	for deadline := time.Now().Add(30 * time.Second); time.Now().Before(deadline); time.Sleep(20 * time.Millisecond) {
		if troubles = inst.troubles(0); cond(troubles) {
			return
		}
	}
	inst.Fatalf("timed out waiting for %s; troubles:\n%s", what, Format(troubles))
}

// waitForTrouble waits for a trouble with the given ID whose text contains substr.
func (inst *instance) waitForTrouble(id ID, substr string) (found Trouble) {
	inst.Helper()
	inst.waitUntil(func(troubles []Trouble) bool {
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
	inst := deploy(t, redistest.Options{Replicas: 1, Sentinels: 3, FailoverTimeout: time.Second, Args: []string{"--replica-priority", "0"}}).startHoldfast()
	inst.waitForTrouble("promotion-impossible", "replica-priority 0")
	killed := time.Now()
	inst.Nodes[0].Kill()
	first := inst.waitForTrouble("master-unserved", inst.Nodes[0].Addr)
	inst.waitForTrouble("failover-abandoned", "because no replica is eligible")
	if current := inst.waitForTrouble("master-unserved", ""); !current.Since.Equal(first.Since) || current.Since.Before(killed) {
		t.Errorf("Since = %v, want the initial value %v, after the kill", current.Since, first.Since)
	}
	if since := inst.group.Stats().Masters[0].Unserved; since.Before(killed) {
		t.Errorf("outage starts at %v, before the kill at %v", since, killed)
	}
	late := inst.troubles(time.Minute)
	if !slices.ContainsFunc(late, func(t Trouble) bool { return t.ID == "master-stuck" }) {
		t.Errorf("no master-stuck trouble after a minute:\n%s", Format(late))
	}
}

// Servers freeze, restart or change their password while holdfast is serving.
func TestServerFailuresAreReportedWhileServing(t *testing.T) {
	suite.Slow(t)
	t.Parallel()
	inst := deploy(t, redistest.Options{Replicas: 2, Sentinels: 3, DownAfter: 20 * time.Second, Password: "secret"}).startHoldfast()
	if wait := inst.proxy.Stats().Masters[0].MaxWait; wait != 35 {
		t.Errorf("MaxWait = %v s, want 35 for a down-after of 20 s", wait)
	}
	if err := inst.Sentinels[2].Freeze(); err != nil {
		t.Fatal(err)
	}
	if err := inst.Nodes[1].Freeze(); err != nil {
		t.Fatal(err)
	}
	inst.do(inst.Nodes[:1], "CONFIG", "SET", "repl-diskless-sync", "yes", "repl-diskless-sync-delay", "60")
	inst.do(inst.Nodes[2:], "REPLICAOF", "NO", "ONE")
	host, port, _ := net.SplitHostPort(inst.Nodes[0].Addr)
	inst.do(inst.Nodes[2:], "REPLICAOF", host, port)
	inst.waitForTrouble("replica-syncing", inst.Nodes[2].Addr)
	inst.waitForTrouble("sentinel-unheard", inst.Sentinels[2].Addr)
	inst.waitForTrouble("replica-lagging", inst.Nodes[1].Addr)
	if err := inst.Sentinels[2].Thaw(); err != nil {
		t.Fatal(err)
	}
	inst.waitForTrouble("sentinel-tilt", inst.Sentinels[2].Addr)

	inst.do(inst.Nodes[:1], "SET", "key", "value")
	inst.waitUntil(func([]Trouble) bool { return inst.group.Stats().Masters[0].Keys == 1 }, "the master's key count")
	inst.Nodes[0].Kill()
	if err := inst.Nodes[0].Restart(t.Context(), redistest.WipeData); err != nil {
		t.Fatal(err)
	}
	inst.waitForTrouble("data-lost", "restarted with an older or empty data set (1 time ")
	inst.do(inst.Nodes[:1], "CONFIG", "SET", "requirepass", "newer")
	inst.waitForTrouble("login-refused", "cannot verify the node's role")
}

// Clients pin their connections and then exceed limits.max_clients.
func TestClientLimitAndPinnedClientsAreReported(t *testing.T) {
	t.Parallel()
	d := deploy(t, redistest.Options{Replicas: 1, Sentinels: 1}, "drain: {timeout: 0}")
	d.cfg.Limits.MaxClients = 14
	inst := d.startHoldfast()
	address := inst.proxy.Stats().Listeners[0].Address
	for range 12 {
		if got := <-inst.connect(address)("CLIENT NO-EVICT on"); got != "+OK\r\n" {
			t.Fatal(got)
		}
	}
	inst.waitForTrouble("clients-pinned", "12 of 12 clients")
	inst.waitForTrouble("bound-near", "limits.max_clients")
	for range 5 {
		inst.connect(address)
	}
	inst.waitForTrouble("clients-turned-away", "3 clients")
}

// Two replicas with different priorities die. One listener serves only replicas, and another needs
// them to acknowledge writes.
func TestLossOfAllReplicasIsReported(t *testing.T) {
	suite.Slow(t)
	t.Parallel()
	d := deploy(t, redistest.Options{Replicas: 2, Sentinels: 1})
	replicaListener := d.cfg.Listeners[0]
	replicaListener.Address, replicaListener.Role = "127.0.0.1:0", config.RoleReplica
	d.cfg.Listeners[0].Acknowledge = 1
	d.cfg.Listeners = append(d.cfg.Listeners, replicaListener)
	d.do(d.Nodes[1:2], "CONFIG", "SET", "replica-priority", "1")
	inst := d.startHoldfast()
	inst.waitForTrouble("acknowledge-unequal", "only 1 must confirm")
	inst.Nodes[1].Kill()
	inst.Nodes[2].Kill()
	inst.waitForTrouble("replicas-unserved", "role: replica")
	inst.waitForTrouble("acknowledge-short", "has 0 linked replicas")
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
	inst := d.startHoldfast()
	if got := <-inst.connect(inst.proxy.Stats().Listeners[0].Address)("WATCH key"); got != "+OK\r\n" {
		t.Fatal(got)
	}
	relay.Inject("+a reply to nobody\r\n")
	inst.waitForTrouble("reply-unexpected", "no client was waiting for")
}

// The old master restarts with a data set that differs from the new master's.
func TestDivergedOldMasterIsReported(t *testing.T) {
	t.Parallel()
	d := deploy(t, redistest.Options{Replicas: 1, Sentinels: 1})
	d.cfg.Failover.DemoteOldMaster = true
	inst := d.startHoldfast()
	old := inst.Nodes[0]
	old.Kill()
	inst.waitUntil(func([]Trouble) bool {
		v := inst.group.Stats().Masters[0].View
		return v.Serving() && v.Master != old.Addr
	}, "a new master")
	if err := old.Restart(t.Context(), redistest.WipeData); err != nil {
		t.Fatal(err)
	}
	inst.waitForTrouble("old-master-diverged", old.Addr)
}
