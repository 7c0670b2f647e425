package sentinel

import (
	"fmt"
	"strings"
	"testing"

	"holdfast/internal/testkit/redistest"
)

func TestDryRunWarnsOfDifferentVersions(t *testing.T) {
	for _, c := range []struct{ master, replica, want string }{
		{"redis_version:7.0.2", "redis_version:7.0.15", ""},
		{"redis_version:7.0.15", "redis_version:8.0.6", "(Redis 8.0) is promoted, there is no way back"},
		{"redis_version:7.2.4", "redis_version:7.2.4\r\nvalkey_version:9.0.0", "(Valkey 9.0) is promoted, there is no way back"},
		{"redis_version:8.0.6", "redis_version:7.0.15", "(Redis 7.0) is promoted, writes may be lost"},
	} {
		cluster := newMockCluster(t, 3)
		replica := redistest.NewScriptedNode(t)
		for _, sentinel := range cluster.sentinels {
			listReplica(sentinel, replica.Addr(), nil)
		}
		setInfo := func(n *redistest.ScriptedNode, fields string) {
			fields += "\r\nmaster_link_status:up\r\nmaster_replid:aa\r\nmaster_repl_offset:5\r\nslave_repl_offset:5\r\n"
			n.Handle("INFO", redistest.Raw(fmt.Sprintf("$%d\r\n%s\r\n", len(fields), fields)))
		}
		setInfo(cluster.master, c.master+"\r\nrole:master")
		setInfo(replica, c.replica+"\r\nrole:slave")
		s := newTestSwitchover(t, cluster, cluster.master.Addr())
		var said string
		s.DryRun, s.Say = true, func(line string) { said += line + "\n" }
		if err := s.check(t.Context()); err != nil || !strings.Contains(said, c.want) || strings.Contains(said, "warning") != (c.want != "") {
			t.Errorf("%q to %q: %v\n%swant %q", c.master, c.replica, err, said, c.want)
		}
	}
}
