//go:build linux

package main

import (
	"bufio"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast/internal/testkit/suite"
)

// startFakeServer starts a server that reads the requests of a class, which all have the same
// length, and calls reply for each.
func startFakeServer(t *testing.T, c class, reply func(w io.Writer, request []byte) error) dialTarget {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	target := dialTarget{port: l.Addr().(*net.TCPAddr).Port}
	if c.tls {
		l, target.tls = newTLSListener(t, l, tls.VersionTLS13)
	}
	request, _ := c.exchange(0)
	go acceptLoop(l, len(request), reply)
	return target
}

// acceptLoop runs until the listener is closed.
func acceptLoop(l net.Listener, requestLen int, reply func(w io.Writer, request []byte) error) {
	for {
		conn, err := l.Accept()
		if err != nil {
			return
		}
		go serveConn(conn, requestLen, reply)
	}
}

// serveConn runs until the client disconnects or reply fails.
func serveConn(conn net.Conn, requestLen int, reply func(w io.Writer, request []byte) error) {
	defer conn.Close()
	in, out := bufio.NewReader(conn), bufio.NewWriter(conn)
	defer out.Flush()
	request := make([]byte, requestLen)
	for {
		if _, err := io.ReadFull(in, request); err != nil {
			return
		}
		if reply(out, request) != nil {
			return
		}
		if in.Buffered() == 0 {
			out.Flush()
		}
	}
}

// correctReplies returns a handler that replies as Redis would.
func correctReplies(c class) func(io.Writer, []byte) error {
	known := map[string][]byte{}
	for key := range keyCount(c.valueSize) {
		request, reply := c.exchange(key)
		known[string(request)] = reply
	}
	return func(w io.Writer, request []byte) error {
		_, err := w.Write(known[string(request)])
		return err
	}
}

func measureFakeServer(t *testing.T, c class, reply func(io.Writer, []byte) error) loadResult {
	t.Helper()
	target := startFakeServer(t, c, reply)
	return measureUntilProgress(t, 50*time.Millisecond, func(window time.Duration) (loadResult, error) {
		g, err := newGenerator(target, c)
		if err != nil {
			return loadResult{}, err
		}
		defer g.close()
		if err := g.warmUp(t.Context(), 10*time.Millisecond); err != nil {
			return loadResult{}, err
		}
		return g.measure(t.Context(), &cpuMeter{redisPID: os.Getpid()}, 10*time.Millisecond, window)
	})
}

// measureUntilProgress doubles the window until a run sees a reply or an error. On a busy machine
// the initial window can be too short for either.
func measureUntilProgress(t *testing.T, window time.Duration, measure func(time.Duration) (loadResult, error)) loadResult {
	t.Helper()
	for ; ; window *= 2 {
		res, err := measure(window)
		if err != nil {
			t.Fatal(err)
		}
		if res.commands > 0 || res.errors > 0 || window > 10*time.Second {
			return res
		}
	}
}

func TestGeneratorCountsCorrectReplies(t *testing.T) {
	for _, c := range []class{
		getClass("", "", 64, 1, 1), getClass("", "", 64, 20, 16), getClass("", "", 64<<10, 5, 1), getClass("", "", 1<<20, 2, 3),
		{command: "SET", valueSize: 64, conns: 3, pipeline: 1},
		{command: "SET", valueSize: 1 << 20, conns: 2, pipeline: 4}, // larger than the socket buffer
		{command: "GET", valueSize: 64, conns: 7, pipeline: 1, rate: 2000},
		{command: "GET", valueSize: 64, conns: 20, pipeline: 16, tls: true}, {command: "GET", valueSize: 1 << 20, conns: 2, pipeline: 3, tls: true},
		{command: "SET", valueSize: 1 << 20, conns: 2, pipeline: 4, tls: true}, {command: "GET", valueSize: 64, conns: 7, pipeline: 1, rate: 2000, tls: true},
	} {
		res := measureFakeServer(t, c, correctReplies(c))
		if res.errors != 0 || res.commands == 0 || res.totalCommands < res.commands {
			t.Errorf("%+v: %d commands in the window, %d in total, %d errors: %s", c, res.commands, res.totalCommands, res.errors, res.firstError)
		}
		if res.p50 <= 0 || res.p99 < res.p50 || res.max < res.p99 || res.usage.wall < 50*time.Millisecond {
			t.Errorf("%+v: p50 %v, p99 %v, max %v in %v", c, res.p50, res.p99, res.max, res.usage.wall)
		}
	}
}

