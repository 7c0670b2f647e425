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
	"holdfast/internal/redistest"
	"holdfast/internal/respclient"
	"holdfast/internal/rig"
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
	r := &restartEnv{t: t, master: c.Nodes[0], replica: c.Nodes[1]}
	noError(t, rig.FreeAddrs(nil, &r.shared, &r.dedicated, &r.tunnel))
	r.do("SET", "kept", "1")
	r.Holdfast = rig.New(t, rig.Options{Config: fmt.Sprintf(`
sentinel: {addresses: [%q]}
failover: {lineage: %s}
hold: {max_wait: 500ms}
listeners:
  - {address: %q, master: mymaster}
  - {address: %q, master: mymaster, mode: dedicated}
  - {address: %q, master: mymaster, mode: tunnel}
`, c.SentinelAddrs()[0], lineage, r.shared, r.dedicated, r.tunnel)})
	noError(t, r.AwaitReady(t.Context()))
	return r
}

// do sends a command directly to the master.
func (r *restartEnv) do(args ...any) any {
	r.t.Helper()
	reply, err := r.master.Do(r.t.Context(), args...)
	noError(r.t, err)
	return reply
}

// writeAndReplicate changes a value without changing the number of keys, and waits until the
// replica has it.
func (r *restartEnv) writeAndReplicate() {
	r.t.Helper()
	want := fmt.Sprint(r.do("INCR", "kept"))
	noError(r.t, r.Await(r.t.Context(), func() error {
		if got, err := r.replica.Do(r.t.Context(), "GET", "kept"); err != nil || got != want {
			return fmt.Errorf("the replica has %v (%v)", got, err)
		}
		return nil
	}))
}

// crash kills the master and starts it again.
func (r *restartEnv) crash(data redistest.Data) {
	r.t.Helper()
	r.master.Kill()
	noError(r.t, r.master.Restart(r.t.Context(), data))
}

// incrViaListeners sends INCR through all listeners concurrently and returns how many of the
// commands were executed.
func (r *restartEnv) incrViaListeners() (executed int) {
	r.t.Helper()
	var conns []*respclient.Conn
	for _, addr := range []string{r.shared, r.dedicated, r.tunnel} {
		c, err := respclient.Dial(addr, rig.Timeout)
		noError(r.t, err)
		defer c.Close()
		noError(r.t, c.Send("INCR", "new"))
		conns = append(conns, c)
	}
	for _, c := range conns {
		var timeout net.Error
		if _, err := c.Next(); errors.As(err, &timeout) && timeout.Timeout() {
			r.t.Fatal(err)
		}
	}
	return int(r.do("INCRBY", "new", 0).(int64))
}

func (r *restartEnv) wantRefused() {
	r.t.Helper()
	if n := r.incrViaListeners(); n > 0 {
		r.t.Fatalf("the master has executed %d commands", n)
	}
	r.awaitStatus(false, "data-lost", "lineage-broken")
}

func (r *restartEnv) wantServed() {
	r.t.Helper()
	noError(r.t, r.Await(r.t.Context(), func() error {
		r.do("DEL", "new")
		if n := r.incrViaListeners(); n < 3 {
			return fmt.Errorf("the master has executed %d of 3 commands", n)
		}
		return nil
	}))
}

// awaitStatus waits until holdfast has noticed a restart, and checks the outcome.
func (r *restartEnv) awaitStatus(ready bool, troubles ...doctor.ID) (s health.Status) {
	r.t.Helper()
	noError(r.t, r.Await(r.t.Context(), func() error {
		s = health.Status{}
		if err := r.Status(r.t.Context(), &s); err != nil {
			return err
		}
		if s.Masters[0].Restarts == 0 || s.Ready != ready {
			return fmt.Errorf("%d restarts, ready: %v", s.Masters[0].Restarts, s.Ready)
		}
		return nil
	}))
	for _, id := range []doctor.ID{"data-lost", "lineage-broken"} {
		if has := slices.ContainsFunc(s.Troubles, func(t doctor.Trouble) bool { return t.ID == id }); has != slices.Contains(troubles, id) {
			r.t.Fatalf("%s reported = %v, want the opposite; troubles: %v", id, has, s.Troubles)
		}
	}
	return s
}

