package doctor

import (
	"slices"
	"strings"
	"testing"

	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/redistest/oldserver"
	"holdfast/node"
)

func TestOldServerIsReported(t *testing.T) {
	for _, c := range []struct{ server, want, unwanted string }{
		{"3.2", "replication ids", "Redis 5.0"},
		{"4.0", "CLIENT UNBLOCK", "replication ids"},
		{"5.0", "RESP3", "CLIENT UNBLOCK"},
		{redistest.Redis60, "Redis 6.0", "RESP3"},
		{redistest.Redis62, "", ""},
	} {
		t.Run(c.server, func(t *testing.T) {
			var n *redistest.Node
			if strings.HasPrefix(c.server, "redis") {
				n = redistest.New(t, redistest.Options{Server: redistest.RequireServer(t, c.server)}).Nodes[0]
			} else {
				n = &redistest.Node{Addr: oldserver.Imitate(t, redistest.New(t, redistest.Options{}).Nodes[0], c.server)}
			}
			polled, m := pollRealNodes(t, n)
			s := healthySnapshot("m")
			s.Sentinel.Masters[0].View, s.Nodes = m.View, polled.Nodes
			got := slices.DeleteFunc(s.Troubles(), func(t Trouble) bool { return t.ID != "server-old" })
			if c.want == "" && len(got) > 0 || c.want != "" && (len(got) != 1 || !strings.Contains(got[0].Text, c.want) || strings.Contains(got[0].Text, c.unwanted)) {
				t.Errorf("troubles = %v, want %q without %q", got, c.want, c.unwanted)
			}
		})
	}
}

func TestOldServerGetsCommandsThatItKnows(t *testing.T) {
	s := healthySnapshot("m")
	s.Nodes = []Node{{Master: "m", Address: "b:1", Version: node.Version{Major: 4}}}
	m := s.Sentinel.Masters[0]
	var query, demotion, setting Trouble
	s.suggestSentinelQuery(&query, m, "REPLICAS")
	s.suggestDemotion(&demotion, m, "b:1")
	s.suggestSetting(&setting, m, "replica-priority", "100", "b:1")
	for want, got := range map[string]string{"SENTINEL SLAVES": query.Command, "SLAVEOF": demotion.Command, "slave-priority": setting.Command} {
		if !strings.Contains(got, want) {
			t.Errorf("command = %q, want %s", got, want)
		}
	}
}
