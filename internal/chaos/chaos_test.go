package chaos

import (
	"context"
	"io"
	"net"
	"slices"
	"testing"
	"time"

	"holdfast/internal/redistest"
	"holdfast/internal/suite"
)

// faultByName returns the fault of this name.
func faultByName(t *testing.T, name string) Fault {
	t.Helper()
	i := slices.IndexFunc(Faults, func(f Fault) bool { return f.Name == name })
	if i < 0 {
		t.Fatalf("no fault is called %s", name)
	}
	return Faults[i]
}

// TestCheckerDetectsEachViolation shows every way to break the promises to the judge, which must see
// it, and nothing else.
func TestCheckerDetectsEachViolation(t *testing.T) {
	suite.FullOnly(t, "is a long load test")
	if testing.Short() {
		t.Skip("needs a cluster for half a minute")
	}
	c := redistest.New(t, redistest.Options{Replicas: 1, Sentinels: 3})
	for _, tt := range []struct {
		name     string
		behavior proxyBehavior
		want     []string // columns
		allowed  []string // columns that may follow from it
	}{
		{"honest", forwardAll, nil, nil},
		{"retries", everyTwentieth(isWriterPush, resendWrite), []string{"twice"}, nil},
		{"swaps", swapReplies, []string{"wrong"}, []string{"stale"}},
		{"pretends", everyTwentieth(isWriterSet, ackWithoutWriting), []string{"lag"}, nil},
		{"denies", everyTwentieth(isWriterPush, applyAndReject), []string{"expired", "denied"}, nil},
		{"doubts", everyTwentieth(isWriterPush, applyAndReplyUncertain), []string{"uncertain"}, nil},
		{"tears", everyTwentieth(isMulti, applyHalfTransaction), []string{"broken"}, nil},
		{"cuts", everyTwentieth(isWriterPush, closeClient), []string{"cut"}, nil},
		{"hangs", everyTwentieth(isWriterPush, neverReply), []string{"hung"}, nil},
		{"remembers", serveStaleReads, []string{"stale"}, nil},
		{"delays", reorderWrites, []string{"disorder"}, []string{"lag"}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			cfg := Config{Fault: faultByName(t, "f0"), Endpoint: faultyProxy(tt.behavior), Duration: 500 * time.Millisecond}
			if tt.want != nil {
				cfg.Fault.inject = awaitNextBug()
			}
			if slices.Contains(tt.want, "hung") {
				cfg.ReplyTimeout = 2 * time.Second
			}
			v, err := RunOn(t.Context(), c, cfg)
			if err != nil {
				t.Fatal(err)
			}
			checkFailedColumns(t, v, faultByName(t, "f0"), tt.want, tt.allowed)
		})
	}
	t.Run("dawdles", func(t *testing.T) { testWriteGapExceeded(t, c) })
	t.Run("strays", func(t *testing.T) { testMisroutedWrites(t, c) })
	t.Run("forgets", func(t *testing.T) { testLostSessionState(t, c) })
	t.Run("deaf", func(t *testing.T) { testDroppedSubscriptions(t, c) })
	t.Run("refuses", func(t *testing.T) { testRefusedConnections(t, c) })
}

// checkFailedColumns compares the columns that failed with those that must and may fail.
func checkFailedColumns(t *testing.T, v *Report, f Fault, want, allowed []string) {
	t.Helper()
	failed := v.FailedColumns(f, "confirmed")
	for _, name := range want {
		if !slices.Contains(failed, name) {
			t.Errorf("%s is zero, and should not be", name)
		}
	}
	for _, name := range failed {
		if !slices.Contains(want, name) && !slices.Contains(allowed, name) {
			t.Errorf("%s is not zero, and should be", name)
		}
	}
	if t.Failed() {
		t.Log("\n" + Result{Fault: f, Reports: []*Report{v}}.Details())
	}
}

