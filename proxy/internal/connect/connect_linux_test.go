package connect

import (
	"fmt"
	"net"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
	"holdfast/node"
	"holdfast/proxy/command"
	"holdfast/proxy/internal/sys"
	"holdfast/sentinel"
)

func TestOpen(t *testing.T) {
	step := func(name string) Plan {
		return Plan{Steps: []command.Step{{Cmd: command.Encode(name), Replies: 1, What: name}}}
	}
	for _, c := range []struct {
		name, role string
		spec       Spec
		wantErr    string
	}{
		{"master", "master", Spec{Plan: step("ALLOWED")}, ""},
		{"wrong role", "replica", Spec{}, "reports role:replica"},
		{"a tunnel has no handshake", "replica", Spec{Purpose: Tunnel}, ""},
		{"refused state", "master", Spec{Plan: step("DENIED")}, "DENIED refused: -NOPERM no"},
		{"fallback", "master", Spec{Plan: step("DENIED"), Fallback: step("ALLOWED")}, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			server := redistest.NewScriptedNode(t)
			server.Handle("HELLO", func(conn *redistest.Conn, _ []string) {
				conn.WriteRaw(fmt.Appendf(nil, "*4\r\n$2\r\nid\r\n:7\r\n$4\r\nrole\r\n$%d\r\n%s\r\n", len(c.role), c.role))
			})
			server.Handle("ALLOWED", redistest.OK)
			server.Handle("DENIED", func(conn *redistest.Conn, _ []string) { conn.WriteError("NOPERM no") })
			spec := c.spec
			spec.Nodes, spec.Timeout = node.Servers{Dial: new(net.Dialer).DialContext}, 10*time.Second
			spec.View, spec.Role, spec.Server = &sentinel.View{Master: server.Addr()}, config.RoleMaster, new(Server)
			conn, err := Open(t.Context(), spec)
			if err != nil {
				if err.Error() != c.wantErr || conn.FD != -1 {
					t.Fatalf("Open = descriptor %d, error %q; want error %q", conn.FD, err, c.wantErr)
				}
				return
			}
			defer sys.Close(conn.FD)
			if c.wantErr != "" {
				t.Fatalf("Open succeeded, want error %q", c.wantErr)
			}
			if spec.Purpose != Tunnel && (conn.ID != 7 || !conn.RoleVerified) {
				t.Errorf("id = %d, role verified = %v; want 7, true", conn.ID, conn.RoleVerified)
			}
		})
	}
}
