package main

import (
	"crypto/tls"
	"fmt"
	"net"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"holdfast/internal/pki"
	"holdfast/internal/redistest"
	"holdfast/internal/respclient"
	"holdfast/internal/rig"
)

const maxClientsReply = "-ERR max number of clients reached\r\n"

// fileLimitEnv is a cluster and a holdfast with a low open file limit and the default max_clients.
type fileLimitEnv struct {
	*testing.T
	*rig.Holdfast
	cluster *redistest.Cluster
	ca      *pki.Authority
	limit   int
	addrs   map[string]string // listener addresses, by kind
}

// startWithFileLimit starts a holdfast with one listener per kind. A kind is a mode, "tls" or
// "replica".
func startWithFileLimit(t *testing.T, files int, kinds ...string) *fileLimitEnv {
	t.Helper()
	h := &fileLimitEnv{T: t, cluster: startCluster(t, redistest.Options{Replicas: 1, DownAfter: 5 * time.Second, Args: []string{"--databases", "256"}}), limit: files, addrs: map[string]string{}}
	var err error
	if h.ca, err = pki.New(t.TempDir(), "ca"); err != nil {
		t.Fatal(err)
	}
	h.must(h.ca.Issue("server"))
	text := fmt.Sprintf("sentinel: {addresses: [%q]}\nlisteners:\n", h.cluster.SentinelAddrs()[0])
	for _, kind := range kinds {
		setting := "mode: " + kind
		switch kind {
		case "tls":
			setting = fmt.Sprintf("tls: {cert_file: %s, key_file: %s}", h.ca.File("server.pem"), h.ca.File("server.key"))
		case "replica":
			setting = "role: replica"
		}
		h.addrs[kind] = freeAddr(t)
		text += fmt.Sprintf("  - {address: %q, master: %s, %s}\n", h.addrs[kind], h.cluster.MasterName(), setting)
	}
	h.Holdfast = rig.New(t, rig.Options{Config: text, Prepare: func(cmd *exec.Cmd) {
		cmd.Path, cmd.Args = "/bin/sh", append([]string{"sh", "-c", fmt.Sprintf(`ulimit -n %d && exec "$0" "$@"`, files)}, cmd.Args...)
	}})
	h.must(h.AwaitReady(t.Context()))
	return h
}

func (h *fileLimitEnv) must(err error) {
	h.Helper()
	if err != nil {
		h.Fatal(err)
	}
}

func (h *fileLimitEnv) dial(kind string) *respclient.Conn {
	h.Helper()
	c, err := net.Dial("tcp", h.addrs[kind])
	h.must(err)
	h.Cleanup(func() { c.Close() })
	if kind == "tls" {
		c = tls.Client(c, &tls.Config{RootCAs: h.ca.Pool(), ServerName: "localhost"})
	}
	return respclient.New(c, testTimeout/2)
}

// replyOrError returns the reply to a command, or the error of the connection.
func replyOrError(c *respclient.Conn, args ...string) string {
	c.Send(args...)
	frame, err := c.Frame()
	if err != nil {
		return err.Error()
	}
	return frame
}

// connectUntilRefused connects clients until one is refused, and returns those that were admitted.
func (h *fileLimitEnv) connectUntilRefused(kind string) (admitted []*respclient.Conn) {
	h.Helper()
	for range h.limit {
		c := h.dial(kind)
		switch got := replyOrError(c, "PING"); {
		case got == "+PONG\r\n":
			admitted = append(admitted, c)
		case got == maxClientsReply, kind == "tls" && !strings.Contains(got, "timeout") && got[0] != '-':
			return admitted
		default:
			h.Fatalf("client %d got %q", len(admitted)+1, got)
		}
	}
	h.Fatal("no client was refused")
	return nil
}

