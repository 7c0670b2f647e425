package chaos

import (
	"context"
	"io"
	"net"
	"slices"
	"testing"
	"time"

	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/suite"
)

func faultByName(t *testing.T, name string) Fault {
	t.Helper()
	i := slices.IndexFunc(Faults, func(f Fault) bool { return f.Name == name })
	if i < 0 {
		t.Fatalf("unknown fault %s", name)
	}
	return Faults[i]
}

// TestCheckerDetectsEachViolation runs a faulty proxy for each kind of violation. The report must
// show that violation and no unrelated one.
func TestCheckerDetectsEachViolation(t *testing.T) {
	suite.FullOnly(t, "is a long load test")
	if testing.Short() {
		t.Skip("needs a cluster for half a minute")
	}
	c := redistest.New(t, redistest.Options{Replicas: 1, Sentinels: 3})
	for _, tt := range []struct {
		name     string
		behavior proxyBehavior
		want     []string // columns that must fail
		allowed  []string // columns that may fail as a side effect
	}{
		{"correct proxy", forwardAll, nil, nil},
		{"resends a write", everyTwentieth(isWriterPush, resendWrite), []string{"duplicates"}, nil},
		{"swaps replies", swapReplies, []string{"wrong replies"}, []string{"stale reads"}},
		{"acknowledges without writing", everyTwentieth(isWriterSet, ackWithoutWriting), []string{"lost (lag)"}, nil},
		{"rejects an applied write", everyTwentieth(isWriterPush, applyAndReject), []string{"masterdown", "false rejects"}, nil},
		{"replies UNCERTAIN", everyTwentieth(isWriterPush, applyAndReplyUncertain), []string{"uncertain"}, nil},
		{"applies half a transaction", everyTwentieth(isMulti, applyHalfTransaction), []string{"inconsistent"}, nil},
		{"closes the client", everyTwentieth(isWriterPush, closeClient), []string{"disconnects"}, nil},
		{"never replies", everyTwentieth(isWriterPush, neverReply), []string{"timeouts"}, nil},
		{"serves stale reads", serveStaleReads, []string{"stale reads"}, nil},
		{"reorders writes", reorderWrites, []string{"reordered"}, []string{"lost (lag)"}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			cfg := Config{Fault: faultByName(t, "f0"), Endpoint: faultyProxy(tt.behavior), Duration: 500 * time.Millisecond}
			if tt.want != nil {
				cfg.Fault.inject = awaitNextBug()
			}
			if slices.Contains(tt.want, "timeouts") {
				cfg.ReplyTimeout = 2 * time.Second
			}
			rep, err := RunOn(t.Context(), c, cfg)
			if err != nil {
				t.Fatal(err)
			}
			checkFailedColumns(t, rep, faultByName(t, "f0"), tt.want, tt.allowed)
		})
	}
	t.Run("exceeds the write gap", func(t *testing.T) { testWriteGapExceeded(t, c) })
	t.Run("misroutes writes", func(t *testing.T) { testMisroutedWrites(t, c) })
	t.Run("loses session state", func(t *testing.T) { testLostSessionState(t, c) })
	t.Run("drops subscriptions", func(t *testing.T) { testDroppedSubscriptions(t, c) })
	t.Run("refuses connections", func(t *testing.T) { testRefusedConnections(t, c) })
}

// checkFailedColumns checks that all columns in want failed, and that any other failed column is in
// allowed.
func checkFailedColumns(t *testing.T, rep *Report, f Fault, want, allowed []string) {
	t.Helper()
	failed := rep.FailedColumns(f, "confirmed")
	for _, name := range want {
		if !slices.Contains(failed, name) {
			t.Errorf("column %s = 0, want nonzero", name)
		}
	}
	for _, name := range failed {
		if !slices.Contains(want, name) && !slices.Contains(allowed, name) {
			t.Errorf("column %s is nonzero, want 0", name)
		}
	}
	if t.Failed() {
		t.Log("\n" + Result{Fault: f, Reports: []*Report{rep}}.Details())
	}
}

// testWriteGapExceeded sets a write gap limit that no endpoint can meet.
func testWriteGapExceeded(t *testing.T, c *redistest.Cluster) {
	f := Fault{Name: "impossible-gap", Strict: true, MaxWriteGap: time.Nanosecond, inject: injectNothing}
	rep, err := RunOn(t.Context(), c, Config{Fault: f, Endpoint: faultyProxy(forwardAll), Duration: 500 * time.Millisecond})
	if err != nil {
		t.Fatal(err)
	}
	checkFailedColumns(t, rep, f, []string{"gap exceeded"}, nil)
}

