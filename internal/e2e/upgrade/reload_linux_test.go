package upgrade_test

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"holdfast/health"
	"holdfast/internal/e2e/upgrade"
	"holdfast/internal/testkit/pki"
	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/respclient"
	"holdfast/internal/testkit/rig"
	"holdfast/internal/testkit/suite"
)

func forEachRelease(t *testing.T, test func(t *testing.T, tree, release binary)) {
	suite.FullOnly(t, "builds earlier releases")
	if testing.Short() {
		t.Skip("builds earlier releases")
	}
	for _, commit := range upgrade.Releases {
		t.Run(commit, func(t *testing.T) { test(t, binary{path: rig.Binary(t)}, buildRelease(t, commit)) })
	}
}

func TestReloadToReleaseAndBack(t *testing.T) { forEachRelease(t, reloadToReleaseAndBack) }

func reloadToReleaseAndBack(t *testing.T, tree, release binary) {
	d := deploy(t, tree, redistest.Options{Sentinels: 1, DownAfter: 10 * time.Minute})
	scenarios := append(d.statefulScenarios(), d.upstreamBoundScenarios()...)
	stop := d.startLoad()

	// Consecutive reloads check that each build hands over the state that it inherited.
	for _, round := range [][]binary{{release}, {tree}, {release, tree, release}, {tree, release, tree}} {
		var checks []func()
		for _, setUp := range scenarios {
			checks = append(checks, setUp())
		}
		for _, bin := range round {
			if takenOver := d.reload(bin).Masters[0].Traffic.TakenOver; takenOver == 0 {
				t.Fatal("no command in flight was taken over")
			}
		}
		for _, check := range checks {
			check()
		}
	}
	stop()
	d.stop()
}

func TestReloadDuringFailover(t *testing.T) { forEachRelease(t, reloadDuringFailover) }

func reloadDuringFailover(t *testing.T, tree, release binary) {
	for name, binaries := range map[string][2]binary{"downgrade": {tree, release}, "upgrade": {release, tree}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel() // the successor may wait 10 s for a master

			// With priority 0 the replica is not promoted, so the failover lasts as long as needed.
			d := deploy(t, binaries[0], redistest.Options{Replicas: 1, Sentinels: 1, Args: []string{"--replica-priority", "0"}})
			var checks, sends []func()
			for _, setUp := range d.statefulScenarios() {
				checks = append(checks, setUp())
			}
			checks = append(checks, d.startInterruptedPipeline(d.dial("interrupted", d.dedicatedAddr), binaries[0]))
			for _, held := range d.heldClients() {
				checks, sends = append(checks, held.check), append(sends, held.send)
			}

			d.master.Kill()
			d.awaitStatus(func(s health.Status) error {
				if s.Ready || s.Proxy.Upstreams > 0 {
					return errors.New("the master is still served")
				}
				return nil
			})
			for _, send := range sends {
				send()
			}
			d.awaitStatus(func(s health.Status) error {
				// Two more clients were blocked when the master was killed.
				if n := s.Masters[0].Traffic.Waiting; n < len(sends)+2 {
					return fmt.Errorf("only %d clients are held", n)
				}
				return nil
			})

			s := d.reload(binaries[1])
			if takenOver := s.Masters[0].Traffic.TakenOver; s.Ready || takenOver == 0 {
				t.Fatalf("%d held commands were taken over, ready: %v; want some, and not ready", takenOver, s.Ready)
			}

			d.master = d.cluster.Nodes[1]
			d.do("CONFIG", "SET", "replica-priority", "100")
			must(t, d.holdfast.Await(t.Context(), func() error {
				// The Sentinel may fail over by itself, and then has no replica for a second failover.
				role, err := d.master.Do(t.Context(), "ROLE")
				if err != nil || role.([]any)[0] == "master" { // the promotion closes all connections
					return err
				}
				_, err = d.cluster.Sentinels[0].Do(t.Context(), "SENTINEL", "FAILOVER", d.cluster.MasterName())
				return err
			}))
			must(t, d.holdfast.AwaitReady(t.Context()))
			for _, check := range checks {
				check()
			}
			if binaries[0].release == "6eed6d8" { // 8f31a87 does not tell which master it has served
				must(t, d.holdfast.Await(t.Context(), func() error {
					if _, history, err := d.holdfast.Get(t.Context(), "/history"); err != nil || strings.Count(history, `"lost"`) != 1 || !strings.Contains(history, "reloaded at that time") {
						return fmt.Errorf("want one verdict of unknown in %s (%v)", history, err)
					}
					return nil
				}))
			}
			d.stop()
		})
	}
}

