package doctor

import (
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/nodeinfo"
	"holdfast/internal/testkit/redistest"
	"holdfast/proxy"
	"holdfast/sentinel"
)

func TestNodeThatStaysMasterIsReportedAfterSettling(t *testing.T) {
	now := time.Now()
	for name, c := range map[string]struct {
		replica    sentinel.Replica
		age        time.Duration
		polledRole string
		want       bool
	}{
		"stays master":           {sentinel.Replica{}, 13 * time.Second, "master", true},
		"has just returned":      {sentinel.Replica{}, 5 * time.Second, "master", false},
		"linked meanwhile":       {sentinel.Replica{LinkUp: true}, time.Minute, "master", false},
		"copying meanwhile":      {sentinel.Replica{Sync: "wait_bgsave"}, time.Minute, "master", false},
		"demoted meanwhile":      {sentinel.Replica{}, time.Minute, "slave", false},
		"not polled":             {sentinel.Replica{}, 13 * time.Second, "", false},
		"not polled, much later": {sentinel.Replica{}, time.Minute, "", true},
	} {
		r := c.replica
		r.Address, r.Role, r.RoleSince = "b:1", "master", now.Add(-c.age)
		s := Snapshot{Now: now, Nodes: []Node{{Address: "b:1", Role: c.polledRole}}, Sentinel: sentinel.Stats{
			Sentinels: []sentinel.SentinelStats{{Masters: []sentinel.Report{{Name: "m", Address: "mapped:1", Announced: "announced:2"}}}}}}
		l := &troubleList{}
		s.checkReplica(l, sentinel.MasterStats{View: sentinel.View{Name: "m", State: sentinel.Serving, Master: "mapped:1"}}, r)
		if l.has("old-master-stays", "b:1") != c.want || c.want && !strings.Contains(l.troubles[0].Command, "REPLICAOF announced 2") {
			t.Errorf("%s: want the trouble: %v, got:\n%s", name, c.want, Format(l.troubles))
		}
	}
}

// The remedy keeps the old master's own writes in a file, and lasts through a restart.
func TestOldMasterRemedySavesItsWrites(t *testing.T) {
	t.Parallel()
	redistest.RequirePrograms(t, "redis-cli")
	d := deploy(t, redistest.Options{Replicas: 2, Sentinels: 1, DownAfter: time.Minute})
	old := d.Nodes[1:2]
	d.do(old, "ACL", "SETUSER", "default", "-slaveof") // Sentinel cannot demote it
	d.do(old, "REPLICAOF", "NO", "ONE")
	d.do(old, "CONFIG", "REWRITE")
	d.do(old, "SET", "only-here", "1")
	inst := d.startHoldfast()
	var found []Trouble
	inst.waitUntil(func([]Trouble) bool {
		found = slices.DeleteFunc(inst.troubles(time.Minute), func(t Trouble) bool { return t.ID != "old-master-stays" })
		return len(found) > 0
	}, "old-master-stays")
	if inst.poller.Poll(t.Context()); slices.ContainsFunc(inst.troubles(-time.Minute), func(t Trouble) bool { return t.ID == "old-master-stays" }) {
		t.Error("the trouble does not wait for the Sentinel to demote the node")
	}
	files, _ := filepath.Glob(filepath.Join(runInTempDir(t, found[0].Command), "*.rdb"))
	if len(files) != 1 {
		t.Fatalf("saved files: %q, want one", files)
	}
	if data, err := os.ReadFile(files[0]); err != nil || !strings.Contains(string(data), "only-here") {
		t.Errorf("the file lacks the old master's key (%v)", err)
	}
	if err := old[0].Restart(t.Context(), redistest.KeepData); err != nil {
		t.Fatal(err)
	}
	if info, err := old[0].Info(t.Context(), "replication"); err != nil || info["master_host"]+":"+info["master_port"] != d.Nodes[0].Addr {
		t.Errorf("after a restart: %v, %v; want a replica of %s", info, err, d.Nodes[0])
	}
}

