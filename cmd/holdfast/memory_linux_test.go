package main

import (
	"fmt"
	"net"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/respclient"
	"holdfast/internal/testkit/rig"
	"holdfast/internal/testkit/suite"
	"holdfast/proxy"
)

const mib = 1 << 20

// numberAfter returns the number that follows a name at the beginning of a line.
func numberAfter(t *testing.T, text, name string) int64 {
	t.Helper()
	found := regexp.MustCompile(`(?m)^` + name + `\s+(\S+)`).FindStringSubmatch(text)
	if found == nil {
		t.Fatalf("%s is missing", name)
	}
	n, _ := strconv.ParseFloat(found[1], 64)
	return int64(min(n, 1<<62))
}

func TestGOMEMLIMITOverridesAutomaticMemoryLimit(t *testing.T) {
	t.Parallel()
	for value, want := range map[string][2]int64{"": {1, 900 * mib}, "3GiB": {3 << 30, 3 << 30}, "off": {1 << 62, 1 << 62}} {
		h := rig.New(t, rig.Options{Env: []string{"GOMEMLIMIT=" + value},
			Config: fmt.Sprintf("sentinel: {addresses: [%q]}\nlisteners: [{address: %q, master: m}]", freeAddr(t), freeAddr(t))})
		var metrics string
		if err := h.Await(t.Context(), func() (err error) { _, metrics, err = h.Get(t.Context(), "/metrics"); return err }); err != nil {
			t.Fatal(err)
		}
		if got := numberAfter(t, metrics, "go_gc_gomemlimit_bytes"); got < want[0] || got > want[1] {
			t.Errorf("with GOMEMLIMIT=%s the limit is %d", value, got)
		}
	}
}

// With the default configuration, clients reach the memory limits for open transactions, held
// commands and unread replies at the same time.
func TestResidentMemoryStaysBelow1GiBWithFullBuffers(t *testing.T) {
	suite.FullOnly(t, "needs 2 GiB of memory")
	suite.NoRepeat(t, suite.Server)
	nodes := startCluster(t, redistest.Options{Replicas: 1, DownAfter: time.Minute})
	master, replica := freeAddr(t), freeAddr(t)
	h := rig.New(t, rig.Options{Env: []string{"GOMEMLIMIT=", "GOGC="}, Config: fmt.Sprintf(`sentinel: {addresses: [%q], timeout: 30s}
listeners: [{address: %q, master: mymaster}, {address: %q, master: mymaster, role: replica, mode: dedicated}]
hold: {max_wait: 5m}`, nodes.SentinelAddrs()[0], master, replica)})
	dial := func(address string) *respclient.Conn {
		c, err := respclient.Dial(address, testTimeout)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.Close() })
		c.Conn.(*net.TCPConn).SetReadBuffer(64 << 10)
		return c
	}
	awaitFull := func(names ...string) {
		t.Helper()
		if err := h.Await(t.Context(), func() error {
			var st struct {
				Proxy struct{ Bounds []proxy.Bound }
			}
			err := h.Status(t.Context(), &st)
			for _, b := range st.Proxy.Bounds {
				if slices.Contains(names, b.Name) && b.Used < b.Limit*9/10 {
					return fmt.Errorf("%s is not full: %v", b.Name, st.Proxy.Bounds)
				}
			}
			return err
		}); err != nil {
			t.Fatal(err)
		}
	}
	if err := h.AwaitReady(t.Context()); err != nil {
		t.Fatal(err)
	}
	text := strings.Repeat("x", 60_000)
	pipeline := strings.Repeat(fmt.Sprintf("*2\r\n$3\r\nGET\r\n$%d\r\n%s\r\n", len(text), text), 15)

	// Reads in flight when the only replica is lost are held until there is another replica.
	var readers []*respclient.Conn
	for range 310 {
		c := dial(replica)
		replyOrError(c, "PING")
		readers = append(readers, c)
	}
	nodes.Nodes[1].Do(t.Context(), "CLIENT", "PAUSE", 60_000, "ALL")
	for _, c := range readers {
		c.SendRaw(pipeline)
	}
	if err := h.Await(t.Context(), func() error {
		_, metrics, err := h.Get(t.Context(), "/metrics")
		if !regexp.MustCompile(fmt.Sprintf(`commands_in_flight\S* %d\n`, 15*len(readers))).MatchString(metrics) {
			return fmt.Errorf("not all reads are in flight (%v)", err)
		}
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	nodes.Nodes[1].Kill()
	awaitFull("waiting_bytes")

	for range 300 {
		c := dial(master)
		c.SendRaw("*1\r\n$5\r\nMULTI\r\n" + pipeline)
		for range 16 {
			c.Frame()
		}
	}
	awaitFull("session_bytes")

	control := dial(master)
	replyOrError(control, "SET", "large", strings.Repeat("x", 7<<20))
	for range 120 {
		dial(master).Send("GET", "large")
		replyOrError(control, "PING")
	}
	awaitFull("waiting_bytes", "session_bytes", "unread_bytes")

	status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", h.Pid()))
	peak := numberAfter(t, string(status), "VmHWM:") >> 10
	if t.Logf("peak resident memory: %d MiB, want less than 1024", peak); peak >= 1024 {
		t.Fail()
	}
}