// binary is a build of holdfast.
type binary struct {
	path    string
	release string // its commit, or "" for this tree
}

func buildRelease(t *testing.T, commit string) binary {
	redistest.RequirePrograms(t, "git", "tar", "flock")
	if exec.Command("git", "cat-file", "-e", commit+"^{commit}").Run() != nil {
		redistest.SkipOrFail(t, "commit "+commit+" is not in the git history; run git fetch --unshallow")
	}
	dir := t.TempDir()
	run := func(workDir string, args ...string) {
		cmd := exec.Command(args[0], args[1:]...)
		cmd.Dir, cmd.Env = workDir, append(os.Environ(), "CGO_ENABLED=0", "GOWORK=off")
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%q: %v\n%s", args, err, out)
		}
	}
	archive, path := filepath.Join(dir, "release.tar"), filepath.Join(dir, "release")
	run("../../..", "git", "archive", "-o", archive, commit)
	run(dir, "tar", "-xf", archive)
	// The lock lets a test in another process wait for the build cache.
	run(".", "flock", "upgrade.go", "go", "build", "-C", dir, "-trimpath", "-buildvcs=false", "-ldflags=-X main.version="+commit, "-o", path, "./cmd/holdfast")
	return binary{path: path, release: commit}
}

// deployment is Redis, Sentinel and a holdfast whose binary can be replaced.
type deployment struct {
	t           *testing.T
	cluster     *redistest.Cluster
	master      *redistest.Node
	holdfast    *rig.Holdfast
	symlink     string // the path that holdfast is started from
	ca          *pki.Authority
	clientCount int

	sharedAddr, dedicatedAddr, tlsAddr string // addresses of the listeners
}

func deploy(t *testing.T, first binary, o redistest.Options) *deployment {
	o.Args = append(o.Args, "--user", "alice", "on", ">secret", "~*", "&*", "+@all")
	dir := t.TempDir()
	d := &deployment{t: t, cluster: redistest.New(t, o), symlink: filepath.Join(dir, "holdfast")}
	d.master = d.cluster.Nodes[0]
	var err error
	d.ca, err = pki.New(dir, "ca")
	must(t, err)
	must(t, d.ca.Issue("server"))
	must(t, rig.FreeAddrs(nil, &d.sharedAddr, &d.dedicatedAddr, &d.tlsAddr))
	must(t, os.Symlink(first.path, d.symlink))
	d.holdfast = rig.New(t, rig.Options{Binary: d.symlink, Config: fmt.Sprintf(`
sentinel: {addresses: [%[1]q]}
hold: {max_wait: 10m}
listeners:
  - {address: %[3]q, master: %[2]s}
  - {address: %[4]q, master: %[2]s, mode: dedicated}
  - {address: %[5]q, master: %[2]s, tls: {cert_file: %[6]q, key_file: %[7]q}}
`, d.cluster.SentinelAddrs()[0], d.cluster.MasterName(), d.sharedAddr, d.dedicatedAddr, d.tlsAddr, d.ca.File("server.pem"), d.ca.File("server.key"))})
	must(t, d.holdfast.AwaitReady(t.Context()))
	d.checkRunning(d.status(), first)
	return d
}

