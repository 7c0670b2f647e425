package eventlog

import (
	"maps"
	"slices"
)

// State is what a reload passes to the successor, as JSON.
type State struct {
	Events []Event       `json:"Events,omitempty"` // oldest first
	Open   []openTrouble `json:"Open,omitempty"`
}

// Export returns the state for a successor.
func (l *Log) Export() State {
	l.mu.Lock()
	defer l.mu.Unlock()
	return State{slices.Clone(l.events), slices.Collect(maps.Values(l.open))}
}

// Inherit adds the events of the predecessor. It may be called again with a later state.
func (l *Log) Inherit(s State) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, e := range s.Events {
		e.inherited = true
		l.add(e)
	}
	if !l.firstObserved.IsZero() {
		return // this process follows the troubles itself by now
	}
	l.open = make(map[subject]openTrouble, len(s.Open))
	for _, t := range s.Open {
		t.inherited = true
		l.open[t.Began.subject()] = t
	}
}