func TestDeepPipelineIsCountedButNotTimed(t *testing.T) {
	c := class{command: "GET", valueSize: 64, conns: 2, pipeline: 1, rate: 1000, deepPipeline: 300}
	g, err := newGenerator(startFakeServer(t, c, correctReplies(c)), c)
	if err != nil {
		t.Fatal(err)
	}
	defer g.close()
	if err := g.warmUp(t.Context(), 30*time.Millisecond); err != nil {
		t.Fatal(err)
	}
	g.drain(t.Context())
	small, deep := g.conns[0].tail+g.conns[1].tail, g.conns[2].tail
	if g.errors > 0 || small == 0 || deep == 0 || deep%300 != 0 || g.latency.total != uint64(small) || g.answered != int64(small+deep) {
		t.Errorf("sent %d and %d, %d answered, %d timed, error %q", small, deep, g.answered, g.latency.total, g.firstError)
	}
}

func TestGeneratorReportsErrors(t *testing.T) {
	for _, c := range []struct {
		name, want string
		reply      func(io.Writer, []byte) error
	}{
		{"error reply", "-ERR down", func(w io.Writer, _ []byte) error {
			_, err := io.WriteString(w, "-ERR down\r\n")
			return err
		}},
		{"closed", "closed by the endpoint", func(io.Writer, []byte) error { return io.EOF }},
		{"half a reply", "closed by the endpoint", func(w io.Writer, _ []byte) error {
			io.WriteString(w, "$64\r\n")
			return io.EOF
		}},
	} {
		for _, load := range []class{getClass("", "", 64, 4, 2), withTLS(getClass("", "", 64, 4, 2))} {
			t.Run(fmt.Sprintf("%s, TLS %v", c.name, load.tls), func(t *testing.T) {
				res := measureFakeServer(t, load, c.reply)
				if res.commands != 0 || res.errors < 4 || !strings.Contains(res.firstError, c.want) {
					t.Errorf("%d commands, %d errors, first error %q", res.commands, res.errors, res.firstError)
				}
			})
		}
	}
}

func TestGeneratorCountsUnansweredCommands(t *testing.T) {
	if testing.Short() {
		t.Skip("waits for drainTimeout")
	}
	res := measureFakeServer(t, getClass("", "", 64, 3, 2), func(io.Writer, []byte) error { return nil })
	if res.commands != 0 || res.errors != 6 || !strings.Contains(res.firstError, "no reply within") {
		t.Errorf("%d commands, %d errors, first error %q", res.commands, res.errors, res.firstError)
	}
}

func TestGeneratorStopsOnContextCancel(t *testing.T) {
	c := getClass("", "", 64, 2, 1)
	g, err := newGenerator(startFakeServer(t, c, correctReplies(c)), c)
	if err != nil {
		t.Fatal(err)
	}
	defer g.close()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := g.warmUp(ctx, time.Hour); err != context.Canceled {
		t.Errorf("warmUp = %v, want context.Canceled", err)
	}
	if _, err := g.measure(ctx, &cpuMeter{redisPID: os.Getpid()}, time.Hour, time.Hour); err != context.Canceled {
		t.Errorf("measure = %v, want context.Canceled", err)
	}
}