// failOver triggers a failover and checks that holdfast follows it while /healthz keeps responding.
func (h *fileLimitEnv) failOver() {
	h.Helper()
	h.must(h.cluster.Failover(h.Context()))
	next := h.cluster.Nodes[1]
	h.must(h.Await(h.Context(), func() error {
		var st struct {
			Masters []struct{ Address, State string }
		}
		if code, _, err := h.Get(h.Context(), "/healthz"); code != 200 {
			h.Fatalf("/healthz returned %d, %v; want 200", code, err)
		}
		if err := h.Status(h.Context(), &st); err != nil || st.Masters[0].Address != next.Addr || st.Masters[0].State != "serving" {
			return fmt.Errorf("%v, %v", st, err)
		}
		return nil
	}))
}

func (h *fileLimitEnv) wantWritesSucceed(clients []*respclient.Conn) {
	h.Helper()
	for i, c := range clients {
		if got := replyOrError(c, "SET", "k", "v"); got != "+OK\r\n" {
			h.Fatalf("client %d of %d got %q", i+1, len(clients), got)
		}
	}
	if strings.Contains(h.Holdfast.Log(), "too many open files") {
		h.Error("holdfast ran out of file descriptors")
	}
}

func (h *fileLimitEnv) awaitTrouble(id string) {
	h.Helper()
	h.must(h.Await(h.Context(), func() error {
		if _, body, err := h.Get(h.Context(), "/status"); !strings.Contains(body, `"`+id+`"`) {
			return fmt.Errorf("the status has no trouble %s (%v)", id, err)
		}
		return nil
	}))
}

func TestFileLimitWithIdleClients(t *testing.T) {
	t.Parallel()
	h := startWithFileLimit(t, 1024, "shared")
	clients := h.connectUntilRefused("shared")
	if len(clients) < 800 {
		t.Errorf("only %d clients were admitted", len(clients))
	}
	h.must(h.AwaitLog(t.Context(), fmt.Sprintf(`"max_clients":%d`, len(clients))))
	h.awaitTrouble("files-few")
	h.awaitTrouble("clients-turned-away")

	// These transactions briefly need more upstream connections than the limit allows.
	for _, c := range clients {
		c.Queue("MULTI")
		c.Send("EXEC")
	}
	for i, c := range clients {
		multi, _ := c.Frame()
		if exec, err := c.Frame(); exec != "*0\r\n" {
			t.Fatalf("the transaction of client %d got %q %q, %v", i+1, multi, exec, err)
		}
	}
	h.failOver()
	h.wantWritesSucceed(clients)

	clients[0].Close()
	h.must(h.Await(t.Context(), func() error {
		if got := replyOrError(h.dial("shared"), "PING"); got != "+PONG\r\n" {
			return fmt.Errorf("after a client disconnected, a new client got %q", got)
		}
		return nil
	}))
}

// Each client of these listeners needs a second descriptor no later than its first command.
func TestFileLimitWithDedicatedConnections(t *testing.T) {
	t.Parallel()
	h := startWithFileLimit(t, 256, "shared", "dedicated", "tunnel", "replica")
	clients := []*respclient.Conn{h.dial("shared")}
	reader := h.dial("replica")
	for range 20 {
		clients = append(clients, h.dial("dedicated"))
	}
	h.must(h.Await(t.Context(), func() error {
		var st struct{ Proxy struct{ Clients int } }
		if err := h.Status(t.Context(), &st); st.Proxy.Clients != len(clients)+1 {
			return fmt.Errorf("%v, %v", st, err)
		}
		return nil
	}))
	h.connectUntilRefused("tunnel")
	clients = append(clients, h.connectUntilRefused("dedicated")...)
	clients = append(clients, h.connectUntilRefused("shared")...)
	h.wantWritesSucceed(clients)
	if got := replyOrError(reader, "PING"); got != "+PONG\r\n" {
		t.Errorf("the client of the replica got %q", got)
	}
	h.failOver()
	h.wantWritesSucceed(clients)
}

