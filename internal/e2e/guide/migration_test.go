//go:build linux

package guide

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"holdfast/internal/eventlog"
	"holdfast/internal/testkit/pki"
	"holdfast/internal/testkit/respclient"
	"holdfast/proxy"
)

// deployWithMigration deploys two nodes that migrate their clients when the virtual address moves.
func deployWithMigration(t *testing.T, extraConfig ...string) (env *testEnv, n1, n2 *machine) {
	t.Helper()
	if testing.Short() {
		t.Skip("starts machines")
	}
	certDir, err := os.MkdirTemp("", "keys")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(certDir) })
	ca, err := pki.New(certDir, "ca")
	if err == nil {
		err = ca.IssueFor("node", []byte{10, 78, 0, 11}, []byte{10, 78, 0, 12})
	}
	for _, file := range []string{"", "ca.pem", "node.pem", "node.key"} {
		err = errors.Join(err, os.Chmod(filepath.Join(certDir, file), 0o755))
	}
	if err != nil {
		t.Fatal(err)
	}
	env = deploy(t, "two-nodes.yaml", 2, append(extraConfig, fmt.Sprintf(`
handover:
  address: ":9122"
  peers: [10.78.0.11:9122, 10.78.0.12:9122]
  ca_file: %[1]s/ca.pem
  cert_file: %[1]s/node.pem
  key_file: %[1]s/node.key
`, certDir))...)
	env.machines[1].certDir = certDir
	return env, env.machines[0], env.machines[1]
}

// workload is a set of clients that each increment their own key as fast as possible. A skipped or
// repeated number means that a reply was lost or a command was executed twice.
type workload struct {
	env      *testEnv
	conns    []*connection
	stop     context.CancelFunc
	wg       sync.WaitGroup
	counters []counter
}

type counter struct {
	sync.Mutex
	n          int
	maxLatency time.Duration // since the last call of progress
	err        error
}

func (env *testEnv) startWorkload(size int) *workload {
	env.Helper()
	ctx, stop := context.WithCancel(context.Background())
	load := &workload{env: env, stop: stop, conns: make([]*connection, size), counters: make([]counter, size)}
	env.Cleanup(load.close)
	env.workloadCount++
	for i := range load.conns {
		load.conns[i] = env.dial()
	}
	for i, conn := range load.conns {
		load.wg.Go(func() { load.counters[i].run(ctx, conn, fmt.Sprintf("count:%d:%d", env.workloadCount, i)) })
	}
	return load
}

// dial opens an authenticated connection to the virtual address.
func (env *testEnv) dial() *connection {
	env.Helper()
	conn, err := env.lan.Client.DialContext(env.Context(), "tcp", netip.AddrPortFrom(env.vip, 6379).String())
	env.must(err)
	env.Cleanup(func() { conn.Close() })
	c := &connection{Conn: respclient.New(conn, replyTimeout)}
	c.expect(env, "+OK", "AUTH", password)
	return c
}

// expect sends a command and fails the test unless it gets this reply.
func (c *connection) expect(t testing.TB, reply string, command ...string) {
	t.Helper()
	if got, err := c.do(command...); err != nil || got != reply {
		t.Fatalf("%s: %q, %v", command, got, err)
	}
}

func (c *counter) run(ctx context.Context, conn *connection, key string) {
	for n := 1; ctx.Err() == nil; n++ {
		sentAt := time.Now()
		got, err := conn.do("INCR", key)
		if err == nil && got != fmt.Sprintf(":%d", n) {
			err = fmt.Errorf("wrong count: %s = %s, want %d", key, got, n)
		}
		c.Lock()
		if c.n, c.maxLatency = n, max(c.maxLatency, time.Since(sentAt)); err != nil {
			c.err = fmt.Errorf("at %d, after %v: %w", n, time.Since(sentAt), err)
			c.Unlock()
			return
		}
		c.Unlock()
	}
}

