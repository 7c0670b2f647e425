//go:build linux

package main

import (
	"testing"

	"holdfast/resp"
)

func TestReplicaShare(t *testing.T) {
	before := "cmdstat_getex:calls=7,usec=1\r\ncmdstat_set:calls=50,usec=9\r\n"
	after := "cmdstat_getex:calls=7,usec=1\r\ncmdstat_get:calls=25,usec=3\r\ncmdstat_set:calls=60,usec=9\r\n"
	if got := replicaShare(before, after, 110); got == nil || *got != 75 {
		t.Errorf("share = %v, want 75", got)
	}
	if got := replicaShare(before, after, 10); got != nil {
		t.Errorf("share without reads = %v, want none", *got)
	}
}

func TestRandomKeysSpreadWrites(t *testing.T) {
	c := withRandomKeys(withReplicaReads(getClass("", "", smallValueSize, 50, 1), 1), 10_000)
	s, seeded := c.newScript(), map[string]bool{}
	for _, seed := range c.seedCommands() {
		seeded[string(resp.Args(nil, seed[0])[1])] = true
	}
	keys, writes := map[string]map[string]bool{"GET": {}, "SET": {}}, 0
	for step := range s.steps {
		args := resp.Args(nil, s.batch(step, 1))
		if keys[string(args[0])][string(args[1])] = true; !seeded[string(args[1])] {
			t.Fatalf("%s is not in the data set", args[1])
		}
		if string(args[0]) == "SET" {
			writes++
		}
	}
	if writes < 160 || writes > 240 || len(keys["SET"]) < writes*9/10 || len(keys["GET"]) < 8000 {
		t.Errorf("%d of %d commands write %d keys, and the others read %d", writes, s.steps, len(keys["SET"]), len(keys["GET"]))
	}
	if distance := c.firstStep(1, s.steps) - c.firstStep(0, s.steps); distance != s.steps/c.conns {
		t.Errorf("connections start %d steps apart", distance)
	}
}
