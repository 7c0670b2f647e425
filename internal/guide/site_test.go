//go:build linux

package guide

import (
	"flag"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"holdfast/internal/lan"
	"holdfast/internal/redistest"
	"holdfast/internal/rig"
)

// defaultVIP is what applications connect to, unless a site has another.
var defaultVIP = netip.MustParseAddr("10.78.0.100")

const (
	examplesDir = "../../deploy"
	password    = "change-me" // of the examples
	readTimeout = 40 * time.Second
)

func TestMain(m *testing.M) {
	flag.Parse()
	_ = flag.Set("test.parallel", "6") // most of the time they wait, but not at the beginning
	os.Exit(m.Run())
}

// testEnv is some machines with one of the examples on them, and an application.
type testEnv struct {
	*testing.T
	lan           *lan.LAN
	binary        string // holdfast, where a user that is not root can run it
	vip           netip.Addr
	machines      []*machine
	owners        *lan.Owners
	app           *application
	workloadCount int // crowds so far
}

// deploy sets three machines up as the example says. The first one is master and
// owner; dataNodes have Redis and holdfast, and all have a Sentinel. More are lines
// that the example does not have.
func deploy(t *testing.T, example string, dataNodes int, extraConfig ...string) *testEnv {
	t.Helper()
	if testing.Short() {
		t.Skip("starts machines, and waits for failovers")
	}
	t.Parallel()
	env := &testEnv{T: t, lan: lan.New(t, 3), vip: defaultVIP}
	redistest.Need(t, "redis-server")
	dir, err := os.MkdirTemp("", "guide")
	env.must(err)
	t.Cleanup(func() { os.RemoveAll(dir) })
	env.must(os.Chmod(dir, 0o755))
	// Copied by another process: a fork of this one could keep the file open for writing.
	env.binary = filepath.Join(dir, "holdfast")
	env.must(exec.Command("install", "-m", "755", rig.Program(t), env.binary).Run())
	for _, h := range env.lan.Nodes {
		env.machines = append(env.machines, newMachine(env, h, filepath.Join(dir, h.Name), example, extraConfig))
	}
	env.owners = env.lan.Watch(t, defaultVIP)
	dataMachines := env.machines[:dataNodes]
	for _, m := range dataMachines {
		m.startRedis()
	}
	env.await("the replicas are in sync", func() error { return dataMachines[0].checkReplicaCount(dataNodes - 1) })
	for _, m := range env.machines {
		m.startSentinel()
	}
	for _, m := range env.machines {
		env.await("the Sentinels know each other", func() error { return m.checkSentinelDiscovery(dataNodes-1, len(env.machines)-1) })
	}
	for i, m := range dataMachines {
		m.startHoldfast()
		if i == 0 {
			env.owners.Await(t, m.Name)
		}
		env.await(m.Name+" is ready", m.checkReady)
	}
	return env
}

// installExample puts a file of the examples on a machine, with the replacements that it
// tells of.
func installExample(env *testEnv, file, to string, replacements ...string) {
	env.Helper()
	text, err := os.ReadFile(filepath.Join(examplesDir, file))
	env.must(err)
	for i := 0; i < len(replacements); i += 2 {
		if !strings.Contains(string(text), replacements[i]) {
			env.Fatalf("%s does not have %q", file, replacements[i])
		}
	}
	env.must(os.WriteFile(to, []byte(strings.NewReplacer(replacements...).Replace(string(text))), 0o644))
}

func (env *testEnv) must(err error) {
	env.Helper()
	if err != nil {
		env.Fatal(err)
	}
}

// await waits until check finds nothing wrong.
func (env *testEnv) await(what string, check func() error) {
	env.Helper()
	if err := rig.Poll(env.Context(), 50*time.Millisecond, check); err != nil {
		env.Fatalf("%s: %v", what, err)
	}
}

// awaitMaster waits until all Sentinels that live and can be reached name one of
// these as the master, and it takes itself for it.
func (env *testEnv) awaitMaster(candidates ...*machine) (master *machine) {
	env.Helper()
	env.await("there is a master", func() error {
		votes := make(map[string]int)
		queried := 0
		for _, m := range env.machines {
			if m.sentinel == nil || m.isolated {
				continue
			}
			ip, err := m.reportedMasterIP()
			if err != nil {
				return err
			}
			queried++
			votes[ip]++
		}
		for _, m := range candidates {
			if votes[m.Addr.String()] == queried {
				master = m
				return m.checkMaster()
			}
		}
		return fmt.Errorf("the Sentinels name %v", votes)
	})
	return master
}

// checkAddressMoves checks that the address has moved so often since then, and was never on
// two machines for longer than a kernel's clock is coarse.
func (env *testEnv) checkAddressMoves(since time.Time, want int) {
	env.Helper()
	if n := env.owners.Moves(since); n != want {
		env.Errorf("the address has moved %d times, want %d", n, want)
	}
	if overlap := env.owners.Two(since); overlap > time.Second {
		env.Errorf("two machines owned the address for %v", overlap)
	}
}