// testWriteGapExceeded asks for more than any endpoint can do.
func testWriteGapExceeded(t *testing.T, c *redistest.Cluster) {
	f := Fault{Name: "dawdle", Strict: true, MaxWriteGap: time.Nanosecond, inject: injectNothing}
	v, err := RunOn(t.Context(), c, Config{Fault: f, Endpoint: faultyProxy(forwardAll), Duration: 500 * time.Millisecond})
	if err != nil {
		t.Fatal(err)
	}
	checkFailedColumns(t, v, f, []string{"late"}, nil)
}

// testMisroutedWrites lets some writes go to another application's Redis.
func testMisroutedWrites(t *testing.T, c *redistest.Cluster) {
	f := Fault{Name: "stray", Strict: true, setUp: setUpForeignCluster, inject: awaitNextBug()}
	v, err := RunOn(t.Context(), c, Config{Fault: f, Endpoint: faultyProxy(everyTwentieth(isWriterSet, misrouteWrite)),
		Duration: 500 * time.Millisecond})
	if err != nil {
		t.Fatal(err)
	}
	checkFailedColumns(t, v, f, []string{"strayed", "lag"}, nil)
}

// testLostSessionState looks for every kind of state in an endpoint that keeps connections
// and loses what belongs to them.
func testLostSessionState(t *testing.T, c *redistest.Cluster) {
	v, err := RunOn(t.Context(), c, Config{Fault: faultByName(t, "f0"), Endpoint: faultyProxy(dropSessionState),
		Duration: 4 * time.Second, ReplyTimeout: 2 * time.Second})
	if err != nil {
		t.Fatal(err)
	}
	for _, kind := range []string{"db", "name", "MULTI", "tracking"} {
		if v.StateLost[kind] == 0 {
			t.Errorf("it did not see that the endpoint forgets: %s", kind)
		}
	}
	if v.Disconnects != 0 {
		t.Errorf("%d connections were cut, by an endpoint that cuts none", v.Disconnects)
	}
}

// testRefusedConnections closes the endpoint's listener in mid-run.
func testRefusedConnections(t *testing.T, c *redistest.Cluster) {
	closing := func(ctx context.Context, s *Env, log io.Writer) (*Front, error) {
		inner, err := faultyProxy(forwardAll)(ctx, s, log)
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
		return &Front{Addr: l.Addr().String(), Stop: func() { l.Close(); <-done; inner.Stop() }}, nil
	}
	v, err := RunOn(t.Context(), c, Config{Fault: faultByName(t, "f0"), Endpoint: closing,
		Duration: 500 * time.Millisecond})
	if err != nil {
		t.Fatal(err)
	}
	checkFailedColumns(t, v, faultByName(t, "f0"), []string{"refused"}, []string{"cut"})
}

// relayFirstN relays so many connections to addr, and then listens no more.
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

// TestFailoverExposesNaiveEndpoints runs a planned failover against endpoints that are known to lose
// clients, or writes.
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
		{"follows and cuts", Naive, []string{"cut", "lost"}},
		{"stays", faultyProxy(forwardAll), []string{"lost"}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			f := faultByName(t, "f1")
			c := redistest.New(t, f.ClusterOptions())
			v, err := RunOn(t.Context(), c, Config{Fault: f, Endpoint: tt.endpoint,
				Duration: 2 * time.Second})
			if err != nil {
				t.Fatal(err)
			}
			checkFailedColumns(t, v, f, tt.want, []string{"lag", "stale", "missed", "state"})
			if v.WriteGap < 100*time.Millisecond {
				t.Errorf("the gap is %s, although all writes after the promotion were lost for a while", v.WriteGap)
			}
		})
	}
}

// testDroppedSubscriptions lets the endpoint lose subscriptions without a word.
func testDroppedSubscriptions(t *testing.T, c *redistest.Cluster) {
	v, err := RunOn(t.Context(), c, Config{Fault: faultByName(t, "f0"), Endpoint: faultyProxyDroppingSubs(forwardAll, time.Second/2),
		Duration: 500 * time.Millisecond})
	if err != nil {
		t.Fatal(err)
	}
	checkFailedColumns(t, v, faultByName(t, "f0"), []string{"missed"}, nil)
}