// An old master that no Sentinel lists is reported, but not another server at its address.
func TestUnlistedOldMasterIsReported(t *testing.T) {
	t.Parallel()
	d := deploy(t, redistest.Options{Replicas: 1, Sentinels: 1, DownAfter: time.Minute})
	d.Sentinels[0].Kill()
	d.do(d.Nodes[1:], "REPLICAOF", "NO", "ONE")
	d.cfg.Sentinel.Timeout = config.Duration(time.Minute)
	old, now := d.Nodes[0], time.Now()
	m := sentinel.MasterStats{View: sentinel.View{Name: "mymaster", State: sentinel.Serving, Master: d.Nodes[1].Addr},
		Failovers: []sentinel.Failover{{From: old.Addr, To: d.Nodes[1].Addr, Served: now}}}
	p := NewNodePoller(func() []sentinel.MasterStats { return []sentinel.MasterStats{m} }, d.cfg)
	reportedAfter := func(age time.Duration) bool {
		p.Poll(t.Context())
		l := &troubleList{}
		Snapshot{Now: now.Add(age), Nodes: p.Nodes(), Sentinel: sentinel.Stats{Masters: []sentinel.MasterStats{m}}}.checkMaster(l, proxy.MasterStats{Name: "mymaster"})
		return l.has("old-master-stays", old.Addr)
	}
	if early, late := reportedAfter(time.Second), reportedAfter(time.Minute); early || !late {
		t.Errorf("reported after a second: %v, after a minute: %v; want only the latter", early, late)
	}
	if err := old.Restart(t.Context(), redistest.WipeData); err != nil {
		t.Fatal(err)
	}
	if reportedAfter(time.Minute) {
		t.Error("an unrelated master is reported")
	}
}

func TestRepeatedFullCopyIsAWarningUntilItSucceeds(t *testing.T) {
	t.Parallel()
	d := deploy(t, redistest.Options{Replicas: 1, Sentinels: 1})
	reply, err := d.Nodes[1].Do(t.Context(), "CONFIG", "GET", "dir")
	if err != nil {
		t.Fatal(err)
	}
	obstacle := filepath.Join(reply.([]any)[1].(string), "dump.rdb") // a directory cannot be replaced with the copy
	if err := os.Remove(obstacle); err != nil {
		t.Fatal(err)
	}
	if err := os.Mkdir(obstacle, 0o700); err != nil {
		t.Fatal(err)
	}
	host, port, _ := strings.Cut(d.Nodes[0].Addr, ":")
	d.do(d.Nodes[1:], "REPLICAOF", "NO", "ONE")
	d.do(d.Nodes[1:], "REPLICAOF", host, port)
	inst := d.startHoldfast()
	waitFor := func(want bool) {
		inst.waitUntil(func(troubles []Trouble) bool {
			inst.poller.Poll(t.Context())
			return want == slices.ContainsFunc(troubles, func(t Trouble) bool { return t.ID == "replica-sync-failing" && t.Severity == Warning })
		}, "replica-sync-failing to be "+strconv.FormatBool(want))
	}
	waitFor(true)
	if err := os.Remove(obstacle); err != nil {
		t.Fatal(err)
	}
	waitFor(false)
}

func TestFullCopiesThatDoNotFail(t *testing.T) {
	for name, c := range map[string]struct {
		copying  bool
		runID    string
		total    int
		replicas int
	}{
		"one retry":                     {true, "a", 12, 1},
		"one copy for each replica":     {true, "a", 15, 5},
		"only other replicas ask":       {false, "a", 50, 2},
		"the counter of another master": {true, "b", 50, 2},
	} {
		replica := nodeinfo.Parse(map[string]string{"role": "slave", "master_link_status": "down"})
		copies := fullCopies{}.next(replica, nodeinfo.Parse(map[string]string{"run_id": "a", "sync_full": "10"}), c.copying).
			next(replica, nodeinfo.Parse(map[string]string{"run_id": c.runID, "sync_full": strconv.Itoa(c.total)}), c.copying)
		if copies.failing(c.replicas) {
			t.Errorf("%s: %+v counts as failing", name, copies)
		}
	}
}