// awaitProgress waits until every client has made progress, and returns the highest latency since
// the previous call.
func (load *workload) awaitProgress() (maxLatency time.Duration) {
	load.env.Helper()
	initial := make([]int, len(load.counters))
	read := func(i int) int {
		n, latency := load.counters[i].progress(load.env)
		maxLatency = max(maxLatency, latency)
		return n
	}
	for i := range initial {
		initial[i] = read(i)
	}
	load.env.await("every client makes progress", func() error {
		for i := range initial {
			if read(i) < initial[i]+3 {
				return fmt.Errorf("client %d is stalled", i)
			}
		}
		return nil
	})
	return maxLatency
}

// progress returns the current count and the highest latency since the previous call. It fails the
// test if the client has failed.
func (c *counter) progress(env *testEnv) (n int, maxLatency time.Duration) {
	env.Helper()
	c.Lock()
	defer c.Unlock()
	if c.err != nil {
		env.Fatal(c.err)
	}
	maxLatency, c.maxLatency = c.maxLatency, 0
	return c.n, maxLatency
}

// failure returns the error that stopped the client, or nil if it is still running.
func (c *counter) failure() error {
	c.Lock()
	defer c.Unlock()
	return c.err
}

// close stops and disconnects all clients.
func (load *workload) close() {
	load.stop()
	load.wg.Wait()
	for _, conn := range load.conns {
		conn.close()
	}
}

// The address moves back and forth between the nodes, and clients notice only a pause. Finally one
// node is stopped and started again.
func TestClientsMigrateWithAddress(t *testing.T) {
	env, n1, n2 := deployWithMigration(t)
	// Migration must also work if the node forwards packets like a router.
	env.must(n1.InNamespace(func() error { return os.WriteFile("/proc/sys/net/ipv4/ip_forward", []byte("1"), 0o644) }))
	load := env.startWorkload(200)
	subscriber, blocked := env.dial(), env.dial()
	subscriber.expect(env, `*["subscribe" "news" :1]`, "SUBSCRIBE", "news")
	env.must(blocked.SendRaw("BLPOP queue 0\r\n"))
	load.awaitProgress()
	start := time.Now()
	for _, from := range []*machine{n1, n2, n1, n2} {
		from.yield("now owns the addresses; 202 clients migrated in")
		t.Logf("yield on %s: highest latency of %d clients: %v", from.Name, len(load.counters), load.awaitProgress())
	}
	n1.holdfast.Stop(t)
	env.owners.Await(t, "n2")
	t.Logf("n1 stops: highest latency of %d clients: %v", len(load.counters), load.awaitProgress())
	n1.setPriority(150)
	n1.startHoldfast()
	env.owners.Await(t, "n1")
	t.Logf("n1 restarts with a higher priority: highest latency of %d clients: %v", len(load.counters), load.awaitProgress())
	env.checkAddressMoves(start, 6)
	other := env.dial()
	other.expect(env, ":1", "PUBLISH", "news", "hello")
	other.expect(env, ":1", "RPUSH", "queue", "x")
	for conn, want := range map[*connection]string{subscriber: `*["message" "news" "hello"]`, blocked: `*["queue" "x"]`} {
		if got, err := conn.Next(); got.String() != want {
			env.Errorf("got %s, %v, want %s", got, err, want)
		}
	}
	t.Logf("the address had no owner for %v", env.owners.UnownedTime(start))
	st, err := n2.status()
	if env.must(err); st.Moves.Come != 606 || st.Moves.Gone != 606 || st.Moves.Ended != 0 {
		t.Errorf("Moves = %+v, want 606 clients in, 606 out and none closed", st.Moves)
	}
}

