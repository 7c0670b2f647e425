package main

import (
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast/doctor"
	"holdfast/health"
	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/respclient"
	"holdfast/internal/testkit/rig"
)

// restartEnv is a holdfast in front of a master whose restarts Sentinel does not notice.
type restartEnv struct {
	*rig.Holdfast
	t                         *testing.T
	master, replica           *redistest.Node
	shared, dedicated, tunnel string
}

func newRestartEnv(t *testing.T, lineage string, args ...string) *restartEnv {
	c := redistest.New(t, redistest.Options{Replicas: 1, Sentinels: 1, DownAfter: 10 * time.Minute, Args: args})
	env := &restartEnv{t: t, master: c.Nodes[0], replica: c.Nodes[1]}
	noError(t, rig.FreeAddrs(nil, &env.shared, &env.dedicated, &env.tunnel))
	env.do("SET", "kept", "1")
	env.Holdfast = rig.New(t, rig.Options{Config: fmt.Sprintf(`
sentinel: {addresses: [%q]}
failover: {lineage: %s}
hold: {max_wait: 500ms}
listeners:
  - {address: %q, master: mymaster}
  - {address: %q, master: mymaster, mode: dedicated}
  - {address: %q, master: mymaster, mode: tunnel}
`, c.SentinelAddrs()[0], lineage, env.shared, env.dedicated, env.tunnel)})
	noError(t, env.AwaitReady(t.Context()))
	return env
}

// do sends a command directly to the master.
func (env *restartEnv) do(args ...any) any {
	env.t.Helper()
	reply, err := env.master.Do(env.t.Context(), args...)
	noError(env.t, err)
	return reply
}

// writeAndReplicate changes a value without changing the number of keys, and waits until the
// replica has it.
func (env *restartEnv) writeAndReplicate() {
	env.t.Helper()
	want := fmt.Sprint(env.do("INCR", "kept"))
	noError(env.t, env.Await(env.t.Context(), func() error {
		if got, err := env.replica.Do(env.t.Context(), "GET", "kept"); err != nil || got != want {
			return fmt.Errorf("the replica has %v (%v)", got, err)
		}
		return nil
	}))
}

// crash kills the master and starts it again.
func (env *restartEnv) crash(data redistest.RestartMode) {
	env.t.Helper()
	env.master.Kill()
	noError(env.t, env.master.Restart(env.t.Context(), data))
}

// incrViaListeners sends INCR through all listeners concurrently and returns how many of the
// commands were executed.
func (env *restartEnv) incrViaListeners() (executed int) {
	env.t.Helper()
	var conns []*respclient.Conn
	for _, addr := range []string{env.shared, env.dedicated, env.tunnel} {
		c, err := respclient.Dial(addr, rig.Timeout)
		noError(env.t, err)
		defer c.Close()
		noError(env.t, c.Send("INCR", "new"))
		conns = append(conns, c)
	}
	for _, c := range conns {
		var timeout net.Error
		if _, err := c.Next(); errors.As(err, &timeout) && timeout.Timeout() {
			env.t.Fatal(err)
		}
	}
	return int(env.do("INCRBY", "new", 0).(int64))
}

func (env *restartEnv) wantRefused() {
	env.t.Helper()
	if n := env.incrViaListeners(); n > 0 {
		env.t.Fatalf("the master has executed %d commands", n)
	}
	env.awaitStatus(false, "data-lost", "lineage-broken")
}

func (env *restartEnv) wantServed() {
	env.t.Helper()
	noError(env.t, env.Await(env.t.Context(), func() error {
		env.do("DEL", "new")
		if n := env.incrViaListeners(); n < 3 {
			return fmt.Errorf("the master has executed %d of 3 commands", n)
		}
		return nil
	}))
}

// awaitStatus waits until holdfast has noticed a restart and its readiness equals ready. Of
// data-lost and lineage-broken, exactly the given troubles must be reported.
func (env *restartEnv) awaitStatus(ready bool, troubles ...doctor.ID) (s health.Status) {
	env.t.Helper()
	noError(env.t, env.Await(env.t.Context(), func() error {
		s = health.Status{}
		if err := env.Status(env.t.Context(), &s); err != nil {
			return err
		}
		if s.Masters[0].Restarts == 0 || s.Ready != ready {
			return fmt.Errorf("%d restarts, ready: %v", s.Masters[0].Restarts, s.Ready)
		}
		return nil
	}))
	for _, id := range []doctor.ID{"data-lost", "lineage-broken"} {
		if has := slices.ContainsFunc(s.Troubles, func(t doctor.Trouble) bool { return t.ID == id }); has != slices.Contains(troubles, id) {
			env.t.Fatalf("%s reported = %v, want the opposite; troubles: %v", id, has, s.Troubles)
		}
	}
	return s
}

