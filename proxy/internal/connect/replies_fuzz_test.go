package connect

import (
	"testing"
	"testing/synctest"
	"time"

	"holdfast/config"
	"holdfast/internal/testkit/replyfuzz"
	"holdfast/proxy/command"
	"holdfast/sentinel"
)

// FuzzDamagedReplies runs handshakes with a node that sends wrong replies. None may panic.
func FuzzDamagedReplies(f *testing.F) {
	replyfuzz.Fuzz(f, 200, func(t *testing.T, m *replyfuzz.Mutator) {
		synctest.Test(t, func(t *testing.T) {
			cluster := replyfuzz.NewCluster(m)
			for _, purpose := range []Purpose{Shared, Exclusive, Control} {
				h := handshake{Spec: Spec{Purpose: purpose, RESP3: purpose == Exclusive, Timeout: time.Minute, View: &sentinel.View{Master: replyfuzz.First}, Role: config.RoleMaster, Server: new(Server),
					Plan: Plan{Login: config.Login{Password: "word"}, Steps: []command.Step{{What: "database", Cmd: command.Encode("SELECT", "1"), Replies: 1}}}}}
				h.Server.Scripts.ObserveScript([]byte("return 1"), true, nil)
				conn, _ := cluster.Dial(t.Context(), "tcp", replyfuzz.First)
				conn.SetDeadline(time.Now().Add(h.Timeout))
				if err := h.run(t.Context(), conn); m.Intact && err != nil {
					t.Errorf("with intact replies: %v", err)
				}
				conn.Close()
			}
		})
	})
}
