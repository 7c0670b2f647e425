package sentinel

import (
	"context"
	"net"
	"strings"
	"syscall"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
	"holdfast/node"
)

func testServers() node.Servers {
	return node.Servers{Key: "redis.tls", Dial: (&net.Dialer{}).DialContext}
}

func TestProbeClassifiesNodeConditions(t *testing.T) {
	login := config.Login{Username: "holdfast", Password: "secret"}
	info := func(text string) redistest.Handler {
		return func(c *redistest.Conn, _ []string) { c.WriteBulkString(text) }
	}
	for _, c := range []struct {
		name   string
		login  config.Login
		setup  func(*redistest.ScriptedNode)
		want   probeStatus
		reason string
	}{
		{"master", config.Login{}, func(*redistest.ScriptedNode) {}, statusMaster, "reports role:master"},
		{"replica", config.Login{}, func(n *redistest.ScriptedNode) {
			n.Update(func(st *redistest.NodeState) { st.Role, st.Master = "slave", "10.0.0.1:6379" })
		}, statusReplica, "reports role:slave and replicates from 10.0.0.1:6379"},
		{"replica with INFO forbidden", config.Login{}, func(n *redistest.ScriptedNode) {
			n.Update(func(st *redistest.NodeState) { st.Role, st.Master = "slave", "10.0.0.1:6379" })
			n.Handle("INFO", redistest.Error("NOPERM this user has no permissions to run the 'info' command"))
		}, statusReplica, "reports role:replica"},
		{"role changes during the probe", config.Login{}, func(n *redistest.ScriptedNode) {
			n.Handle("INFO", info("role:slave\r\n"))
		}, statusReplica, "reports role:slave"},
		{"version without HELLO", config.Login{}, func(n *redistest.ScriptedNode) {
			n.Handle("HELLO", redistest.Error("ERR unknown command 'HELLO'"))
		}, statusMaster, "reports role:master"},
		{"version without HELLO, with a login", login, func(n *redistest.ScriptedNode) {
			n.RequireAuth("holdfast", "secret")
			n.Handle("HELLO", redistest.Error("ERR unknown command 'HELLO'"))
		}, statusMaster, "reports role:master"},
		{"login", login, func(n *redistest.ScriptedNode) { n.RequireAuth("holdfast", "secret") }, statusMaster, "reports role:master"},
		{"loading", config.Login{}, func(n *redistest.ScriptedNode) {
			n.Handle("INFO", info("role:master\r\nloading:1\r\n"))
		}, statusLoading, "is loading"},
		{"login required", config.Login{}, func(n *redistest.ScriptedNode) { n.RequireAuth("", "secret") }, statusAuthRequired, "requires a login"},
		{"wrong password", login, func(n *redistest.ScriptedNode) { n.RequireAuth("holdfast", "another") }, statusAuthRequired, "WRONGPASS"},
		{"too many clients", config.Login{}, func(n *redistest.ScriptedNode) {
			n.Handle("HELLO", func(c *redistest.Conn, _ []string) {
				c.WriteError("ERR max number of clients reached")
				_ = c.Flush()
				c.Close()
			})
		}, statusRoleUnknown, "max number of clients"},
		{"protected", config.Login{}, func(n *redistest.ScriptedNode) {
			n.Handle("", redistest.Error("DENIED Redis is running in protected mode"))
			n.Handle("HELLO", nil)
			n.Handle("INFO", nil)
		}, statusRoleUnknown, "DENIED"},
		{"garbage", config.Login{}, func(n *redistest.ScriptedNode) {
			n.Handle("HELLO", redistest.Raw("HTTP/1.1 400 Bad Request\r\n\r\n"))
		}, statusRoleUnknown, "cannot query the role"},
		{"silent", config.Login{}, func(n *redistest.ScriptedNode) { n.SetSilent(true) }, statusTimeout, "did not reply"},
		{"partial reply", config.Login{}, func(n *redistest.ScriptedNode) {
			n.Handle("INFO", redistest.PartialReply("$400\r\n# Server\r\nrole:mas"))
		}, statusTimeout, "did not reply"},
		{"refused", config.Login{}, func(n *redistest.ScriptedNode) { n.RefuseConns() }, statusConnFailed, "connection refused"},
		{"connection closed", config.Login{}, func(n *redistest.ScriptedNode) { n.Handle("HELLO", redistest.Disconnect) }, statusConnFailed, "is unreachable"},
		{"reset", config.Login{}, func(n *redistest.ScriptedNode) {
			n.Handle("HELLO", func(c *redistest.Conn, _ []string) { c.Reset() })
		}, statusConnFailed, "is unreachable"},
	} {
		t.Run(c.name, func(t *testing.T) {
			n := redistest.NewScriptedNode(t)
			n.Update(func(st *redistest.NodeState) {
				st.RunID, st.Offset, st.Replicas = "abc", 42, []string{"10.0.0.2:6379", "10.0.0.3:6379"}
			})
			c.setup(n)
			p := prober{nodes: testServers(), login: c.login, timeout: 300 * time.Millisecond}.probe(t.Context(), n.Addr())
			if p.status != c.want || !strings.Contains(p.reason, c.reason) {
				t.Errorf("probe = %s, %q, want %s, %q", p.status, p.reason, c.want, c.reason)
			}
			if strings.Contains(p.reason, "secret") {
				t.Errorf("the reason leaks the password: %q", p.reason)
			}
			if p.status == statusMaster && (p.RunID != "abc" || p.Offset != 42 || p.attached != 2) {
				t.Errorf("probe = %+v, want run id abc, offset 42 and 2 replicas", p)
			}
			if c.name != "partial reply" { // that handler hangs without reading
				eventually(t, "the connection is closed", func() bool { return n.ConnCount() == 0 })
			}
		})
	}
}

// Running out of file descriptors locally does not mean that the master is down.
func TestProbeDistinguishesLocalDialErrors(t *testing.T) {
	p := prober{timeout: time.Second, nodes: node.Servers{
		Dial: func(context.Context, string, string) (net.Conn, error) {
			return nil, &net.OpError{Op: "dial", Net: "tcp", Err: syscall.EMFILE}
		},
	}}
	if got := p.probe(t.Context(), "10.0.0.1:6379"); got.status != statusRoleUnknown {
		t.Errorf("unexpected probe status %s: %s", got.status, got.reason)
	}
	p.nodes.Dial = func(context.Context, string, string) (net.Conn, error) { return nil, syscall.EHOSTUNREACH }
	if got := p.probe(t.Context(), "10.0.0.1:6379"); got.status != statusTimeout {
		t.Errorf("unexpected probe status %s: %s", got.status, got.reason)
	}
}

// A cancelled probe returns immediately.
func TestProbeReturnsOnCancel(t *testing.T) {
	n := redistest.NewScriptedNode(t)
	n.Handle("HELLO", redistest.Hang)
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan probeResult)
	go func() { done <- prober{nodes: testServers(), timeout: time.Hour}.probe(ctx, n.Addr()) }()
	if _, err := n.AwaitCommand(t.Context(), "HELLO"); err != nil {
		t.Fatal(err)
	}
	cancel()
	select {
	case <-done:
	case <-time.After(testTimeout):
		t.Fatal("the probe did not return after it was cancelled")
	}
}
