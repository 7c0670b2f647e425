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
	"holdfast/sentinel/internal/machine"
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
		want   machine.Status
		reason string
	}{
		{"master", config.Login{}, func(*redistest.ScriptedNode) {}, machine.StatusMaster, "reports role:master"},
		{"replica", config.Login{}, func(n *redistest.ScriptedNode) {
			n.Update(func(st *redistest.NodeState) { st.Role, st.Master = "slave", "10.0.0.1:6379" })
		}, machine.StatusReplica, "reports role:slave and replicates from 10.0.0.1:6379"},
		{"replica with INFO forbidden", config.Login{}, func(n *redistest.ScriptedNode) {
			n.Update(func(st *redistest.NodeState) { st.Role, st.Master = "slave", "10.0.0.1:6379" })
			n.Handle("INFO", redistest.Error("NOPERM this user has no permissions to run the 'info' command"))
		}, machine.StatusReplica, "reports role:replica"},
		{"role changes during the probe", config.Login{}, func(n *redistest.ScriptedNode) {
			n.Handle("INFO", info("role:slave\r\n"))
		}, machine.StatusReplica, "reports role:slave"},
		{"version without HELLO", config.Login{}, func(n *redistest.ScriptedNode) {
			n.Handle("HELLO", redistest.Error("ERR unknown command 'HELLO'"))
		}, machine.StatusMaster, "reports role:master"},
		{"version without HELLO, with a login", login, func(n *redistest.ScriptedNode) {
			n.RequireAuth("holdfast", "secret")
			n.Handle("HELLO", redistest.Error("ERR unknown command 'HELLO'"))
		}, machine.StatusMaster, "reports role:master"},
		{"login", login, func(n *redistest.ScriptedNode) { n.RequireAuth("holdfast", "secret") }, machine.StatusMaster, "reports role:master"},
		{"loading", config.Login{}, func(n *redistest.ScriptedNode) {
			n.Handle("INFO", info("role:master\r\nloading:1\r\n"))
		}, machine.StatusLoading, "is loading"},
		{"login required", config.Login{}, func(n *redistest.ScriptedNode) { n.RequireAuth("", "secret") }, machine.StatusAuthRequired, "requires a login"},
		{"wrong password", login, func(n *redistest.ScriptedNode) { n.RequireAuth("holdfast", "another") }, machine.StatusAuthRequired, "WRONGPASS"},
		{"too many clients", config.Login{}, func(n *redistest.ScriptedNode) {
			n.Handle("HELLO", func(c *redistest.Conn, _ []string) {
				c.WriteError("ERR max number of clients reached")
				_ = c.Flush()
				c.Close()
			})
		}, machine.StatusRoleUnknown, "max number of clients"},
		{"protected", config.Login{}, func(n *redistest.ScriptedNode) {
			n.Handle("", redistest.Error("DENIED Redis is running in protected mode"))
			n.Handle("HELLO", nil)
			n.Handle("INFO", nil)
		}, machine.StatusRoleUnknown, "DENIED"},
		{"garbage", config.Login{}, func(n *redistest.ScriptedNode) {
			n.Handle("HELLO", redistest.Raw("HTTP/1.1 400 Bad Request\r\n\r\n"))
		}, machine.StatusRoleUnknown, "cannot query the role"},
		{"silent", config.Login{}, func(n *redistest.ScriptedNode) { n.SetSilent(true) }, machine.StatusTimeout, "did not reply"},
		{"partial reply", config.Login{}, func(n *redistest.ScriptedNode) {
			n.Handle("INFO", redistest.PartialReply("$400\r\n# Server\r\nrole:mas"))
		}, machine.StatusTimeout, "did not reply"},
		{"refused", config.Login{}, func(n *redistest.ScriptedNode) { n.RefuseConns() }, machine.StatusConnFailed, "connection refused"},
		{"connection closed", config.Login{}, func(n *redistest.ScriptedNode) { n.Handle("HELLO", redistest.Disconnect) }, machine.StatusConnFailed, "is unreachable"},
		{"reset", config.Login{}, func(n *redistest.ScriptedNode) {
			n.Handle("HELLO", func(c *redistest.Conn, _ []string) { c.Reset() })
		}, machine.StatusConnFailed, "is unreachable"},
	} {
		t.Run(c.name, func(t *testing.T) {
			n := redistest.NewScriptedNode(t)
			n.Update(func(st *redistest.NodeState) {
				st.RunID, st.Offset, st.Replicas = "abc", 42, []string{"10.0.0.2:6379", "10.0.0.3:6379"}
			})
			c.setup(n)
			p := prober{nodes: testServers(), login: c.login, timeout: 300 * time.Millisecond}.probe(t.Context(), n.Addr())
			if p.Status != c.want || !strings.Contains(p.Reason, c.reason) {
				t.Errorf("probe = %s, %q, want %s, %q", p.Status, p.Reason, c.want, c.reason)
			}
			if strings.Contains(p.Reason, "secret") {
				t.Errorf("the reason leaks the password: %q", p.Reason)
			}
			if p.Status == machine.StatusMaster && (p.RunID != "abc" || p.Offset != 42 || p.Attached != 2) {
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
	if got := p.probe(t.Context(), "10.0.0.1:6379"); got.Status != machine.StatusRoleUnknown {
		t.Errorf("unexpected probe status %s: %s", got.Status, got.Reason)
	}
	p.nodes.Dial = func(context.Context, string, string) (net.Conn, error) { return nil, syscall.EHOSTUNREACH }
	if got := p.probe(t.Context(), "10.0.0.1:6379"); got.Status != machine.StatusTimeout {
		t.Errorf("unexpected probe status %s: %s", got.Status, got.Reason)
	}
}

// A cancelled probe returns immediately.
func TestProbeReturnsOnCancel(t *testing.T) {
	n := redistest.NewScriptedNode(t)
	n.Handle("HELLO", redistest.Hang)
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan machine.Probe)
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
