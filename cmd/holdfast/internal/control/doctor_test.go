package control

import (
	"strings"
	"testing"

	"holdfast/doctor"
)

func TestTroublesOfRunningHoldfastAreMerged(t *testing.T) {
	trouble := func(id doctor.ID, text string) doctor.Trouble {
		return doctor.Trouble{ID: id, Severity: doctor.Kinds()[id], Master: "m", Text: text}
	}
	type list = []doctor.Trouble
	for name, c := range map[string]struct {
		examined list
		running  Running
		want     string
	}{
		"found by both":    {list{trouble("hold-short", "new")}, Running{Troubles: list{trouble("hold-short", "old")}}, "warning new [hold-short]"},
		"really unserved":  {list{trouble("master-unserved", "could not")}, Running{Troubles: list{trouble("master-unserved", "is not")}}, "critical is not [master-unserved]"},
		"fixed since poll": {nil, Running{Troubles: list{trouble("writes-refused", "x")}}, "no trouble was found"},
		"not examined": {list{trouble("checks-skipped", "s")}, Running{Troubles: list{trouble("writes-refused", "x")}},
			"critical the running holdfast reports: x [writes-refused] warning s [checks-skipped]"},
		"first release": {nil, Running{NotReady: []string{"a"}, Troubles: list{{Text: "b"}, {Text: "a"}}},
			"critical the running holdfast reports: a warning the running holdfast reports: b"},
	} {
		if got := strings.Join(strings.Fields(doctor.Format(mergeTroubles(c.examined, c.running.troubles()))), " "); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestTroublesOfRunningHoldfastCannotForgeOutput(t *testing.T) {
	const forged = "a\nb\x1b[2J"
	got := doctor.Format(Running{Troubles: []doctor.Trouble{{ID: forged, Severity: forged, Text: forged, Command: forged}}}.troubles())
	if strings.Count(got, "\n") != 1 || strings.Contains(got, "\x1b") || !strings.HasPrefix(got, "warning ") {
		t.Errorf("got %q", got)
	}
}