// testMisroutedWrites sends some writes to another application's Redis.
func testMisroutedWrites(t *testing.T, c *redistest.Cluster) {
	f := Fault{Name: "misroute", Strict: true, setUp: setUpForeignCluster, inject: awaitNextBug()}
	rep, err := RunOn(t.Context(), c, Config{Fault: f, Endpoint: faultyProxy(everyTwentieth(isWriterSet, misrouteWrite)),
		Duration: 500 * time.Millisecond})
	if err != nil {
		t.Fatal(err)
	}
	checkFailedColumns(t, rep, f, []string{"misrouted", "lost (lag)"}, nil)
}

// testLostSessionState checks that every kind of lost state is detected when an endpoint keeps
// client connections open but drops their state.
func testLostSessionState(t *testing.T, c *redistest.Cluster) {
	rep, err := RunOn(t.Context(), c, Config{Fault: faultByName(t, "f0"), Endpoint: faultyProxy(dropSessionState),
		Duration: 4 * time.Second, ReplyTimeout: 2 * time.Second})
	if err != nil {
		t.Fatal(err)
	}
	for _, kind := range []string{"db", "name", "MULTI", "tracking"} {
		if rep.StateLost[kind] == 0 {
			t.Errorf("lost session state was not detected: %s", kind)
		}
	}
	if rep.Disconnects != 0 {
		t.Errorf("Disconnects = %d, want 0", rep.Disconnects)
	}
}

// testRefusedConnections closes the endpoint's listener during the run.
func testRefusedConnections(t *testing.T, c *redistest.Cluster) {
	closing := func(ctx context.Context, env *Env, log io.Writer) (*RunningEndpoint, error) {
		inner, err := faultyProxy(forwardAll)(ctx, env, log)
		if err != nil {
			return nil, err
		}
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			return nil, err
		}
		done := make(chan struct{})
		go func() {
			defer close(done)
			relayFirstN(l, inner.Addr, 2*DefaultClients)
		}()
		return &RunningEndpoint{Addr: l.Addr().String(), Stop: func() { l.Close(); <-done; inner.Stop() }}, nil
	}
	rep, err := RunOn(t.Context(), c, Config{Fault: faultByName(t, "f0"), Endpoint: closing,
		Duration: 500 * time.Millisecond})
	if err != nil {
		t.Fatal(err)
	}
	checkFailedColumns(t, rep, faultByName(t, "f0"), []string{"refused"}, []string{"disconnects"})
}

// relayFirstN relays the first n connections to addr and then closes the listener.
func relayFirstN(l net.Listener, addr string, n int) {
	for range n {
		client, err := l.Accept()
		if err != nil {
			return
		}
		server, err := net.Dial("tcp", addr)
		if err != nil {
			client.Close()
			continue
		}
		for _, pair := range [][2]net.Conn{{client, server}, {server, client}} {
			go func() {
				_, _ = io.Copy(pair[0], pair[1])
				pair[0].Close()
				pair[1].Close()
			}()
		}
	}
	l.Close()
}

// TestFailoverExposesNaiveEndpoints runs a planned failover against endpoints that are known to
// drop clients or lose writes.
func TestFailoverExposesNaiveEndpoints(t *testing.T) {
	suite.FullOnly(t, "is a long load test")
	if testing.Short() {
		t.Skip("needs two clusters for half a minute")
	}
	for _, tt := range []struct {
		name     string
		endpoint Endpoint
		want     []string
	}{
		{"follows the master and closes clients", Naive, []string{"disconnects", "lost (old master)"}},
		{"stays with the old master", faultyProxy(forwardAll), []string{"lost (old master)"}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			f := faultByName(t, "f1")
			c := redistest.New(t, f.ClusterOptions())
			rep, err := RunOn(t.Context(), c, Config{Fault: f, Endpoint: tt.endpoint,
				Duration: 2 * time.Second})
			if err != nil {
				t.Fatal(err)
			}
			checkFailedColumns(t, rep, f, tt.want, []string{"lost (lag)", "stale reads", "missed msgs", "state lost"})
			if rep.WriteGap < 100*time.Millisecond {
				t.Errorf("WriteGap = %s, want at least 100ms because writes were lost after the promotion", rep.WriteGap)
			}
		})
	}
}

// testDroppedSubscriptions uses an endpoint that silently drops subscriptions.
func testDroppedSubscriptions(t *testing.T, c *redistest.Cluster) {
	rep, err := RunOn(t.Context(), c, Config{Fault: faultByName(t, "f0"), Endpoint: faultyProxyDroppingSubs(forwardAll, time.Second/2),
		Duration: 500 * time.Millisecond})
	if err != nil {
		t.Fatal(err)
	}
	checkFailedColumns(t, rep, faultByName(t, "f0"), []string{"missed msgs"}, nil)
}
