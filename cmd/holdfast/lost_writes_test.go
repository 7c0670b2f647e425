package main

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"holdfast/doctor"
	"holdfast/health"
	"holdfast/internal/loss"
	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/respclient"
	"holdfast/internal/testkit/rig"
	"holdfast/internal/testkit/suite"
)

var verdictRuns = flag.Int("verdict-runs", 1, "crashes and switchovers for each test of the verdicts on lost writes")

// verdictEnv is a cluster with a password and lagging replicas, and two holdfasts.
type verdictEnv struct {
	*redistest.Cluster
	t         *testing.T
	holdfasts [2]*rig.Holdfast
	addrs     [2]string
}

func newVerdictEnv(t *testing.T, lag, downAfter time.Duration, listenerKeys string) *verdictEnv {
	env := &verdictEnv{t: t, Cluster: redistest.New(t, redistest.Options{Replicas: 2, Sentinels: 3, Password: "secret", DownAfter: downAfter,
		Lags: slices.Repeat([]time.Duration{lag}, 3)})}
	for i := range env.holdfasts {
		noError(t, rig.FreeAddrs(nil, &env.addrs[i]))
		env.holdfasts[i] = rig.New(t, rig.Options{Config: fmt.Sprintf(`
sentinel: {addresses: ["%s"], address_map: %s}
redis: {password: secret}
listeners: [{address: %q, master: mymaster, trust: true, %s}]
`, strings.Join(env.SentinelAddrs(), `", "`), env.AddressMap(), env.addrs[i], listenerKeys)})
		noError(t, env.holdfasts[i].AwaitReady(t.Context()))
		noError(t, env.holdfasts[i].Await(t.Context(), func() error {
			if n := strings.Count(env.holdfasts[i].Log(), "Sentinel connected"); n < 3 {
				return fmt.Errorf("%d Sentinels are connected", n)
			}
			return nil
		}))
	}
	return env
}

// ackedWrite is an element that a client has added to the set "written".
type ackedWrite struct {
	member           string
	sentAt, answered time.Time
}

// startWriters writes through one holdfast, with single commands, pipelines, transactions and scripts.
func (env *verdictEnv) startWriters(i int) (stop func() []ackedWrite) {
	add := func(member string) []string { return []string{"SADD", "written", member} }
	styles := []func(a, b string) [][]string{
		func(a, b string) [][]string { return [][]string{add(a), {"SCARD", "written"}, add(b)} },
		func(a, b string) [][]string { return [][]string{{"MULTI"}, add(a), {"GET", "x"}, add(b), {"EXEC"}} },
		func(a, b string) [][]string {
			return [][]string{{"WATCH", "x"}, {"MULTI"}, add(a), add(b), {"EXEC"}}
		},
		func(a, b string) [][]string {
			return [][]string{{"EVAL", "return redis.call('SADD', KEYS[1], ARGV[1])", "1", "written", a}, add(b)}
		},
	}
	acked, done := make([][]ackedWrite, len(styles)), make(chan struct{})
	var running sync.WaitGroup
	for w, style := range styles {
		running.Go(func() {
			var c *respclient.Conn
			for n := 0; ; n++ {
				select {
				case <-done:
					if c != nil {
						c.Close()
					}
					return
				case <-time.After(10 * time.Millisecond):
				}
				var err error
				if c == nil {
					if c, err = respclient.Dial(env.addrs[i], rig.Timeout); err != nil {
						env.t.Error(err)
						return
					}
				}
				cmds := style(fmt.Sprint(i, w, n, "a"), fmt.Sprint(i, w, n, "b"))
				if err = sendWrites(c, cmds, &acked[w]); err != nil {
					c.Close() // after an error, its transaction may still be open
					c = nil
				}
			}
		})
	}
	stop = sync.OnceValue(func() []ackedWrite {
		close(done)
		running.Wait()
		return slices.Concat(acked...)
	})
	env.t.Cleanup(func() { stop() })
	return stop
}

// sendWrites sends a pipeline, and adds the members whose writes are acknowledged.
func sendWrites(c *respclient.Conn, cmds [][]string, acked *[]ackedWrite) error {
	for _, cmd := range cmds {
		c.Queue(cmd...)
	}
	sentAt := time.Now()
	if err := c.Flush(); err != nil {
		return err
	}
	var members []string
	for _, cmd := range cmds {
		reply, err := c.Frame()
		if err != nil || reply[0] == '-' {
			return fmt.Errorf("%q, %v", reply, err)
		}
		if cmd[0] == "SADD" || cmd[0] == "EVAL" {
			members = append(members, cmd[len(cmd)-1])
		}
		if reply[0] == ':' || cmd[0] == "EXEC" && reply != "*-1\r\n" {
			for _, member := range members {
				*acked = append(*acked, ackedWrite{member, sentAt, time.Now()})
			}
			members = nil
		}
	}
	return nil
}

