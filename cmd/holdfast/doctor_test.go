package main

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"holdfast/doctor"
	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/suite"
)

// A setting that would make the next failover fail is reported in advance by the running process,
// by doctor and by a dry run. Sentinel confirms that the failover would fail.
func TestDoctorPredictsFailedFailover(t *testing.T) {
	suite.Slow(t)
	env := startSwitchoverEnv(t, "")
	for _, n := range env.Nodes {
		if _, err := n.Do(t.Context(), "CONFIG", "SET", "replica-priority", "0", "appendonly", "yes"); err != nil {
			t.Fatal(err)
		}
	}
	for _, s := range env.Sentinels { // by default Sentinels read priorities only every ten seconds
		if _, err := s.Do(t.Context(), "SENTINEL", "DEBUG", "info-period", "200"); err != nil {
			t.Fatal(err)
		}
		if _, err := s.Do(t.Context(), "SENTINEL", "SET", "mymaster", "down-after-milliseconds", "9000"); err != nil { // see detection-slow
			t.Fatal(err)
		}
	}
	line := env.log.await(t, "promotion-impossible")
	if !strings.Contains(line, "all replicas have replica-priority 0") {
		t.Error(line)
	}
	code, out, output := runCLI(t, "doctor", "-c", env.file, "--json")
	var troubles []doctor.Trouble
	if err := json.Unmarshal([]byte(out), &troubles); err != nil || code != exitAtRisk {
		t.Fatalf("doctor: exit code %d, error %v, output: %s%s", code, err, out, output)
	}
	if len(troubles) != 1 || troubles[0].ID != "promotion-impossible" || troubles[0].Command != "" {
		t.Errorf("troubles = %+v, want only promotion-impossible, and no command that raises a priority", troubles)
	}
	if code, output := env.switchover("--dry-run"); code != exitFailure || !strings.Contains(output, "has replica-priority 0") || !strings.Contains(output, "trouble: master mymaster: all replicas") {
		t.Errorf("dry run: exit code %d, output: %s", code, output)
	}
	if _, err := env.Sentinels[0].Do(t.Context(), "SENTINEL", "FAILOVER", "mymaster"); err == nil || !strings.HasPrefix(err.Error(), "NOGOODSLAVE") {
		t.Errorf("SENTINEL FAILOVER: %v, want NOGOODSLAVE", err)
	}

	if _, err := env.Nodes[1].Do(t.Context(), "CONFIG", "SET", "replica-priority", "100"); err != nil {
		t.Fatal(err)
	}
	for deadline := time.Now().Add(testTimeout); ; { // until the Sentinels have read the new priority
		code, out, output := runCLI(t, "doctor", "-c", env.file)
		if code == exitOK && strings.HasSuffix(out, ": read a key from mymaster\nno trouble was found\n") {
			break
		}
		if time.Now().After(deadline) {
			t.Fatalf("after the fix: exit code %d, output: %s%s", code, out, output)
		}
	}
	if code, _, _ := runCLI(t, "doctor", "-c", "/nowhere"); code != exitUsage {
		t.Errorf("missing configuration: exit code %d, want 2", code)
	}
}

// A holdfast that is started twice by mistake logs the PID of the first instance.
func TestSecondInstanceLogsPIDOfFirst(t *testing.T) {
	c := startCluster(t, redistest.Options{})
	first := startProcess(t, c, "")
	first.awaitReadyz(t, 200, "ready")
	second := newProcessAt(t, c, first.address, first.health, "")
	second.start(t, nil)
	second.log.await(t, "started twice", fmt.Sprintf(`"pid":%d,`, first.Pid()))
}

// An unrelated web server at health.address must not be mistaken for a holdfast.
func TestDoctorDetectsOtherServerAtHealthAddress(t *testing.T) {
	healthAddr := serveOtherProgram(t, 200, `{"pid": 7}`)
	p := newProcessAt(t, startCluster(t, redistest.Options{}), freeAddr(t), healthAddr, "")
	if _, out, _ := runCLI(t, "doctor", "-c", p.file); !strings.Contains(out, "cannot listen on "+healthAddr+" (health.address)") || !strings.Contains(out, "redis_exporter") {
		t.Error(out)
	}
}
