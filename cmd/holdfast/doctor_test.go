package main

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"holdfast/doctor"
	"holdfast/internal/redistest"
)

// What would make the next failover fail is found before, by whoever asks: the doctor, the
// running process, a dry run, and then Sentinel itself.
func TestDoctor(t *testing.T) {
	env := startSwitchoverEnv(t, "")
	for _, n := range env.Nodes {
		if _, err := n.Do(t.Context(), "CONFIG", "SET", "replica-priority", "0", "appendonly", "yes"); err != nil {
			t.Fatal(err)
		}
	}
	for _, s := range env.Sentinels { // else they ask for priorities every ten seconds
		if _, err := s.Do(t.Context(), "SENTINEL", "DEBUG", "info-period", "200"); err != nil {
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
		t.Fatalf("%d %v %s%s", code, err, out, output)
	}
	if len(troubles) != 1 || troubles[0].ID != "promotion-impossible" || !strings.HasSuffix(troubles[0].Command, "CONFIG SET replica-priority 100") {
		t.Errorf("%+v", troubles)
	}
	if code, output := env.switchover("--dry-run"); code != exitFailure || !strings.Contains(output, "has replica-priority 0") || !strings.Contains(output, "trouble: master mymaster: all replicas") {
		t.Errorf("a dry run: %d %s", code, output)
	}
	if _, err := env.Sentinels[0].Do(t.Context(), "SENTINEL", "FAILOVER", "mymaster"); err == nil || !strings.HasPrefix(err.Error(), "NOGOODSLAVE") {
		t.Errorf("Sentinel itself: %v", err)
	}

	fixCommand := strings.Fields(troubles[0].Command)
	n := env.NodeAt(fixCommand[2] + ":" + fixCommand[4])
	if _, err := n.Do(t.Context(), "CONFIG", "SET", "replica-priority", "100"); err != nil {
		t.Fatal(err)
	}
	for deadline := time.Now().Add(testTimeout); ; { // until the Sentinels have asked again
		code, out, output := runCLI(t, "doctor", "-c", env.file)
		if code == exitOK && out == "no trouble was found\n" {
			break
		}
		if time.Now().After(deadline) {
			t.Fatalf("once mended: %d %s%s", code, out, output)
		}
	}
	if code, _, _ := runCLI(t, "doctor", "-c", "/nowhere"); code != exitUsage {
		t.Errorf("without a configuration: %d", code)
	}
}

// A holdfast that is started twice by mistake names the other.
func TestSecondInstanceLogsPIDOfFirst(t *testing.T) {
	c := startCluster(t, redistest.Options{})
	first := startProcess(t, c, "")
	first.awaitReadyz(t, 200, "ready")
	second := newProcessAt(t, c, first.address, first.health, "")
	second.start(t, nil)
	second.log.await(t, "started twice", fmt.Sprintf(`"pid":%d,`, first.Pid()))
}

// Not every web server at health.address is a holdfast.
func TestDoctorDetectsOtherServerAtHealthAddress(t *testing.T) {
	health, _ := fakeHealthServer(t, 200, `{"pid": 7}`)
	p := newProcessAt(t, startCluster(t, redistest.Options{}), freeAddr(t), health, "")
	if _, out, _ := runCLI(t, "doctor", "-c", p.file); !strings.Contains(out, "cannot listen on health.address") {
		t.Error(out)
	}
}