// reload switches holdfast to another binary, and returns the successor's status once it has all
// clients.
func (d *deployment) reload(to binary) health.Status {
	d.t.Helper()
	before := d.status()
	must(d.t, os.Remove(d.symlink))
	must(d.t, os.Symlink(to.path, d.symlink))
	_, err := d.holdfast.RunCommand(d.t.Context(), "reload")
	must(d.t, err)
	s := d.awaitStatus(func(s health.Status) error {
		if s.PID == before.PID || s.Proxy.Clients != d.clientCount {
			return fmt.Errorf("process %d has %d of the %d clients of process %d", s.PID, s.Proxy.Clients, d.clientCount, before.PID)
		}
		return nil
	})
	if s.Version == before.Version {
		d.t.Fatalf("the version is still %s", s.Version)
	}
	d.checkRunning(s, to)
	return s
}

func (d *deployment) checkRunning(s health.Status, want binary) {
	d.t.Helper()
	running, err := os.Stat(fmt.Sprintf("/proc/%d/exe", s.PID))
	must(d.t, err)
	installed, err := os.Stat(want.path)
	must(d.t, err)
	if !os.SameFile(running, installed) || want.release != "" && s.Version != want.release {
		d.t.Fatalf("process %d of version %s is not %s", s.PID, s.Version, want.path)
	}
}

// stop stops holdfast and checks that the first process also stops its successors, which may run
// the other build.
func (d *deployment) stop() {
	d.t.Helper()
	must(d.t, d.holdfast.Stop())
	if pids := d.holdfast.Successors(); len(pids) > 0 {
		d.t.Errorf("processes %v are still running", pids)
	}
}

func (d *deployment) status() health.Status {
	d.t.Helper()
	return d.awaitStatus(func(health.Status) error { return nil })
}

func (d *deployment) awaitStatus(check func(health.Status) error) (s health.Status) {
	d.t.Helper()
	must(d.t, d.holdfast.Await(d.t.Context(), func() error {
		s = health.Status{}
		if err := d.holdfast.Status(d.t.Context(), &s); err != nil {
			return err
		}
		return check(s)
	}))
	return s
}

// do sends a command directly to the master.
func (d *deployment) do(args ...any) any {
	d.t.Helper()
	reply, err := d.master.Do(d.t.Context(), args...)
	must(d.t, err)
	return reply
}

func (d *deployment) dial(name, addr string) client {
	d.t.Helper()
	conn, err := net.DialTimeout("tcp", addr, rig.Timeout)
	must(d.t, err)
	if addr == d.tlsAddr {
		conn = tls.Client(conn, &tls.Config{RootCAs: d.ca.Pool(), ServerName: "localhost"})
	}
	d.t.Cleanup(func() { conn.Close() })
	d.clientCount++
	c := client{Conn: respclient.New(conn, rig.Timeout), t: d.t, name: name}
	c.call("PING", "+PONG")
	return c
}

// startLoad keeps pipelines in flight on each listener until stop is called. Each INCR must be
// executed and answered exactly once.
func (d *deployment) startLoad() (stop func()) {
	var done atomic.Bool
	var wg sync.WaitGroup
	for i, addr := range []string{d.sharedAddr, d.sharedAddr, d.dedicatedAddr, d.tlsAddr} {
		c := d.dial(fmt.Sprint("load-", i), addr)
		wg.Go(func() {
			const depth = 50
			for n := int64(0); !done.Load(); time.Sleep(2 * time.Millisecond) {
				for range depth {
					c.Queue("INCR", c.name)
				}
				if err := c.Flush(); err != nil {
					d.t.Errorf("%s: %v", c.name, err)
					return
				}
				for range depth {
					n++
					if r, err := c.Next(); err != nil || r.Int() != n {
						d.t.Errorf("%s: INCR = %v (%v), want %d", c.name, r, err, n)
						return
					}
				}
			}
		})
	}
	stop = func() { done.Store(true); wg.Wait() }
	d.t.Cleanup(stop)
	return stop
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