// awaitVerdict returns the status once a failover to another node has its verdict.
func (env *verdictEnv) awaitVerdict(i int) (v loss.Verdict, st health.Status) {
	env.t.Helper()
	noError(env.t, env.holdfasts[i].Await(env.t.Context(), func() error {
		st = health.Status{}
		if err := env.holdfasts[i].Status(env.t.Context(), &st); err != nil {
			return err
		}
		for _, f := range st.Masters[0].Failovers {
			if f.Moved() && f.Verdict != nil {
				v = *f.Verdict
				return nil
			}
		}
		return fmt.Errorf("no verdict in %+v", st.Masters[0].Failovers)
	}))
	return v, st
}

// lostWrites returns the writes that the node at addr lacks.
func (env *verdictEnv) lostWrites(addr string, acked []ackedWrite) []ackedWrite {
	env.t.Helper()
	var members any
	noError(env.t, rig.Poll(env.t.Context(), 10*time.Millisecond, func() (err error) { // the Sentinels close its connections
		members, err = env.NodeAt(addr).Do(env.t.Context(), "SMEMBERS", "written")
		return err
	}))
	has := map[any]bool{}
	for _, member := range members.([]any) {
		has[member] = true
	}
	if len(acked) == 0 {
		env.t.Fatal("no write was acknowledged")
	}
	return slices.DeleteFunc(acked, func(w ackedWrite) bool { return has[w.member] })
}

// crash lets clients write for a while, and kills the master together with its replication stream in flight.
func (env *verdictEnv) crash(after time.Duration) (stops [2]func() []ackedWrite) {
	stops = [2]func() []ackedWrite{env.startWriters(0), env.startWriters(1)}
	time.Sleep(after)
	env.Nodes[0].CutReplication()
	env.Nodes[0].Kill()
	return stops
}

func hasTrouble(st health.Status, id doctor.ID) bool {
	return slices.ContainsFunc(st.Troubles, func(t doctor.Trouble) bool { return t.ID == id })
}

func TestVerdictBoundsWritesLostInCrash(t *testing.T) {
	suite.Slow(t)
	for run := range *verdictRuns {
		random := rand.New(rand.NewPCG(uint64(run), 0))
		lag := time.Duration(100+random.IntN(700)) * time.Millisecond
		t.Run(fmt.Sprint("lag=", lag), func(t *testing.T) {
			env := newVerdictEnv(t, lag, time.Second, "mode: "+[]string{"shared", "dedicated"}[run%2])
			for i, stop := range env.crash(time.Duration(3000+random.IntN(1000)) * time.Millisecond) {
				v, st := env.awaitVerdict(i)
				acked := stop()
				first := acked[0].answered
				lost := env.lostWrites(v.To, acked)
				t.Logf("%d writes are lost; verdict: at most %d in %v, which is the lag plus %v", len(lost), v.AtMost, v.Until.Sub(v.Since), v.Until.Sub(v.Since)-lag)
				if len(lost) == 0 || v.Lost != loss.AtMost || v.AtMost < uint64(len(lost)) || !v.Since.After(first) {
					t.Fatalf("%d writes are lost, the first was acknowledged at %v, and the verdict is %+v", len(lost), first, v)
				}
				for _, w := range lost {
					if w.answered.Before(v.Since) || w.sentAt.After(v.Until) {
						t.Fatalf("%+v is lost, but the verdict is %+v", w, v)
					}
				}
				if !hasTrouble(st, "writes-maybe-lost") {
					t.Errorf("troubles %v, want writes-maybe-lost", st.Troubles)
				}
				wantVerdictShown(t, env.holdfasts[i], v)
			}
			v, before := env.awaitVerdict(0)
			noError(t, env.holdfasts[0].Signal(syscall.SIGHUP))
			noError(t, env.holdfasts[0].AwaitLog(t.Context(), "took over from the old process"))
			if _, after := env.awaitVerdict(0); after.PID == before.PID || !hasTrouble(after, "writes-maybe-lost") {
				t.Errorf("after a reload: pid %d, troubles %v", after.PID, after.Troubles)
			}
			wantVerdictShown(t, env.holdfasts[0], v)
		})
	}
}

