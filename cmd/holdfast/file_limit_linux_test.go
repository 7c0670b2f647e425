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

	"holdfast/internal/testkit/pki"
	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/respclient"
	"holdfast/internal/testkit/rig"
	"holdfast/internal/testkit/suite"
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
	env := &fileLimitEnv{T: t, cluster: startCluster(t, redistest.Options{Replicas: 1, DownAfter: 5 * time.Second, Args: []string{"--databases", "256"}}), limit: files, addrs: map[string]string{}}
	var err error
	if env.ca, err = pki.New(t.TempDir(), "ca"); err != nil {
		t.Fatal(err)
	}
	env.must(env.ca.Issue("server"))
	text := fmt.Sprintf("sentinel: {addresses: [%q]}\nlisteners:\n", env.cluster.SentinelAddrs()[0])
	for _, kind := range kinds {
		setting := "mode: " + kind
		switch kind {
		case "tls":
			setting = fmt.Sprintf("tls: {cert_file: %s, key_file: %s}", env.ca.File("server.pem"), env.ca.File("server.key"))
		case "replica":
			setting = "role: replica"
		}
		env.addrs[kind] = freeAddr(t)
		text += fmt.Sprintf("  - {address: %q, master: %s, %s}\n", env.addrs[kind], env.cluster.MasterName(), setting)
	}
	env.Holdfast = rig.New(t, rig.Options{Config: text, Prepare: func(cmd *exec.Cmd) {
		cmd.Path, cmd.Args = "/bin/sh", append([]string{"sh", "-c", fmt.Sprintf(`ulimit -n %d && exec "$0" "$@"`, files)}, cmd.Args...)
	}})
	env.must(env.AwaitReady(t.Context()))
	return env
}

func (env *fileLimitEnv) must(err error) {
	env.Helper()
	if err != nil {
		env.Fatal(err)
	}
}