// If migration is not configured, yield still moves the address, and clients reconnect.
func TestYieldWithoutMigration(t *testing.T) {
	env, n1, n2 := deployTwoNodes(t)
	connections := env.app.connectionCount()
	for i, from := range []*machine{n1, n2} {
		from.yield("clients must reconnect")
		env.owners.Await(t, env.machines[1-i].Name)
		env.app.awaitProgress()
	}
	if n := env.app.connectionCount(); n != connections+2 {
		t.Errorf("the application reconnected %d times, want 2", n-connections)
	}
	n1.checkListedMoves(eventlog.AddressTaken, eventlog.AddressReleased, eventlog.AddressTaken)
	n2.checkListedMoves(eventlog.AddressTaken, eventlog.AddressReleased)
}

// yieldNotBegun matches the errors that come before a node touches the address or a client: the other
// node has not agreed, which a busy one may not do in time, or this one is not the owner yet.
var yieldNotBegun = regexp.MustCompile(`cannot yield vip redis: (dial tcp |\S+:\d+: )|does not own the addresses`)

// yieldOnce waits until both nodes are ready, and returns the result of the one move that begins.
// It calls prepare before each request.
func (m *machine) yieldOnce(prepare func()) (output string, err error) {
	m.env.Helper()
	m.env.await("the other node agrees to take the address", func() error {
		prepare()
		if output, err = m.runYield(); err != nil && yieldNotBegun.MatchString(output) {
			return fmt.Errorf("%w: %s", err, output)
		}
		return nil
	})
	return output, err
}

// yield moves the address from m to the other node, and checks the command's output.
func (m *machine) yield(wantOutput string) {
	m.env.Helper()
	if out, err := m.yieldOnce(func() {}); err != nil || !strings.Contains(out, wantOutput) {
		m.env.Fatalf("holdfast yield returned %q, %v", out, err)
	}
}

// runYield runs holdfast yield on the machine and returns its output.
func (m *machine) runYield() (output string, err error) {
	err = m.InNamespace(func() error {
		out, err := exec.Command(m.env.binary, "yield", "redis").CombinedOutput()
		output = string(out)
		return err
	})
	return output, err
}

// setPriority sets the VRRP priority that the machine's holdfast uses from its next start.
func (m *machine) setPriority(priority int) {
	m.env.Helper()
	m.reconfigure("router_id:", fmt.Sprintf("priority: %d\n    router_id:", priority))
}

// reconfigure applies pairs of old and new text to the machine's holdfast.yaml.
func (m *machine) reconfigure(replacements ...string) {
	m.env.Helper()
	text, err := os.ReadFile(m.path("holdfast.yaml"))
	m.env.must(err)
	m.env.must(os.WriteFile(m.path("holdfast.yaml"), []byte(strings.NewReplacer(replacements...).Replace(string(text))), 0o644))
}

// startFakePeer accepts one migration connection in place of the machine's holdfast. It answers
// each request with the next of messages, and then disconnects. The message "hang" makes it stop
// answering.
func (m *machine) startFakePeer(messages ...string) {
	m.env.Helper()
	cert, err := tls.LoadX509KeyPair(m.certDir+"/node.pem", m.certDir+"/node.key")
	m.env.must(err)
	l, err := m.Listen("tcp", ":9122")
	m.env.must(err)
	go func() {
		conn, err := l.Accept()
		l.Close()
		if err != nil {
			return
		}
		defer conn.Close()
		tlsConn := tls.Server(conn, &tls.Config{Certificates: []tls.Certificate{cert}})
		dec := json.NewDecoder(tlsConn)
		for _, reply := range messages {
			if dec.Decode(new(any)) != nil {
				return
			}
			if reply == "hang" {
				dec.Decode(new(any)) // blocks until the other node gives up
				return
			}
			tlsConn.Write([]byte(reply))
		}
	}()
}