// reload sets failover.lineage and reloads.
func (r *restartEnv) reload(lineage string) {
	r.t.Helper()
	text, err := os.ReadFile(r.File)
	noError(r.t, err)
	change := strings.NewReplacer("lineage: warn", "lineage: "+lineage, "lineage: require", "lineage: "+lineage)
	noError(r.t, os.WriteFile(r.File, []byte(change.Replace(string(text))), 0o600))
	_, err = r.Command(r.t.Context(), "reload")
	noError(r.t, err)
}

// The snapshot, the lost write and the crash all fall between two probes.
func TestMasterWithOlderDataIsRefused(t *testing.T) {
	for name, copied := range map[string]bool{"replica has the write": false, "replica has copied the snapshot": true} {
		t.Run(name, func(t *testing.T) {
			r := newRestartEnv(t, "require")
			if !copied {
				r.do("CONFIG", "SET", "repl-diskless-sync", "yes", "repl-diskless-sync-delay", "600")
				r.do("CONFIG", "REWRITE")
			}
			noError(t, r.Freeze())
			r.do("SAVE")
			r.writeAndReplicate()
			r.crash(redistest.Keep)
			if copied {
				r.writeAndReplicate()
				r.writeAndReplicate() // the first may match the lost value
			}
			noError(t, r.Thaw())
			r.wantRefused()
		})
	}
}

// With no upstream connection to lose, holdfast would otherwise notice the restart only at its next
// probe.
func TestNoCommandReachesARestartedMasterBeforeItsProbe(t *testing.T) {
	r := newRestartEnv(t, "require")
	r.crash(redistest.Empty)
	r.wantRefused()
}

func TestRestartWithoutLossIsServed(t *testing.T) {
	t.Run("shutdown", func(t *testing.T) {
		r := newRestartEnv(t, "require")
		r.writeAndReplicate()
		noError(t, r.master.Restart(t.Context(), redistest.Keep))
		r.awaitStatus(true)
		r.wantServed()
	})
	t.Run("appendonly", func(t *testing.T) {
		r := newRestartEnv(t, "require", "--appendonly", "yes")
		r.writeAndReplicate()
		r.crash(redistest.Keep)
		r.awaitStatus(true)
		r.wantServed()
	})
}

func TestLineageSurvivesReloads(t *testing.T) {
	r := newRestartEnv(t, "require")
	r.crash(redistest.Empty)
	r.awaitStatus(false, "data-lost", "lineage-broken")
	start := time.Now()
	r.reload("require")
	if took := time.Since(start); took >= 10*time.Second {
		t.Errorf("the successor has waited %v for a refused master", took)
	}
	r.wantRefused()

	// Once warn has accepted the master, require accepts it too.
	for _, lineage := range []string{"warn", "require"} {
		r.reload(lineage)
		r.wantServed()
		if s := r.awaitStatus(true, "data-lost", "lineage-broken"); s.Masters[0].Losses != 1 {
			t.Errorf("%s: Losses = %d, want 1", lineage, s.Masters[0].Losses)
		}
	}
}

func TestMasterThatIsDownDuringAReloadIsChecked(t *testing.T) {
	r := newRestartEnv(t, "require")
	r.master.Kill()
	noError(t, r.AwaitLog(t.Context(), "master doubt"))
	reloaded := make(chan error, 1)
	go func() { _, err := r.Command(t.Context(), "reload"); reloaded <- err }()
	noError(t, r.Await(t.Context(), func() error {
		if strings.Count(r.Log(), "master verifying") < 2 {
			return errors.New("the successor has not started verifying the master")
		}
		return nil
	}))
	noError(t, r.master.Restart(t.Context(), redistest.Empty))
	noError(t, <-reloaded)
	r.wantRefused()
}
