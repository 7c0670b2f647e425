package doctor

import (
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/suite"
	"holdfast/node"
	"holdfast/sentinel"
)

// pollRealNodes polls a master and its replicas once.
func pollRealNodes(t *testing.T, master *redistest.Node, replicas ...*redistest.Node) (Snapshot, sentinel.MasterStats) {
	m := sentinel.MasterStats{View: sentinel.View{Name: "m", State: sentinel.Serving, Proven: true, Master: master.Addr}}
	for _, n := range replicas {
		m.Replicas = append(m.Replicas, sentinel.Replica{Address: n.Addr, Priority: 100})
	}
	cfg, err := config.Parse([]byte("sentinel: {addresses: ['127.0.0.1:1'], timeout: 30s}\nlisteners: [{address: '127.0.0.1:2', master: m}]"), nil)
	if err != nil {
		t.Fatal(err)
	}
	p := NewNodePoller(func() []sentinel.MasterStats { return []sentinel.MasterStats{m} }, cfg)
	p.Poll(t.Context())
	return Snapshot{Nodes: p.Nodes()}, m
}

func differencesOf(t *testing.T, master, replica *redistest.Node) []Trouble {
	s, m := pollRealNodes(t, master, replica)
	l := &troubleList{}
	s.checkDifferences(l, m)
	return l.troubles
}

// runInTempDir runs a suggested command and returns its working directory.
func runInTempDir(t *testing.T, command string) (dir string) {
	t.Helper()
	sh := exec.CommandContext(t.Context(), "bash", "-c", command)
	sh.Dir = t.TempDir()
	if out, err := sh.CombinedOutput(); err != nil || strings.Contains(string(out), "ERR") {
		t.Fatalf("%s: %v\n%s", command, err, out)
	}
	return sh.Dir
}

func TestSettingsRemedyLastsAndTakesNothingFromClients(t *testing.T) {
	t.Parallel()
	redistest.RequirePrograms(t, "redis-cli")
	d := deploy(t, redistest.Options{Replicas: 1, Sentinels: 1})
	master, replica := d.Nodes[0], d.Nodes[1]
	settings := [][4]string{ // name, on the master, on the replica, afterwards
		{"notify-keyspace-events", "K$", "Ex", "$xKE"},
		{"maxmemory-policy", "allkeys-lru", "noeviction", "allkeys-lru"},
		{"proto-max-bulk-len", "2mb", "4mb", "4194304"},
		{"client-query-buffer-limit", "8mb", "4mb", "8388608"},
		{"client-output-buffer-limit", "pubsub 0 0 0", "pubsub 1mb 0 0", "pubsub 0 0 0"},
		{"timeout", "0", "300", "0"},
		{"lua-time-limit", "9000", "5000", "9000"},
	}
	var wants []string
	for _, s := range settings {
		d.do(d.Nodes[:1], "CONFIG", "SET", s[0], s[1])
		d.do(d.Nodes[1:], "CONFIG", "SET", s[0], s[2])
		wants = append(wants, "settings-differ "+s[0]+" is")
	}
	d.do(d.Nodes, "CONFIG", "REWRITE")
	d.waitForTroubles(wants...)
	runInTempDir(t, differencesOf(t, master, replica)[0].Command)
	for _, n := range d.Nodes {
		if err := n.Restart(t.Context(), redistest.KeepData); err != nil {
			t.Fatal(err)
		}
		for _, s := range settings {
			if got, err := n.Do(t.Context(), "CONFIG", "GET", s[0]); err != nil || !strings.HasSuffix(fmt.Sprint(got), " "+s[3]+"]") {
				t.Errorf("%s: %v, %v; want %s", n, got, err, s[3])
			}
		}
	}
	if troubles := differencesOf(t, master, replica); len(troubles) > 0 {
		t.Error(Format(troubles))
	}
}

