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
	w := started(t, "")
	for _, n := range w.Nodes {
		if _, err := n.Do(t.Context(), "CONFIG", "SET", "replica-priority", "0", "appendonly", "yes"); err != nil {
			t.Fatal(err)
		}
	}
	for _, s := range w.Sentinels { // else they ask for priorities every ten seconds
		if _, err := s.Do(t.Context(), "SENTINEL", "DEBUG", "info-period", "200"); err != nil {
			t.Fatal(err)
		}
	}
	line := w.log.await(t, "promotion-impossible")
	if !strings.Contains(line, "all replicas have replica-priority 0") {
		t.Error(line)
	}
	code, out, said := call(t, "doctor", "-c", w.file, "--json")
	var all []doctor.Trouble
	if err := json.Unmarshal([]byte(out), &all); err != nil || code != doomed {
		t.Fatalf("%d %v %s%s", code, err, out, said)
	}
	if len(all) != 1 || all[0].ID != "promotion-impossible" || !strings.HasSuffix(all[0].Command, "CONFIG SET replica-priority 100") {
		t.Errorf("%+v", all)
	}
	if code, said := w.switchover("--dry-run"); code != failed || !strings.Contains(said, "has replica-priority 0") || !strings.Contains(said, "trouble: master mymaster: all replicas") {
		t.Errorf("a dry run: %d %s", code, said)
	}
	if _, err := w.Sentinels[0].Do(t.Context(), "SENTINEL", "FAILOVER", "mymaster"); err == nil || !strings.HasPrefix(err.Error(), "NOGOODSLAVE") {
		t.Errorf("Sentinel itself: %v", err)
	}

	mend := strings.Fields(all[0].Command)
	n := w.NodeAt(mend[2] + ":" + mend[4])
	if _, err := n.Do(t.Context(), "CONFIG", "SET", "replica-priority", "100"); err != nil {
		t.Fatal(err)
	}
	for end := time.Now().Add(patience); ; { // until the Sentinels have asked again
		code, out, said := call(t, "doctor", "-c", w.file)
		if code == fine && out == "no trouble was found\n" {
			break
		}
		if time.Now().After(end) {
			t.Fatalf("once mended: %d %s%s", code, out, said)
		}
	}
	if code, _, _ := call(t, "doctor", "-c", "/nowhere"); code != misusage {
		t.Errorf("without a configuration: %d", code)
	}
}

// A holdfast that is started twice by mistake names the other.
func TestStartedTwice(t *testing.T) {
	c := cluster(t, redistest.Options{})
	first := start(t, c, "")
	first.awaitProbe(t, 200, "ready")
	second := configureAt(t, c, first.address, first.health, "")
	second.run(t, nil)
	second.log.await(t, "started twice", fmt.Sprintf(`"pid":%d,`, first.Pid()))
}

// Not every web server at health.address is a holdfast.
func TestDoctorFindsAStrangerAtTheHealthAddress(t *testing.T) {
	health, _ := answering(t, 200, `{"pid": 7}`)
	p := configureAt(t, cluster(t, redistest.Options{}), address(t), health, "")
	if _, out, _ := call(t, "doctor", "-c", p.file); !strings.Contains(out, "cannot listen on health.address") {
		t.Error(out)
	}
}
