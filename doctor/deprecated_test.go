package doctor

import (
	"encoding/json"
	"slices"
	"testing"
)

func TestTroubleUnmarshalsStringsAndObjects(t *testing.T) {
	var got []Trouble
	err := json.Unmarshal([]byte(`[ "draining", {"id": "sentinel-tilt", "severity": "warning", "text": "in TILT"}]`), &got)
	want := []Trouble{{Text: "draining"}, {ID: "sentinel-tilt", Severity: Warning, Text: "in TILT"}}
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("Unmarshal = %#v, %v; want both troubles", got, err)
	}
	if err := json.Unmarshal([]byte(`[7]`), &got); err == nil {
		t.Error("Unmarshal accepted a number")
	}
}
