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

// instance is a holdfast in front of a deployment: what is told of it while it serves.
type instance struct {
	*deployment
	group   *sentinel.Group
	proxy   *proxy.Proxy
	poller  *Rounds
	history Chart
}

// startHoldfast serves until the test's end.
func (d *deployment) startHoldfast() *instance {
	d.Helper()
	h, err := rig.Serve(d.Context(), d.cfg, zerolog.Nop(), nil)
	if err != nil {
		d.Fatal(err)
	}
	d.Cleanup(h.Stop)
	r := &instance{deployment: d, group: h.Group, proxy: h.Proxy}
	r.poller = NewRounds(func() []sentinel.MasterStats { return r.group.Stats().Masters }, d.cfg)
	r.waitUntil(func(troubles []Trouble) bool {
		return !slices.ContainsFunc(troubles, func(t Trouble) bool { return t.Unready })
	}, "that it serves")
	return r
}

// troubles is the list as it is now, or would be that much later.
func (r *instance) troubles(offset time.Duration) []Trouble {
	now, proxyStats := time.Now(), r.proxy.Stats()
	return r.history.Date(now, Snapshot{
		Now: now.Add(offset), Sentinel: r.group.Stats(), Proxy: proxyStats, Nodes: r.poller.Nodes(),
		TurnedAway: r.history.Lately(now, "turned away", proxyStats.TurnedAway),
	}.Troubles())
}

// waitUntil awaits a list.
func (r *instance) waitUntil(cond func([]Trouble) bool, what string) {
	r.Helper()
	var troubles []Trouble
	for deadline := time.Now().Add(30 * time.Second); time.Now().Before(deadline); time.Sleep(20 * time.Millisecond) {
		if troubles = r.troubles(0); cond(troubles) {
			return
		}
	}
	r.Fatalf("it never tells %s, but:\n%s", what, Write(troubles))
}

// waitForTrouble awaits a trouble of that kind whose sentence has these words.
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

// Nobody may be promoted, and then the master dies: it is told why no failover comes, and
// since when there is no master, whatever is tried meanwhile.
func TestMasterDiesWithoutPromotableReplica(t *testing.T) {
	t.Parallel()
	r := deploy(t, redistest.Options{Replicas: 1, Sentinels: 3, FailoverTimeout: time.Second, Args: []string{"--replica-priority", "0"}}).startHoldfast()
	r.waitForTrouble("promotion-impossible", "replica-priority 0")
	killed := time.Now()
	r.Nodes[0].Kill()
	first := r.waitForTrouble("master-unserved", r.Nodes[0].Addr)
	r.waitForTrouble("failover-abandoned", "because no replica may be promoted")
	if now := r.waitForTrouble("master-unserved", ""); !now.Since.Equal(first.Since) || now.Since.Before(killed) {
		t.Errorf("since %v, and at first %v", now.Since, first.Since)
	}
	if since := r.group.Stats().Masters[0].Unserved; since.Before(killed) {
		t.Errorf("not served since %v, killed at %v", since, killed)
	}
	late := r.troubles(time.Minute)
	if !slices.ContainsFunc(late, func(t Trouble) bool { return t.ID == "master-stuck" }) {
		t.Errorf("after a minute:\n%s", Write(late))
	}
}

// Servers that hang, begin anew, or have another password, while holdfast serves.
func TestServerFailuresWhileServing(t *testing.T) {
	t.Parallel()
	r := deploy(t, redistest.Options{Replicas: 2, Sentinels: 3, DownAfter: 20 * time.Second, Password: "secret"}).startHoldfast()
	if wait := r.proxy.Stats().Masters[0].MaxWait; wait != 35 {
		t.Errorf("commands wait for %v s, and a crash is noticed after 20", wait)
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
	r.waitUntil(func([]Trouble) bool { return r.group.Stats().Masters[0].Keys == 1 }, "how much there is")
	r.Nodes[0].Kill()
	if err := r.Nodes[0].Restart(t.Context(), redistest.Empty); err != nil {
		t.Fatal(err)
	}
	r.waitForTrouble("data-lost", "came back")
	r.do(r.Nodes[:1], "CONFIG", "SET", "requirepass", "newer")
	r.waitForTrouble("login-refused", "only the Sentinels say that it is master")
}

// Clients that fill what there is, and have connections of their own.
func TestClientLimitAndPinnedClients(t *testing.T) {
	t.Parallel()
	r := deploy(t, redistest.Options{Replicas: 1, Sentinels: 1}, "drain: {timeout: 0}")
	r.cfg.Limits.MaxClients = 14
	h := r.startHoldfast()
	address := h.proxy.Stats().Listeners[0].Address
	for range 12 {
		if got := <-h.connect(address)("CLIENT NO-EVICT on"); got != "+OK\r\n" {
			t.Fatal(got)
		}
	}
	h.waitForTrouble("clients-pinned", "12 of 12 clients")
	h.waitForTrouble("bound-near", "limits.max_clients")
	for range 5 {
		h.connect(address)
	}
	h.waitForTrouble("clients-turned-away", "3 clients")
}

// Replicas of unequal priority die, and a listener is for them alone, another has them confirm writes.
func TestNoReplicaServes(t *testing.T) {
	t.Parallel()
	d := deploy(t, redistest.Options{Replicas: 2, Sentinels: 1})
	replicaListener := d.cfg.Listeners[0]
	replicaListener.Address, replicaListener.Role = "127.0.0.1:0", config.ByReplicas
	d.cfg.Listeners[0].Acknowledge = 1
	d.cfg.Listeners = append(d.cfg.Listeners, replicaListener)
	d.do(d.Nodes[1:2], "CONFIG", "SET", "replica-priority", "1")
	r := d.startHoldfast()
	r.waitForTrouble("acknowledge-unequal", "the 1 that confirm")
	r.Nodes[1].Kill()
	r.Nodes[2].Kill()
	r.waitForTrouble("replicas-unserved", "role: replica")
	r.waitForTrouble("acknowledge-short", "0 follow master")
}

// What no command has asked for comes from the master, or from what is in between.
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
	relay.Say("+a reply to nobody\r\n")
	r.waitForTrouble("reply-unexpected", "no client was waiting for")
}

// The old master comes back as another process, with data that the new one lacks.
func TestOldMasterDiverged(t *testing.T) {
	t.Parallel()
	d := deploy(t, redistest.Options{Replicas: 1, Sentinels: 1})
	d.cfg.Failover.DemoteOldMaster = true
	r := d.startHoldfast()
	old := r.Nodes[0]
	old.Kill()
	r.waitUntil(func([]Trouble) bool {
		v := r.group.Stats().Masters[0].View
		return v.Serving() && v.Master != old.Addr
	}, "that another is master")
	if err := old.Restart(t.Context(), redistest.Empty); err != nil {
		t.Fatal(err)
	}
	r.waitForTrouble("old-master-diverged", old.Addr)
}
