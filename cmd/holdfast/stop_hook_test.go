package main

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/rig"
	"holdfast/internal/testkit/suite"
)

// At shutdown, the Sentinel that leads the failover may stop right after the hook.
func TestStopHookReturnsWhenTheSentinelsHaveFinished(t *testing.T) {
	suite.FullOnly(t, "waits for three Sentinels to discover each other")
	cluster := redistest.New(t, redistest.Options{Replicas: 2, Sentinels: 3})
	p := startProcess(t, cluster, "")
	p.awaitReadyz(t, http.StatusOK, "ready")
	if err := rig.Poll(t.Context(), pollInterval, func() error {
		_, err := p.RunCommand(t.Context(), "switchover", "--dry-run")
		return err
	}); err != nil {
		t.Fatal(err)
	}
	out, err := p.RunCommand(t.Context(), "switchover", "--if-local", "--timeout", "2m")
	if err != nil || strings.Contains(out, "has not finished") {
		t.Fatalf("%v\n%s", err, out)
	}
	for _, s := range cluster.Sentinels {
		info, err := s.Do(t.Context(), "INFO", "sentinel")
		if err != nil || strings.Contains(fmt.Sprint(info), "address="+cluster.Nodes[0].Addr+",") {
			t.Errorf("the Sentinel at %s has not switched to the new master: %v\n%v", s.Addr, err, info)
		}
	}
}