func TestFileLimitWhenAdmittedClientsSubscribeOrBlock(t *testing.T) {
	t.Parallel()
	h := startWithFileLimit(t, 256, "shared")
	clients := h.connectUntilRefused("shared")
	writers, clients := clients[:2], clients[2:]
	for i, c := range clients {
		if i%2 == 0 {
			c.Send("SUBSCRIBE", "news")
		} else {
			c.Queue("PING")
			c.Send("BLPOP", "jobs", "0")
		}
	}
	var subscribers []*respclient.Conn
	refused := 0
	for i := 0; i < len(clients); i += 2 {
		switch got, err := clients[i].Frame(); {
		case got == maxClientsReply:
			refused++
		case strings.Contains(got, "subscribe"):
			subscribers = append(subscribers, clients[i])
		default:
			t.Fatalf("SUBSCRIBE got %q, %v", got, err)
		}
	}
	if refused == 0 || len(subscribers) == 0 {
		t.Fatalf("%d refused and %d subscribed, want some of each", refused, len(subscribers))
	}
	h.wantWritesSucceed(writers)
	if got := replyOrError(writers[1], "SELECT", "1"); got != "+OK\r\n" {
		t.Errorf("SELECT got %q", got)
	}
	h.connectUntilRefused("shared")
	h.failOver()
	h.wantWritesSucceed(writers)
	h.must(h.Await(t.Context(), func() error {
		if got := replyOrError(writers[0], "PUBLISH", "news", "hello"); got != fmt.Sprintf(":%d\r\n", len(subscribers)) {
			return fmt.Errorf("PUBLISH to %d subscribers got %q", len(subscribers), got)
		}
		return nil
	}))
}

// Each database needs a separate shared connection.
func TestFileLimitWithManyDatabases(t *testing.T) {
	t.Parallel()
	h := startWithFileLimit(t, 256, "shared")
	clients := h.connectUntilRefused("shared")
	for i, c := range clients {
		c.Queue("SELECT", fmt.Sprint(i))
		c.Send("PING")
	}
	var served []*respclient.Conn
	for _, c := range clients {
		got, err := c.Frame()
		if got == "+OK\r\n" {
			got, err = c.Frame()
		}
		if got == "+PONG\r\n" {
			served = append(served, c)
		} else if got != maxClientsReply {
			t.Fatalf("got %q, %v", got, err)
		}
	}
	h.failOver()
	h.wantWritesSucceed(served[:1])
}

func TestFileLimitWithUnfinishedHandshakes(t *testing.T) {
	t.Parallel()
	h := startWithFileLimit(t, 256, "tls")
	clients := []*respclient.Conn{h.dial("tls")}
	h.wantWritesSucceed(clients)
	for range 2 * h.limit {
		h.dial("tls") // sends nothing, so the handshake never starts
	}
	h.must(h.Await(t.Context(), func() error {
		c := h.dial("tls")
		if got := replyOrError(c, "PING"); got != "+PONG\r\n" {
			return fmt.Errorf("a client that completes its handshake got %q", got)
		}
		clients = append(clients, c)
		return nil
	}))
	h.failOver()
	h.wantWritesSucceed(clients)
}

func TestFileLimitDuringReload(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"dedicated", "tls"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			h := startWithFileLimit(t, 256, kind)
			clients := h.connectUntilRefused(kind)
			for _, c := range clients[:10] { // free descriptors for some relays, but not for all
				c.Close()
			}
			clients = clients[10:]
			out, err := h.RunCommand(t.Context(), "reload")
			h.must(err)
			if kind == "dedicated" && !strings.Contains(out, fmt.Sprint(len(clients), " clients handed over")) {
				t.Errorf("want all %d clients handed over, got: %s", len(clients), out)
			}
			clients = append(clients, h.connectUntilRefused(kind)...)
			h.failOver()
			h.wantWritesSucceed(clients)
			for _, pid := range append(h.Successors(), h.Pid()) {
				if open, _ := os.ReadDir(fmt.Sprintf("/proc/%d/fd", pid)); len(open) > h.limit-32 {
					t.Errorf("process %d has %d files open", pid, len(open))
				}
			}
		})
	}
}
