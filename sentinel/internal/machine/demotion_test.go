package machine

import (
	"testing"

	"holdfast/internal/nodeinfo"
)

// Each failed safety check prevents the demotion, and so preserves the old master's data.
func TestFailedSafetyCheckPreventsDemotion(t *testing.T) {
	d := Demotion{OldMaster: "A", NewMaster: "B", RunID: "r1", AckedOffset: 100}
	for _, c := range []struct {
		name   string
		change func(oldProbe, newProbe *Probe)
		want   string
	}{
		{"safe", func(_, _ *Probe) {}, ""},
		{"unrelated", func(_, newProbe *Probe) { newProbe.History.PrevID = "x" }, "the data on B was not replicated from A"},
		{"behind", func(_, newProbe *Probe) { newProbe.History.PrevOffset = 98 }, "B is missing 2 bytes that another replica of A had received"},
		{"empty", func(_, newProbe *Probe) { newProbe.Keys = 0 }, "B is empty and A has 5 keys"},
		{"both empty", func(oldProbe, newProbe *Probe) { oldProbe.Keys, newProbe.Keys = 0, 0 }, ""},
	} {
		oldProbe := Probe{Info: nodeinfo.Info{RunID: "r1", Keys: 5, History: nodeinfo.History{ID: "a"}}}
		newProbe := Probe{Info: nodeinfo.Info{Keys: 5, History: nodeinfo.History{ID: "b", PrevID: "a", PrevOffset: 100}}}
		c.change(&oldProbe, &newProbe)
		if got := d.UnsafeReason(oldProbe, newProbe); got != c.want {
			t.Errorf("%s: unsafeReason = %q", c.name, got)
		}
	}
}
