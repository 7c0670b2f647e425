package machine

import (
	"testing"

	"holdfast/config"
)

func TestConfirm(t *testing.T) {
	type acks = []ReplicaAck
	const target, all = 100, config.AckAll
	onlyA := ReplicaSet{canTakeOver: map[string]bool{"a": true}}
	for name, c := range map[string]struct {
		set  ReplicaSet
		acks acks
		n    config.Replicas
		want Confirmation
	}{
		"the fastest of two":   {ReplicaSet{}, acks{{"a", 50}, {"b", 100}}, 1, Confirmation{100, 2, 1, "", 1}},
		"two of three":         {ReplicaSet{}, acks{{"a", 50}, {"b", 100}, {"c", 70}}, 2, Confirmation{70, 3, 2, "", 2}},
		"all":                  {ReplicaSet{}, acks{{"a", 50}, {"b", 100}}, all, Confirmation{50, 2, 2, "", 2}},
		"all of none":          {ReplicaSet{}, nil, all, Confirmation{0, 0, 1, "", 1}},
		"loading":              {ReplicaSet{}, acks{{"a", 0}, {"b", 100}}, all, Confirmation{100, 1, 1, "", 1}},
		"older":                {ReplicaSet{older: []string{"b"}}, acks{{"a", 50}, {"b", 100}}, 1, Confirmation{50, 1, 1, "", 2}},
		"silent":               {ReplicaSet{silent: acks{{"a", 50}}}, acks{{"a", 50}}, 1, Confirmation{0, 0, 1, "", 1}},
		"no longer silent":     {ReplicaSet{silent: acks{{"a", 50}}}, acks{{"a", 60}}, 1, Confirmation{60, 1, 1, "", 1}},
		"down, without INFO":   {ReplicaSet{silent: acks{{"a", anyOffset}}}, acks{{"a", 60}}, 1, Confirmation{0, 0, 1, "", 1}},
		"down, but confirming": {ReplicaSet{silent: acks{{"a", anyOffset}}}, acks{{"a", 100}}, 1, Confirmation{100, 1, 1, "", 1}},
		"required":             {ReplicaSet{required: []string{"a"}}, acks{{"b", 100}, {"c", 100}}, all, Confirmation{0, 2, 3, "a", 3}},
		"b cannot take over":   {onlyA, acks{{"a", 50}, {"b", 100}}, 1, Confirmation{50, 1, 1, "", 1}},
		"b alone":              {onlyA, acks{{"b", 100}}, 1, Confirmation{0, 0, 1, "", 1}},
		"b alone, for all":     {onlyA, acks{{"b", 100}}, all, Confirmation{0, 0, 1, "", 1}},
		"all waits for b":      {onlyA, acks{{"a", 100}, {"b", 50}}, all, Confirmation{50, 2, 2, "", 2}},
		"required by all only": {ReplicaSet{required: []string{"a"}}, acks{{"b", 100}}, 1, Confirmation{100, 1, 1, "", 1}},
	} {
		if got := c.set.Confirm(c.acks, c.n, target); got != c.want {
			t.Errorf("%s: got %+v, want %+v", name, got, c.want)
		}
	}
}

func TestPendingFirstAckIsNoShortage(t *testing.T) {
	s := newScenario(t)
	s.play("set nodes\n0 watch s1\n0 A replies master link B link C\n0 B replies replica of A\n0 C replies replica of A priority 10\n" +
		"0 s1 reports A epoch 1 quorum 1 replicas B C\n100 wait")
	s.m.verified.replicas[1].Offset = 0
	s.play("200 wait\n300 wait")
	if set := s.last.ReplicaSet; set.Lacks(config.AckAll) || len(set.required) != 2 {
		t.Errorf("set = %+v, want both replicas required, and no shortage", set)
	}
}

// After repeated partial resynchronizations, the master's list looks as it does during a load.
func TestReplicaKnowsBestWhetherItIsLoading(t *testing.T) {
	for reply, loading := range map[string]bool{"replies replica of A": false, "replies replica": true, "hangs": true} {
		s := newScenario(t)
		s.play("set nodes\n0 watch s1\n0 A replies master link B\n0 B " + reply + "\n0 s1 reports A epoch 1 replicas B\n2100 wait")
		link := &s.m.verified.replicas[0]
		link.Offset, link.loading, link.unackedSince = 0, true, s.start
		if s.play("2200 wait"); s.last.Replicas[0].Loading != loading {
			t.Errorf("B %s: %+v", reply, s.last.Replicas[0])
		}
	}
}
