package doctor

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/suite"
)

// breakDisk removes the directory with n's data and configuration, so that it can write neither.
func (d *deployment) breakDisk(n *redistest.Node) {
	d.Helper()
	if err := os.RemoveAll(d.dataDir(n)); err != nil {
		d.Fatal(err)
	}
}

func (d *deployment) dataDir(n *redistest.Node) string {
	d.Helper()
	reply, err := n.Do(d.Context(), "CONFIG", "GET", "dir")
	if err != nil {
		d.Fatal(err)
	}
	return fmt.Sprint(reply.([]any)[1])
}

// Nodes that cannot save answer PING with MISCONF, so the Sentinels consider them down and abandon
// one failover after another.
func TestFullDiskIsReportedWhileItLasts(t *testing.T) {
	t.Parallel()
	suite.FullOnly(t, "waits for several failover attempts")
	inst := deploy(t, redistest.Options{Replicas: 1, Sentinels: 3, FailoverTimeout: time.Second, Args: []string{"--save", "900 1"}}).startHoldfast()
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	wg.Go(func() { inst.poller.Run(ctx) })
	defer wg.Wait()
	defer cancel()
	var dumps []string
	for _, n := range slices.Backward(inst.Nodes) {
		dump := filepath.Join(inst.dataDir(n), "dump.rdb")
		_ = os.Remove(dump)
		if err := os.Mkdir(dump, 0o700); err != nil {
			t.Fatal(err)
		}
		dumps = append(dumps, dump)
		inst.do([]*redistest.Node{n}, "BGSAVE")
		inst.waitForTrouble("save-failed", n.Addr)
	}
	inst.waitForTrouble("writes-refused", "MISCONF")
	inst.waitForTrouble("replica-down", "MISCONF")
	until := inst.group.Stats().Masters[0].Abandoned.Times + 3
	inst.waitUntil(func(troubles []Trouble) bool {
		text := Format(troubles)
		if strings.Count(text, "[save-failed]") != 2 || !hasID(troubles, "writes-refused") || !hasID(troubles, "replica-down") ||
			hasID(troubles, "sentinel-blind") || strings.Contains(text, "start it") || strings.Contains(text, "RESET") {
			t.Fatal(text)
		}
		return inst.group.Stats().Masters[0].Abandoned.Times >= until
	}, "three more abandoned failovers")
	t.Log(Format(inst.troubles(0)))

	for i, n := range inst.Nodes { // the master first, so that no failover follows
		if err := os.Remove(dumps[len(dumps)-1-i]); err != nil {
			t.Fatal(err)
		}
		inst.do([]*redistest.Node{n}, "SAVE")
	}
	inst.waitUntil(func([]Trouble) bool {
		troubles := inst.troubles(abandonedWindow)
		return len(troubles) == 1 && troubles[0].ID == "restart-loses"
	}, "the troubles to end")
}

// The master dies, then everything else. doctor claims only what is still known.
func TestDeadServersCauseNoFalseStatements(t *testing.T) {
	suite.Slow(t)
	t.Parallel()
	inst := deploy(t, redistest.Options{Replicas: 2, Sentinels: 3, DownAfter: time.Minute}).startHoldfast()
	inst.Nodes[0].Kill()
	for _, sn := range inst.Sentinels { // makes them read the replicas' link status now
		inst.crash(sn)
	}
	if troubles := Examine(t.Context(), inst.cfg, false); !hasID(troubles, "master-unserved") || hasID(troubles, "promotion-impossible") {
		t.Error(Format(troubles))
	}
	for _, n := range slices.Concat(inst.Sentinels, inst.Nodes) {
		n.Kill()
	}
	inst.waitUntil(func(troubles []Trouble) bool { return strings.Count(Format(troubles), "[sentinel-unheard]") == 3 }, "all Sentinels to be missed")
	inst.poller.Poll(t.Context())
	if troubles := inst.troubles(0); len(troubles) != 4 || !hasID(troubles, "master-unserved") {
		t.Error(Format(troubles))
	}
}

func TestSentinelThatAnswersIsNotReportedAsStopped(t *testing.T) {
	suite.Slow(t)
	t.Parallel()
	d := deploy(t, redistest.Options{Sentinels: 1, SentinelPassword: "secret"})
	d.cfg.Sentinel.Password, d.cfg.Sentinel.Addresses = "", append(d.cfg.Sentinel.Addresses, d.Nodes[0].Addr)
	text := Format(Examine(t.Context(), d.cfg, false))
	if !strings.Contains(text, "set sentinel.password") || !strings.Contains(text, "not a Sentinel") || strings.Contains(text, "has replied") || strings.Contains(text, "does not answer") || strings.Contains(text, "start it") {
		t.Error(text)
	}
}

// A running holdfast keeps serving without Sentinels, which doctor's own view cannot show.
func TestUnservedMasterIsAboutANewStartIfHoldfastRuns(t *testing.T) {
	suite.Slow(t)
	t.Parallel()
	d := deploy(t, redistest.Options{Sentinels: 1})
	d.Sentinels[0].Kill()
	if text := Format(Examine(t.Context(), d.cfg, true)); !strings.Contains(text, "a holdfast that starts now could not serve master mymaster") || strings.Contains(text, "is not serving") {
		t.Error(text)
	}
}

// CONFIG SET alone would hide the trouble until the next restart.
func TestNodeWithoutConfigFileGetsNoCommand(t *testing.T) {
	t.Parallel()
	d := deploy(t, redistest.Options{Sentinels: 1})
	server, err := redistest.FindServer("")
	if err != nil {
		t.Fatal(err)
	}
	port, err := redistest.FreePort()
	if err != nil {
		t.Fatal(err)
	}
	process, err := d.Endpoint().Start(exec.Command(server, "--bind", "127.0.0.1", "--port", strconv.Itoa(port), "--save", "", "--dir", t.TempDir()))
	if err != nil {
		t.Fatal(err)
	}
	defer process.Kill()
	d.do(d.Sentinels, "SENTINEL", "MONITOR", "bare", "127.0.0.1", port, "1")
	d.cfg.Listeners[0].Master = "bare"
	troubles := d.awaitTroubles("restart-empties", func(troubles []Trouble) bool {
		return hasID(troubles, "restart-empties") && !hasID(troubles, "master-unserved")
	})
	if got := findTrouble(t, troubles, "restart-empties"); got.Command != "" || !strings.Contains(got.Text, net.JoinHostPort("127.0.0.1", strconv.Itoa(port))+" has no configuration file") {
		t.Error(Format(troubles))
	}
}
