//go:build linux

package vip

import (
	"bufio"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"os/signal"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/rs/zerolog"
	"go.uber.org/goleak"

	"holdfast/config"
	"holdfast/internal/testkit/lan"
)

// nodeOptions configures a test node. Each node is this test binary in its own process, so that it
// can be killed and frozen.
type nodeOptions struct {
	VIPs        []config.VIP
	Passwords   []string // one per VIP, because a config.Secret is not marshalled
	Name        string
	Unfit       bool // start without setting a fitness
	HangOnClose bool // block forever in closeClients
	CheckOnly   bool // call Check and exit

	procAttr      *syscall.SysProcAttr // nil runs the node as root
	SecondProcess bool                 // the host already runs a node
}

const nodeOptionsEnv = "HOLDFAST_TEST_NODE"

func TestMain(m *testing.M) {
	ExecIfNotifyHelper()
	if text := os.Getenv(nodeOptionsEnv); text != "" {
		os.Exit(nodeMain(text))
	}
	flag.Parse()
	_ = flag.Set("test.parallel", "8") // the tests spend most of their time waiting
	os.Exit(m.Run())
}

// nodeMain is the main function of a test node. It runs the routers and a test server, without the
// rest of holdfast.
func nodeMain(text string) int {
	var o nodeOptions
	if err := json.Unmarshal([]byte(text), &o); err != nil {
		return reportError(err)
	}
	for i := range o.VIPs {
		o.VIPs[i].Password = config.Secret(o.Passwords[i])
	}
	if o.CheckOnly {
		fmt.Fprintf(os.Stderr, "checked: %v\n", Check(o.VIPs))
		return 0
	}
	port := lan.Port
	if o.SecondProcess {
		port = 0
	}
	listener, err := net.Listen("tcp", fmt.Sprint(":", port))
	if err != nil {
		return reportError(err)
	}
	server := lan.Serve(listener, o.Name)
	closeClients := server.ResetConns
	if o.HangOnClose {
		var calls atomic.Int32
		closeClients = func([]netip.Addr) {
			fmt.Fprintln(os.Stderr, "closeClients call:", calls.Add(1))
			select {}
		}
	}
	zerolog.TimeFieldFormat = "15:04:05.000"
	rs, err := New(o.VIPs, closeClients, zerolog.New(os.Stderr).With().Timestamp().Logger())
	if err != nil {
		return reportError(err)
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	if !o.Unfit {
		setFitness(rs, Fitness{Standing: Able})
	}
	var successors sync.WaitGroup
	go serveCommands(rs, os.Stdin, func(before *Routers, change string) *Routers {
		if password, ok := strings.CutPrefix(change, "password="); ok {
			o.VIPs[0].Password = config.Secret(password)
		}
		next, err := New(o.VIPs, closeClients, zerolog.New(os.Stderr).With().Timestamp().Logger())
		if err != nil {
			reportError(err)
			return before
		}
		next.Inherit(before.Pause())
		successors.Go(func() { next.Run(ctx) })
		setFitness(next, Fitness{Standing: Able})
		return next
	})
	rs.Run(ctx)
	successors.Wait()
	server.Close()
	stop()
	if !o.HangOnClose {
		if err := goleak.Find(goleak.IgnoreAnyFunction("holdfast/vip.serveCommands")); err != nil {
			return reportError(err)
		}
	}
	return 0
}

// setFitness sets the fitness of all instances.
func setFitness(rs *Routers, f Fitness) {
	f.Proved = time.Now()
	for _, r := range rs.routers {
		rs.SetFitness(r.vip.Name, f)
	}
}

func reportError(err error) int {
	fmt.Fprintln(os.Stderr, "node:", err)
	return 1
}

// serveCommands executes the test's commands until the process exits.
func serveCommands(rs *Routers, in io.Reader, reload func(*Routers, string) *Routers) {
	for lines := bufio.NewScanner(in); lines.Scan(); {
		command, rest, _ := strings.Cut(lines.Text(), " ")
		switch command {
		case "fit":
			setFitness(rs, Fitness{Standing: Able, LocalMaster: rest == "master"})
		case "reload":
			rs = reload(rs, rest)
		case "pause":
			rs.Pause()
			rs.Resume()
		case "unfit":
			setFitness(rs, Fitness{Why: rest})
		case "stats":
			text, err := json.Marshal(rs.Stats())
			fmt.Printf("stats %s %s %v\n", rest, text, err)
		}
	}
}

// testNode is the test's handle on a node process.
type testNode struct {
	*lan.Process
	stdin         io.Writer
	statsRequests int
}

// startNode starts a node on a host and waits until its VRRP socket is open.
func startNode(tb testing.TB, h *lan.Host, o nodeOptions, vips ...config.VIP) *testNode {
	tb.Helper()
	n := spawnNode(tb, h, o, vips...)
	n.AwaitOutput(tb, "sending and receiving adverts")
	return n
}

// spawnNode starts a node without waiting for it, so the node may fail.
func spawnNode(tb testing.TB, h *lan.Host, o nodeOptions, vips ...config.VIP) *testNode {
	tb.Helper()
	o.Name, o.VIPs = h.Name, vips
	for _, v := range vips {
		o.Passwords = append(o.Passwords, string(v.Password))
	}
	text, err := json.Marshal(o)
	if err != nil {
		tb.Fatal(err)
	}
	cmd := exec.Command("/proc/self/exe")
	cmd.Args[0], cmd.SysProcAttr = "node", o.procAttr
	cmd.Env = append(os.Environ(), nodeOptionsEnv+"="+string(text))
	stdin, err := cmd.StdinPipe()
	if err != nil {
		tb.Fatal(err)
	}
	return &testNode{Process: h.Start(tb, cmd), stdin: stdin}
}

// sendCommand sends a command to the node.
func (n *testNode) sendCommand(tb testing.TB, line string) {
	tb.Helper()
	if _, err := fmt.Fprintln(n.stdin, line); err != nil {
		tb.Fatal(err)
	}
}

// stats returns the statistics of the node's first instance.
func (n *testNode) stats(tb testing.TB) Stats {
	tb.Helper()
	n.statsRequests++
	n.sendCommand(tb, fmt.Sprintf("stats %d", n.statsRequests))
	line := n.AwaitOutput(tb, fmt.Sprintf("stats %d [", n.statsRequests))
	var all []Stats
	if err := json.NewDecoder(strings.NewReader(line[strings.Index(line, "["):])).Decode(&all); err != nil {
		tb.Fatal(err)
	}
	return all[0]
}

// awaitStats waits up to 20 s for statistics that satisfy ok.
func (n *testNode) awaitStats(tb testing.TB, what string, ok func(Stats) bool) Stats {
	tb.Helper()
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	deadline := time.After(20 * time.Second)
	for {
		s := n.stats(tb)
		if ok(s) {
			return s
		}
		select {
		case <-tick.C:
		case <-deadline:
			tb.Fatalf("timed out after 20s waiting for %s; stats = %+v", what, s)
		}
	}
}

// sum returns the sum of all counters.
func sum[N int | uint64](counters map[string]N) (n N) {
	for _, count := range counters {
		n += count
	}
	return n
}