// reload sets failover.lineage and reloads.
func (env *restartEnv) reload(lineage string) {
	env.t.Helper()
	text, err := os.ReadFile(env.ConfigFile)
	noError(env.t, err)
	change := strings.NewReplacer("lineage: warn", "lineage: "+lineage, "lineage: require", "lineage: "+lineage)
	noError(env.t, os.WriteFile(env.ConfigFile, []byte(change.Replace(string(text))), 0o600))
	_, err = env.RunCommand(env.t.Context(), "reload")
	noError(env.t, err)
}

// The snapshot, the lost write and the crash all fall between two probes.
func TestMasterWithOlderDataIsRefused(t *testing.T) {
	for name, copied := range map[string]bool{"replica has the write": false, "replica has copied the snapshot": true} {
		t.Run(name, func(t *testing.T) {
			env := newRestartEnv(t, "require")
			if !copied {
				env.do("CONFIG", "SET", "repl-diskless-sync", "yes", "repl-diskless-sync-delay", "600")
				env.do("CONFIG", "REWRITE")
			}
			noError(t, env.Freeze())
			env.do("SAVE")
			env.writeAndReplicate()
			env.crash(redistest.KeepData)
			if copied {
				env.writeAndReplicate()
				env.writeAndReplicate() // the first may match the lost value
			}
			noError(t, env.Thaw())
			env.wantRefused()
		})
	}
}

// With no upstream connection to lose, holdfast would otherwise notice the restart only at its next
// probe.
func TestNoCommandReachesARestartedMasterBeforeItsProbe(t *testing.T) {
	env := newRestartEnv(t, "require")
	env.crash(redistest.WipeData)
	env.wantRefused()
}

func TestRestartWithoutLossIsServed(t *testing.T) {
	t.Run("shutdown", func(t *testing.T) {
		env := newRestartEnv(t, "require")
		env.writeAndReplicate()
		noError(t, env.master.Restart(t.Context(), redistest.KeepData))
		env.awaitStatus(true)
		env.wantServed()
	})
	t.Run("appendonly", func(t *testing.T) {
		env := newRestartEnv(t, "require", "--appendonly", "yes")
		env.writeAndReplicate()
		env.crash(redistest.KeepData)
		env.awaitStatus(true)
		env.wantServed()
	})
}

func TestLineageSurvivesReloads(t *testing.T) {
	env := newRestartEnv(t, "require")
	env.crash(redistest.WipeData)
	env.awaitStatus(false, "data-lost", "lineage-broken")
	start := time.Now()
	env.reload("require")
	if took := time.Since(start); took >= 10*time.Second {
		t.Errorf("the reload took %v: the successor waited for a master that is refused", took)
	}
	env.wantRefused()

	// After a process with lineage: warn has accepted the master, a successor with lineage: require
	// accepts it too.
	for _, lineage := range []string{"warn", "require"} {
		env.reload(lineage)
		env.wantServed()
		if s := env.awaitStatus(true, "data-lost", "lineage-broken"); s.Masters[0].Losses != 1 {
			t.Errorf("%s: Losses = %d, want 1", lineage, s.Masters[0].Losses)
		}
	}
}

func TestMasterThatIsDownDuringAReloadIsChecked(t *testing.T) {
	env := newRestartEnv(t, "require")
	env.master.Kill()
	noError(t, env.AwaitLog(t.Context(), "master is down or cannot be trusted"))
	reloaded := make(chan error, 1)
	go func() { _, err := env.RunCommand(t.Context(), "reload"); reloaded <- err }()
	noError(t, env.Await(t.Context(), func() error {
		if strings.Count(env.Log(), "verifying the master's role") < 2 {
			return errors.New("the successor has not started verifying the master")
		}
		return nil
	}))
	noError(t, env.master.Restart(t.Context(), redistest.WipeData))
	noError(t, <-reloaded)
	env.wantRefused()
}

func TestEveryRestartGetsAVerdict(t *testing.T) {
	for name, c := range map[string]struct {
		args []string
		data redistest.RestartMode
		want string
	}{
		"empty":       {nil, redistest.WipeData, "unknown whether writes were lost: the master restarted empty, and had "},
		"append-only": {[]string{"--appendonly", "yes"}, redistest.KeepData, "unknown whether writes were lost: the master restarted without its replication id"},
	} {
		t.Run(name, func(t *testing.T) {
			env := newRestartEnv(t, "warn", c.args...)
			env.crash(c.data)
			noError(t, env.Await(t.Context(), func() error {
				status, _ := env.RunCommand(t.Context(), "status")
				history, _ := env.RunCommand(t.Context(), "history")
				if !strings.Contains(status, "the restart of "+env.master.Addr) || !strings.Contains(status, c.want) || !strings.Contains(history, c.want) {
					return fmt.Errorf("want %q in both:\n%s\n%s", c.want, status, history)
				}
				return nil
			}))
		})
	}
}
