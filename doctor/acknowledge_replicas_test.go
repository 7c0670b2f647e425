package doctor

import (
	"strings"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/suite"
	"holdfast/proxy"
	"holdfast/sentinel"
)

func TestReplicasThatDoNotConfirmAreExplained(t *testing.T) {
	priority := func(i, p int) change { return changeReplica(i, func(r *sentinel.Replica) { r.Priority = p }) }
	down := changeReplica(0, func(r *sentinel.Replica) { r.Flags = "s_down,slave" })
	third := func(flags string, priority int) change {
		return func(_ *Snapshot, m *sentinel.MasterStats) {
			m.Replicas = append(m.Replicas, sentinel.Replica{Address: "d:1", Flags: flags, LinkUp: true, Sync: "online", Priority: priority})
		}
	}
	tool := third("slave,disconnected", 100)
	for name, c := range map[string]struct {
		acknowledge      config.Replicas
		attached, usable int
		changes          []change
		id               ID
		want, wantNot    string
	}{
		"priority 0":          {2, 2, 1, []change{priority(0, 0)}, "acknowledge-short", "b:1 has replica-priority 0", "migration"},
		"priority 0 is left":  {1, 2, 1, []change{priority(0, 0)}, "writes-stop", "b:1 has replica-priority 0", "CONFIG SET"},
		"priority 0 is extra": {1, 3, 2, []change{third("slave", 0)}, "", "", ""},
		"priority 0 stays":    {1, 3, 2, []change{third("slave", 0), priority(0, 1)}, "acknowledge-unequal", "-h b -p 1 CONFIG SET", "-h d"},
		"down":                {2, 2, 1, []change{down}, "acknowledge-short", "b:1 does not answer the Sentinels", "migration"},
		"unlisted tool":       {3, 3, 2, nil, "acknowledge-short", "migration tool", ""},
		"unlisted tool left":  {2, 3, 2, nil, "writes-stop", "migration tool", ""},
		"unlisted tool extra": {1, 3, 2, nil, "", "", ""},
		"listed tool":         {3, 3, 2, []change{tool}, "acknowledge-short", "d:1 does not answer the Sentinels", ""},
		"listed tool extra":   {1, 3, 2, []change{tool, priority(0, 1), priority(1, 1)}, "", "", ""},
		"hidden replica":      {1, 3, 3, nil, "acknowledge-unequal", "replica-announced no", ""},
	} {
		s, l := healthySnapshot("m"), &troubleList{}
		s.Proxy.Listeners = []proxy.ListenerStats{{Address: ":1", Master: "m", Acknowledge: c.acknowledge, AcknowledgeWithout: config.Refuse}}
		m := &s.Sentinel.Masters[0]
		m.AttachedReplicas, m.ReplicaSet = c.attached, &sentinel.ReplicaSet{ObservedAt: s.Now, Usable: c.usable}
		for _, change := range c.changes {
			change(&s, m)
		}
		s.checkAcknowledge(l, *m)
		var id ID
		for _, trouble := range l.troubles {
			id += trouble.ID
		}
		if got := Format(l.troubles); id != c.id || !strings.Contains(got, c.want) || c.wantNot != "" && strings.Contains(got, c.wantNot) {
			t.Errorf("%s: want %q with %q and without %q, got:\n%s", name, c.id, c.want, c.wantNot, got)
		}
	}
}

func TestNoCommandRaisesPriority0(t *testing.T) {
	t.Parallel()
	d := deploy(t, redistest.Options{Replicas: 1, Sentinels: 1, Priorities: []int{100, 0}, DownAfter: time.Minute})
	d.cfg.Listeners[0].Acknowledge = 1
	d.waitForTroubles("promotion-impossible replica-priority 0")
	if got := Format(Examine(t.Context(), d.cfg, false)); strings.Contains(got, "SET replica-priority") {
		t.Error(got)
	}
}

func TestWritesRefusedForPriority0AreExplained(t *testing.T) {
	suite.Slow(t)
	t.Parallel()
	d := deploy(t, redistest.Options{Replicas: 2, Sentinels: 1, Priorities: []int{100, 100, 0}})
	d.cfg.Listeners[0].Acknowledge = 1
	reason := d.Nodes[2].Addr + " has replica-priority 0"
	d.waitForTroubles("writes-stop " + reason)
	inst := d.startHoldfast()
	d.Nodes[1].Kill()
	inst.waitForTrouble("acknowledge-short", reason)
}
