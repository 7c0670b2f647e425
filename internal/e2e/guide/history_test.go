//go:build linux

package guide

import (
	"encoding/json"
	"slices"

	"holdfast/internal/eventlog"
	"holdfast/internal/testkit/rig"
)

// checkListedMoves compares the moves of the virtual address in the machine's history, oldest first.
func (m *machine) checkListedMoves(want ...eventlog.Kind) {
	m.env.Helper()
	var events []eventlog.Event
	_, body, err := rig.Get(m.env.Context(), m.Host.Host, "http://127.0.0.1:9121/history")
	m.env.must(err)
	m.env.must(json.Unmarshal([]byte(body), &events))
	var got []eventlog.Kind
	for _, e := range slices.Backward(events) {
		if e.Kind == eventlog.AddressTaken || e.Kind == eventlog.AddressReleased {
			got = append(got, e.Kind)
		}
	}
	if !slices.Equal(got, want) {
		m.env.Errorf("%s lists the moves %q, want %q:\n%s", m.Name, got, want, body)
	}
}