func (env *fileLimitEnv) dial(kind string) *respclient.Conn {
	env.Helper()
	c, err := net.Dial("tcp", env.addrs[kind])
	env.must(err)
	env.Cleanup(func() { c.Close() })
	if kind == "tls" {
		c = tls.Client(c, &tls.Config{RootCAs: env.ca.Pool(), ServerName: "localhost"})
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
func (env *fileLimitEnv) connectUntilRefused(kind string) (admitted []*respclient.Conn) {
	env.Helper()
	for range env.limit {
		c := env.dial(kind)
		switch got := replyOrError(c, "PING"); {
		case got == "+PONG\r\n":
			admitted = append(admitted, c)
		case got == maxClientsReply, kind == "tls" && !strings.Contains(got, "timeout") && got[0] != '-':
			return admitted
		default:
			env.Fatalf("client %d got %q", len(admitted)+1, got)
		}
	}
	env.Fatal("no client was refused")
	return nil
}

// failOver triggers a failover and checks that holdfast follows it while /healthz keeps responding.
func (env *fileLimitEnv) failOver() {
	env.Helper()
	env.must(env.cluster.Failover(env.Context()))
	next := env.cluster.Nodes[1]
	env.must(env.Await(env.Context(), func() error {
		var st struct {
			Masters []struct{ Address, State string }
		}
		if code, _, err := env.Get(env.Context(), "/healthz"); code != 200 {
			env.Fatalf("/healthz returned %d, %v; want 200", code, err)
		}
		if err := env.Status(env.Context(), &st); err != nil || st.Masters[0].Address != next.Addr || st.Masters[0].State != "serving" {
			return fmt.Errorf("%v, %v", st, err)
		}
		return nil
	}))
}

func (env *fileLimitEnv) wantWritesSucceed(clients []*respclient.Conn) {
	env.Helper()
	for i, c := range clients {
		if got := replyOrError(c, "SET", "k", "v"); got != "+OK\r\n" {
			env.Fatalf("client %d of %d got %q", i+1, len(clients), got)
		}
	}
	if strings.Contains(env.Holdfast.Log(), "too many open files") {
		env.Error("holdfast ran out of file descriptors")
	}
}

func (env *fileLimitEnv) awaitTrouble(id string) {
	env.Helper()
	env.must(env.Await(env.Context(), func() error {
		if _, body, err := env.Get(env.Context(), "/status"); !strings.Contains(body, `"`+id+`"`) {
			return fmt.Errorf("the status has no trouble %s (%v)", id, err)
		}
		return nil
	}))
}

func TestFileLimitCapsIdleClients(t *testing.T) {
	suite.Slow(t)
	t.Parallel()
	env := startWithFileLimit(t, 1024, "shared")
	clients := env.connectUntilRefused("shared")
	if len(clients) < 800 {
		t.Errorf("only %d clients were admitted", len(clients))
	}
	env.must(env.AwaitLog(t.Context(), fmt.Sprintf(`"max_clients":%d`, len(clients))))
	env.awaitTrouble("files-few")
	env.awaitTrouble("clients-turned-away")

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
	env.failOver()
	env.wantWritesSucceed(clients)

	clients[0].Close()
	env.must(env.Await(t.Context(), func() error {
		if got := replyOrError(env.dial("shared"), "PING"); got != "+PONG\r\n" {
			return fmt.Errorf("after a client disconnected, a new client got %q", got)
		}
		return nil
	}))
}

// Each client of these listeners needs a second descriptor no later than its first command.
func TestFileLimitReservesDedicatedConnections(t *testing.T) {
	t.Parallel()
	env := startWithFileLimit(t, 256, "shared", "dedicated", "tunnel", "replica")
	clients := []*respclient.Conn{env.dial("shared")}
	reader := env.dial("replica")
	for range 20 {
		clients = append(clients, env.dial("dedicated"))
	}
	env.must(env.Await(t.Context(), func() error {
		var st struct{ Proxy struct{ Clients int } }
		if err := env.Status(t.Context(), &st); st.Proxy.Clients != len(clients)+1 {
			return fmt.Errorf("%v, %v", st, err)
		}
		return nil
	}))
	env.connectUntilRefused("tunnel")
	clients = append(clients, env.connectUntilRefused("dedicated")...)
	clients = append(clients, env.connectUntilRefused("shared")...)
	env.wantWritesSucceed(clients)
	if got := replyOrError(reader, "PING"); got != "+PONG\r\n" {
		t.Errorf("the client of the replica got %q", got)
	}
	env.failOver()
	env.wantWritesSucceed(clients)
}

func TestFileLimitRefusesExcessSubscribers(t *testing.T) {
	t.Parallel()
	env := startWithFileLimit(t, 256, "shared")
	clients := env.connectUntilRefused("shared")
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
	env.wantWritesSucceed(writers)
	if got := replyOrError(writers[1], "SELECT", "1"); got != "+OK\r\n" {
		t.Errorf("SELECT got %q", got)
	}
	env.connectUntilRefused("shared")
	env.failOver()
	env.wantWritesSucceed(writers)
	env.must(env.Await(t.Context(), func() error {
		if got := replyOrError(writers[0], "PUBLISH", "news", "hello"); got != fmt.Sprintf(":%d\r\n", len(subscribers)) {
			return fmt.Errorf("PUBLISH to %d subscribers got %q", len(subscribers), got)
		}
		return nil
	}))
}

// Each database needs a separate shared connection.
func TestFileLimitIsRespectedWithManyDatabases(t *testing.T) {
	t.Parallel()
	env := startWithFileLimit(t, 256, "shared")
	clients := env.connectUntilRefused("shared")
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
	env.failOver()
	env.wantWritesSucceed(served[:1])
}

func TestFileLimitIsNotExhaustedByUnfinishedHandshakes(t *testing.T) {
	t.Parallel()
	env := startWithFileLimit(t, 256, "tls")
	clients := []*respclient.Conn{env.dial("tls")}
	env.wantWritesSucceed(clients)
	for range 2 * env.limit {
		env.dial("tls") // sends nothing, so the handshake never starts
	}
	env.must(env.Await(t.Context(), func() error {
		c := env.dial("tls")
		if got := replyOrError(c, "PING"); got != "+PONG\r\n" {
			return fmt.Errorf("a client that completes its handshake got %q", got)
		}
		clients = append(clients, c)
		return nil
	}))
	env.failOver()
	env.wantWritesSucceed(clients)
}

func TestFileLimitIsRespectedDuringReload(t *testing.T) {
	suite.Slow(t)
	t.Parallel()
	for _, kind := range []string{"dedicated", "tls"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			env := startWithFileLimit(t, 256, kind)
			clients := env.connectUntilRefused(kind)
			for _, c := range clients[:10] { // free descriptors for some relays, but not for all
				c.Close()
			}
			clients = clients[10:]
			out, err := env.RunCommand(t.Context(), "reload")
			env.must(err)
			if kind == "dedicated" && !strings.Contains(out, fmt.Sprint(len(clients), " clients handed over")) {
				t.Errorf("want all %d clients handed over, got: %s", len(clients), out)
			}
			clients = append(clients, env.connectUntilRefused(kind)...)
			env.failOver()
			env.wantWritesSucceed(clients)
			for _, pid := range append(env.Successors(), env.Pid()) {
				if open, _ := os.ReadDir(fmt.Sprintf("/proc/%d/fd", pid)); len(open) > env.limit-32 {
					t.Errorf("process %d has %d files open", pid, len(open))
				}
			}
		})
	}
}