func TestDifferences(t *testing.T) {
	set := func(name, value string) Node { return Node{Settings: map[string]string{name: value}} }
	events := func(flags string) Node { return set("notify-keyspace-events", flags) }
	redis := func(major int, modules ...string) Node {
		return Node{Version: node.Version{Major: major}, Modules: append([]string{}, modules...)}
	}
	for name, c := range map[string]struct {
		master, replica Node
		priority        int
		want            []string // the ID and a part of the text of each trouble
	}{
		"flags in another order":  {events("xE"), events("Ex"), 1, nil},
		"flags that A includes":   {events("AKE"), events("KExA"), 1, nil},
		"flags without a channel": {events("x"), events(""), 1, nil},
		"flag that A excludes":    {events("AKEm"), events("AKE"), 1, []string{"settings-differ AEKm"}},
		"never promoted":          {events("xE"), events(""), 0, nil},
		"CONFIG is forbidden":     {events("xE"), Node{}, 1, nil},
		"limits for replicas":     {set("client-output-buffer-limit", "normal 0 0 0 slave 1 1 1"), set("client-output-buffer-limit", "normal 0 0 0 replica 2 2 2"), 1, nil},
		"similar maxmemory":       {set("maxmemory", "1000"), set("maxmemory", "980"), 1, nil},
		"no maxmemory":            {set("maxmemory", "1000"), set("maxmemory", "0"), 1, []string{"settings-differ maxmemory"}},
		"missing module":          {redis(8, "bf", "search"), redis(8, "bf"), 1, []string{"modules-differ only the master has search)"}},
		"additional module":       {redis(8), redis(8, "vectorset"), 1, []string{"modules-differ only the replica has vectorset"}},
		"unknown modules":         {redis(8, "bf"), Node{}, 1, nil},
		"built-in module":         {redis(7), redis(8, "vectorset"), 1, []string{"versions-differ no way back"}},
		"bundled module":          {redis(7), redis(8, "bf"), 1, []string{"versions-differ Redis 8.0", "modules-differ may come with"}},
		"older replica":           {redis(8), redis(7), 0, []string{"versions-differ does not count for acknowledge"}},
	} {
		c.master.Address, c.replica.Address = "a:1", "b:1"
		l := &troubleList{}
		Snapshot{Nodes: []Node{c.master, c.replica}, Listeners: []config.Listener{{Master: "m", Acknowledge: config.AckAll}}}.checkDifferences(l, sentinel.MasterStats{
			View: sentinel.View{Name: "m", Master: "a:1"}, Replicas: []sentinel.Replica{{Address: "b:1", Priority: c.priority}}})
		if !slices.EqualFunc(l.troubles, c.want, func(got Trouble, want string) bool {
			id, text, _ := strings.Cut(want, " ")
			return string(got.ID) == id && strings.Contains(got.Text, text)
		}) {
			t.Errorf("%s: want %q, got:\n%s", name, c.want, Format(l.troubles))
		}
	}
}

// Servers with their default settings differ in nothing but the version.
func TestDefaultServersDifferOnlyInVersion(t *testing.T) {
	suite.FullOnly(t, "needs several servers")
	t.Parallel()
	var nodes []*redistest.Node
	for _, server := range []string{"redis-8", "valkey-8", "valkey-9"} {
		nodes = append(nodes, redistest.New(t, redistest.Options{Server: server}).Nodes[0])
	}
	for i, name := range []string{"Redis 8.", "Valkey 8.", "Valkey 9."} {
		for _, master := range slices.Delete(slices.Clone(nodes), i, i+1) {
			if got := differencesOf(t, master, nodes[i]); len(got) != 1 || got[0].ID != "versions-differ" || !strings.Contains(got[0].Text, "of m runs "+name) {
				t.Errorf("replica with %s:\n%s", name, Format(got))
			}
		}
	}
	if s, _ := pollRealNodes(t, nodes[0]); !slices.Contains(s.Nodes[0].Modules, "vectorset") {
		t.Errorf("modules of Redis 8 = %q, want vectorset", s.Nodes[0].Modules)
	}
}