// If the target node fails in any way before it resumes the clients, the source node keeps serving
// them.
func TestClientsStayWhenMigrationTargetFails(t *testing.T) {
	const ready, refusal = `{"Priority": 100, "Room": 1000}`, `{"Why": "does not like them"}`
	env, n1, n2 := deployWithMigration(t)
	load := env.startWorkload(50)
	start := time.Now()
	kill(&n2.holdfast)
	for _, failure := range []struct {
		name     string
		messages []string
	}{
		{"no reply to the greeting", []string{"hang"}},
		{"disconnects immediately", nil},
		{"refuses", []string{refusal}},
		{"no reply to the client snapshots", []string{ready, "hang"}},
		{"disconnects before accepting the clients", []string{ready}},
		{"cannot restore the clients", []string{ready, refusal}},
		{"cannot own the address", []string{ready, `{}`, refusal}},
	} {
		load.awaitProgress()
		n2.startFakePeer(failure.messages...)
		n1.Start(t, exec.Command(env.binary, "yield")).AwaitOutput(t, "cannot yield")
		t.Logf("%s: highest latency %v", failure.name, load.awaitProgress())
	}
	env.owners.Await(t, "n1")
	if overlap := env.owners.OverlapTime(start); overlap > 0 {
		t.Errorf("two nodes owned the address for %v", overlap)
	}

	// The target disappears after it is told to resume the clients. It may have resumed them, so
	// the source must close its copies of the connections.
	out, err := n1.yieldOnce(func() { n2.startFakePeer(ready, `{}`) })
	if err == nil || !strings.Contains(out, "stopped responding after it was told to resume") {
		t.Fatalf("holdfast yield returned %q, %v", out, err)
	}
	env.owners.Await(t, "n1")
	env.await("all client connections are closed", func() error {
		for i := range load.counters {
			if err := load.counters[i].failure(); err == nil || strings.Contains(err.Error(), "wrong count") {
				return fmt.Errorf("client %d: %v", i, err)
			}
		}
		return nil
	})
	env.startApplication(0)
}

// If the owner fails in any way before it commits the migration, the target node does not take the
// address.
func TestAddressStaysWhenMigrationSourceFails(t *testing.T) {
	env, n1, n2 := deployWithMigration(t)
	load := env.startWorkload(10)
	start := time.Now()
	cert, err := tls.LoadX509KeyPair(n2.certDir+"/node.pem", n2.certDir+"/node.key")
	env.must(err)
	greeting := fmt.Sprintf(`{"Speech": 1, "Form": %d, "Addresses": ["10.78.0.100"], "Serves": {"6379": "mymaster"}}`, proxy.SnapshotVersion)
	for message, want := range map[string]string{
		`{}`:                           "uses migration protocol version",
		greeting + ` [{}]`:             "invalid addresses for a TCP connection",
		greeting + ` nonsense`:         `"Room"`,
		greeting + ` []`:               "{}\n",
		`{"Addresses": ["10.0.0.1"]} `: "uses migration protocol version",
	} {
		env.await("the reply contains "+want, func() error {
			conn, err := n1.DialContext(t.Context(), "tcp", "10.78.0.12:9122")
			env.must(err)
			defer conn.Close() // simulates a crash of the owner
			conn.SetDeadline(time.Now().Add(10 * time.Second))
			tlsConn := tls.Client(conn, &tls.Config{Certificates: []tls.Certificate{cert}, InsecureSkipVerify: true})
			tlsConn.Write([]byte(message))
			received, b := "", make([]byte, 1000)
			for !strings.Contains(received, want) {
				n, err := tlsConn.Read(b)
				if received += string(b[:n]); err != nil {
					return fmt.Errorf("sent %s, received %q: %w", message, received, err)
				}
			}
			return nil
		})
	}
	anonymous, err := n1.DialContext(t.Context(), "tcp", "10.78.0.12:9122")
	env.must(err)
	defer anonymous.Close()
	tlsConn := tls.Client(anonymous, &tls.Config{InsecureSkipVerify: true})
	tlsConn.Write([]byte(greeting))
	if received, err := io.ReadAll(tlsConn); err == nil || len(received) > 0 {
		t.Errorf("a peer without a certificate received %q, %v, want only an error", received, err)
	}
	load.awaitProgress()
	env.checkAddressMoves(start, 0)
	n1.yield("now owns the addresses; 10 clients migrated")
	load.awaitProgress()
}