func TestOpenIdleReportsRefusedConnections(t *testing.T) {
	const maxAccepted = 150
	served := make(chan struct{}, maxAccepted)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	go acceptLoop(l, len(encode("PING")), func(w io.Writer, _ []byte) error {
		select {
		case served <- struct{}{}:
			_, err := io.WriteString(w, "+PONG\r\n")
			return err
		default:
			return io.EOF
		}
	})
	fds, err := openIdle(t.Context(), l.Addr().(*net.TCPAddr).Port, 300)
	closeAll(fds)
	if len(fds) < 100 || len(fds) > maxAccepted || err == nil || !strings.Contains(err.Error(), "closed after 0 of 7 bytes") {
		t.Errorf("%d connections, %v", len(fds), err)
	}
}

func needRedis(t *testing.T) {
	t.Helper()
	if testing.Short() {
		t.Skip("starts processes")
	}
	if _, err := exec.LookPath("redis-server"); err != nil {
		if os.Getenv("CI") == "true" {
			t.Fatal(err) // CI must not skip this test
		}
		t.Skip(err)
	}
}

// TestInstalledEndpoints runs against a real Redis and every proxy that is installed.
func TestInstalledEndpoints(t *testing.T) {
	needRedis(t)
	selected := []class{
		getClass("small", "", 64, 5, 1), getClass("big", "", 64<<10, 2, 1),
		{command: "SET", valueSize: 64, conns: 2, pipeline: 1}, {command: mixedCommands, valueSize: 64, conns: 4, pipeline: 1},
		withTLS(getClass("small", "", 64, 5, 1)), withTLS(getClass("big", "", 64<<10, 2, 1)),
		{command: "GET", valueSize: 64, conns: 3, pipeline: 1, shortLived: true}, {command: "GET", valueSize: 64, conns: 3, pipeline: 1, useGoRedis: true},
		smallClass("", "", "GET EVALSHA MULTI", 2, 4), {command: loginCommands, valueSize: 64, conns: 3, pipeline: 1, shortLived: true},
	}
	bed, err := newTestbed(t.Context(), "redis-server", selected, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer bed.close()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	endpoints, skipped, err := selectEndpoints(allEndpoints("/nonexistent/holdfast", "", self), "")
	if err != nil {
		t.Fatal(err)
	}
	t.Log(skipped)
	endpoints = slices.DeleteFunc(endpoints, func(e endpoint) bool { return !slices.ContainsFunc(selected, e.supports) })
	for _, e := range endpoints {
		t.Run(e.name, func(t *testing.T) {
			if e.binary != "" && e.binary != self {
				suite.FullOnly(t, "needs "+e.binary)
			}
			testEndpoint(t, bed, e, selected)
		})
	}
	if i := len(bed.running); i != 2 {
		t.Errorf("%d processes are running, want only Redis and Sentinel", i)
	}
}

func testEndpoint(t *testing.T, bed *testbed, e endpoint, selected []class) {
	i, err := bed.startEndpoint(t.Context(), e)
	if err != nil {
		t.Fatal(err)
	}
	defer bed.stopEndpoint(i)
	if err := i.verifyReplies(selected); err != nil {
		t.Error(err)
	}
	for _, c := range selected {
		if !e.supports(c) {
			continue
		}
		res := measureUntilProgress(t, 20*time.Millisecond, func(window time.Duration) (loadResult, error) { return bed.measureBusy(t.Context(), i, c, window) })
		if res.errors > 0 || res.commands == 0 || i.proc != nil && res.usage.proxy <= 0 {
			t.Errorf("%s, %+v: %+v", e.name, c, res)
		}
		if throughRedis := !e.constantReply; throughRedis && res.usage.redis <= 0 {
			t.Errorf("%s: Redis used no CPU time", e.name)
		}
	}
	idle := idleClass("", 200)
	if !e.supports(idle) {
		return
	}
	cost, err := bed.measureIdle(t.Context(), e, idle, 20*time.Millisecond)
	if err != nil || cost.opened != 200 || cost.busyResult.errors > 0 || cost.idleUsage.wall < time.Second {
		t.Errorf("%s: %+v, %v", e.name, cost, err)
	}
}