func wantVerdictShown(t *testing.T, h *rig.Holdfast, v loss.Verdict) {
	t.Helper()
	status, _ := h.RunCommand(t.Context(), "status")
	history, _ := h.RunCommand(t.Context(), "history")
	_, page, err := h.Get(t.Context(), "/")
	noError(t, err)
	want := fmt.Sprintf("at most %d writes lost, between ", v.AtMost)
	for name, text := range map[string]string{"log": h.Log(), "status": status, "history": history, "page": page} {
		if !strings.Contains(text, want) {
			t.Errorf("the %s lacks %q:\n%s", name, want, text)
		}
	}
	_, metrics, err := h.Get(t.Context(), "/metrics")
	noError(t, err)
	for _, line := range []string{`holdfast_loss_verdicts_total{lost="at_most",master="mymaster"} 1`, fmt.Sprint(`holdfast_possibly_lost_writes_total{master="mymaster"} `, v.AtMost)} {
		if !strings.Contains(metrics, line+"\n") {
			t.Errorf("the metrics lack %s", line)
		}
	}
}

func (env *verdictEnv) wantNoneLost(stops [2]func() []ackedWrite) {
	env.t.Helper()
	for i, stop := range stops {
		v, st := env.awaitVerdict(i)
		if lost := env.lostWrites(v.To, stop()); len(lost) > 0 || v.Lost != loss.None || hasTrouble(st, "writes-maybe-lost") {
			env.t.Errorf("holdfast %d: %d writes are lost; verdict: %v; troubles: %v", i, len(lost), v, st.Troubles)
		}
	}
}

func TestVerdictIsNoneLostAfterCrashWithAcknowledge(t *testing.T) {
	suite.Slow(t)
	for run := range *verdictRuns {
		t.Run(fmt.Sprint(run), func(t *testing.T) {
			env := newVerdictEnv(t, 20*time.Millisecond, time.Second, "acknowledge: all")
			env.wantNoneLost(env.crash(1500 * time.Millisecond))
		})
	}
}

func TestVerdictIsNoneLostAfterSwitchover(t *testing.T) {
	suite.Slow(t)
	for run := range *verdictRuns {
		lag := []time.Duration{200 * time.Millisecond, 0, 20 * time.Millisecond}[run%3]
		t.Run(fmt.Sprint("lag=", lag), func(t *testing.T) {
			env := newVerdictEnv(t, lag, time.Minute, "mode: "+[]string{"shared", "dedicated"}[run%2])
			stops := [2]func() []ackedWrite{env.startWriters(0), env.startWriters(1)}
			time.Sleep(300 * time.Millisecond)
			if out, err := env.holdfasts[0].RunCommand(t.Context(), "switchover", "mymaster"); err != nil {
				t.Fatal(err, out)
			}
			env.wantNoneLost(stops)
		})
	}
}

func TestVerdictCountsOnlyCommandsThatStoreData(t *testing.T) {
	suite.Slow(t)
	for _, mode := range []string{"shared", "dedicated"} {
		t.Run(mode, func(t *testing.T) {
			env := newVerdictEnv(t, 0, time.Second, "mode: "+mode)
			c, err := respclient.Dial(env.addrs[0], rig.Timeout)
			noError(t, err)
			defer c.Close()
			env.Nodes[0].CutReplication()
			for _, pipeline := range []string{
				"SET a 1,GET a,GET a,INCR a,INCR a,PING,LPUSH a x,PUBLISH c m,PFCOUNT p", // 3
				"MULTI,SET b 1,GET b,DEL b,EXEC,MULTI,SET b 1,DISCARD",                   // 2
				"BLPOP q 0.01,RPUSH q x,BLPOP q 1,CONFIG GET save,SELECT 1",              // 2
				"SET big " + strings.Repeat("x", 1<<20) + ",GET big,GETDEL big",          // 2
				"MULTI,SET big " + strings.Repeat("x", 2<<20) + ",GET big,DEL big,EXEC",  // 3, because it is not retained
				"MULTI,SET big " + strings.Repeat("x", 2<<20) + ",DEL big,EXEC",          // 2
			} {
				cmds := strings.Split(pipeline, ",")
				for _, cmd := range cmds {
					c.Queue(strings.Fields(cmd)...)
				}
				noError(t, c.Flush())
				for range cmds {
					_, err := c.Frame()
					noError(t, err)
				}
			}
			env.Nodes[0].Kill()
			if v, _ := env.awaitVerdict(0); v.AtMost != 14 {
				t.Errorf("verdict: %v; want at most 14", v)
			}
			if v, _ := env.awaitVerdict(1); v.Lost != loss.None {
				t.Errorf("verdict of the holdfast without writes: %v", v)
			}
		})
	}
}
