package doctor

import (
	"slices"
	"strings"
	"testing"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
)

func TestEvictionByUseWithReplicaReads(t *testing.T) {
	master := redistest.New(t, redistest.Options{}).Nodes[0]
	replicaReads := config.Listener{Address: ":2", Master: "m", Reads: config.FromReplicas}
	for _, c := range []struct {
		policy, maxmemory string
		listener          config.Listener
		want              string // a part of the text; "" if there is no trouble
	}{
		{"allkeys-lru", "1gb", replicaReads, "allkeys-lru but does not see the reads of listener :2 (reads: replicas)"},
		{"volatile-lfu", "1gb", replicaReads, "volatile-lfu"},
		{"allkeys-lfu", "1gb", config.Listener{Master: "m", Role: config.RoleReplica}, "(role: replica)"},
		{"allkeys-lru", "0", replicaReads, ""},
		{"volatile-ttl", "1gb", replicaReads, ""},
		{"noeviction", "1gb", replicaReads, ""},
		{"allkeys-lru", "1gb", config.Listener{Master: "m"}, ""},
		{"allkeys-lru", "1gb", config.Listener{Master: "another", Reads: config.FromReplicas}, ""},
	} {
		for name, value := range map[string]string{"maxmemory-policy": c.policy, "maxmemory": c.maxmemory} {
			if _, err := master.Do(t.Context(), "CONFIG", "SET", name, value); err != nil {
				t.Fatal(err)
			}
		}
		polled, m := pollRealNodes(t, master)
		s := healthySnapshot("m")
		s.Sentinel.Masters[0].View, s.Nodes, s.Listeners = m.View, polled.Nodes, []config.Listener{{Master: "m"}, c.listener}
		troubles := slices.DeleteFunc(s.Troubles(), func(t Trouble) bool { return t.ID != "eviction-misses-reads" })
		if c.want == "" && len(troubles) > 0 || c.want != "" && (len(troubles) != 1 || !strings.Contains(troubles[0].Text, c.want)) {
			t.Errorf("%s, maxmemory %s: troubles = %v, want %q", c.policy, c.maxmemory, troubles, c.want)
		}
	}
}
