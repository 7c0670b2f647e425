package vip

import "testing"

func TestDeprecatedFitFieldMapsToStanding(t *testing.T) {
	s := newScenario(t)
	for _, c := range []struct {
		name     string
		fitness  Fitness
		standing Standing
		state    State
	}{
		{"fit", Fitness{Fit: true}, Able, Backup},
		{"unfit", Fitness{Why: "no master"}, Barred, Fault},
		{"with a standing", Fitness{Fit: true, Standing: Lesser}, Lesser, Backup},
		{"able, then barred by the caller", Fitness{Fit: true, Proved: s.now, Why: "maintenance"}, Barred, Fault},
		{"helpless, then barred by the caller", Fitness{Fit: true, Waits: true, Why: "maintenance"}, Barred, Fault},
	} {
		m := newMachine(s.vip, letterAddr("B"), s.now)
		if m.onFitness(s.now, c.fitness); m.fitness.Standing != c.standing || m.state != c.state {
			t.Errorf("%s: standing, state = %s, %s; want %s, %s", c.name, m.fitness.Standing, m.state, c.standing, c.state)
		}
	}
}
