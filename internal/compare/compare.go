// Package compare looks for what differs from a direct connection: it has clients
// say the same at random to a server and, through holdfast, to another that is
// equal, and compares all bytes that come back, the ends of connections, and what
// has become of the servers.
//
// Its invariants: a turn begins when everything that comes of the one before has
// come, on both sides; so the order of events is the talk's. What is random by
// nature is made equal in normal.go, and what docs/compatibility.md says to differ
// is not said, or forgiven, in known.go: nowhere else.
package compare

import (
	"context"
	"errors"
	"fmt"
	"io"
	"regexp"
	"time"

	"holdfast/config"
)

// Config says what to run.
type Config struct {
	Duration       time.Duration
	Seed           uint64         // of the first talk; the next has the next
	MaxScenarios   int            // at most; 0: as many as there is time for
	Server         string         // the program; "": as redistest.Options has it
	Mode           config.Mode    // of holdfast's listener; "": shared
	Loops          int            // of holdfast; 0: 1
	Password       bool           // the listener has one, as the servers have
	MaxDifferences int            // differences that are looked for; 0: 1
	Ignore         *regexp.Regexp // differences whose text it matches are passed over; nil: none
	Out            io.Writer      // progress and differences
	Log            io.Writer      // of holdfast
}

func (cfg Config) withDefaults() Config {
	if cfg.Mode == "" {
		cfg.Mode = config.Shared
	}
	if cfg.Loops == 0 {
		cfg.Loops = 1
	}
	if cfg.MaxDifferences == 0 {
		cfg.MaxDifferences = 1
	}
	if cfg.Out == nil {
		cfg.Out = io.Discard
	}
	if cfg.Log == nil {
		cfg.Log = io.Discard
	}
	return cfg
}

func (cfg Config) ignores(diff string) bool { return cfg.Ignore != nil && cfg.Ignore.MatchString(diff) }

// Report is what came of a run.
type Report struct {
	Scenarios, Steps, Commands int
	Differences                []Difference
	Unreproduced               int // others, that did not come again: on a busy machine an answer may be late
}

// Difference is the smallest talk that was found to show one.
type Difference struct {
	Seed         uint64
	Scenario     Scenario
	Description  string
	Unreproduced bool // it did not come again in five more tries, with more time for each answer
}

func (d Difference) String() string {
	note := ""
	if d.Unreproduced {
		note = " (once, and not again)"
	}
	return fmt.Sprintf("seed %d%s:\n%s=> %s\n", d.Seed, note, d.Scenario, d.Description)
}

// Run compares talks made up at random. An error means that it could not go on.
func Run(ctx context.Context, cfg Config) (*Report, error) {
	cfg = cfg.withDefaults()
	w, err := newTestEnv(ctx, cfg)
	if err != nil {
		return nil, err
	}
	defer w.close()
	rep := &Report{}
	lastProgressAt := time.Now()
	for deadline, seed := time.Now().Add(cfg.Duration), cfg.Seed; time.Now().Before(deadline) && ctx.Err() == nil; seed++ {
		if cfg.MaxScenarios > 0 && rep.Scenarios == cfg.MaxScenarios {
			break
		}
		scenario := RandomScenario(seed)
		if cfg.Password {
			scenario = scenario.withLogins()
		}
		rep.Scenarios++
		for _, t := range scenario {
			rep.Steps++
			rep.Commands += len(t.Commands)
		}
		diff, err := w.compare(scenario, searchTimeout)
		if err != nil {
			return rep, fmt.Errorf("seed %d: %w, of\n%s", seed, err, scenario)
		}
		if diff != "" && !cfg.ignores(diff) {
			d := w.minimize(ctx, scenario, diff)
			if d.Seed = seed; cfg.ignores(d.String()) {
				continue
			}
			fmt.Fprintln(cfg.Out, d)
			if d.Unreproduced {
				rep.Unreproduced++
				continue
			}
			if rep.Differences = append(rep.Differences, d); len(rep.Differences) == cfg.MaxDifferences {
				break
			}
		}
		if time.Since(lastProgressAt) > 10*time.Second {
			lastProgressAt = time.Now()
			fmt.Fprintf(cfg.Out, "seed %d: %d talks, %d commands, %d differences\n", seed, rep.Scenarios, rep.Commands, len(rep.Differences))
		}
	}
	return rep, nil
}

// RunScenario compares one talk and returns the smallest difference in it; nil: there is
// none.
func RunScenario(ctx context.Context, cfg Config, scenario Scenario) (*Difference, error) {
	w, err := newTestEnv(ctx, cfg.withDefaults())
	if err != nil {
		return nil, err
	}
	defer w.close()
	diff, err := w.compare(scenario, confirmTimeout)
	if err != nil || diff == "" {
		return nil, err
	}
	d := w.minimize(ctx, scenario, diff)
	return &d, nil
}

// How long holdfast may take for a turn beyond what the server takes: while a
// difference is looked for, and before it is believed.
const (
	searchTimeout  = 500 * time.Millisecond
	confirmTimeout = 5 * time.Second
)

// compare has a talk on both sides and says what differs, "" if nothing.
func (w *testEnv) compare(scenario Scenario, timeout time.Duration) (string, error) {
	if !scenario.isComparable() {
		return "", nil
	}
	for _, s := range []*side{w.direct, w.proxied} {
		if err := s.beginScenario(scenario); err != nil {
			return "", err
		}
	}
	for i, t := range scenario {
		want, got, err := w.runStep(t, timeout)
		if err != nil {
			return "", err
		}
		if diff := diffOutcomes(want, got); diff != "" {
			if isKnownDifference(scenario[:i+1], diff) {
				return "", nil
			}
			return fmt.Sprintf("turn %d (%s): %s", i+1, truncate(t.String()), diff), nil
		}
	}
	w.direct.beginStep()
	w.proxied.beginStep()
	if err := errors.Join(w.direct.halfCloseClients(), w.proxied.halfCloseClients()); err != nil {
		return "", err
	}
	want, err := w.direct.awaitClosed()
	if err != nil {
		return "", err
	}
	got, err := w.proxied.awaitOutcome(want, timeout)
	if err != nil {
		return "", err
	}
	if diff := diffOutcomes(want, got); diff != "" {
		if diff = "after the end: " + diff; !isKnownDifference(scenario, diff) {
			return diff, nil
		}
	}
	return "", nil
}

// runStep has a turn on both sides.
func (w *testEnv) runStep(t Step, timeout time.Duration) (want, got *outcome, err error) {
	w.direct.beginStep()
	w.proxied.beginStep()
	switch {
	case t.Event == eventFailover, t.Event == eventAbortedFailover:
		return w.runFailoverStep(t, timeout)
	case t.Client == admin:
		if err := errors.Join(w.direct.applyAdminCommands(t.Commands), w.proxied.applyAdminCommands(t.Commands)); err != nil {
			return nil, nil, err
		}
	}
	if want, err = w.direct.runDirect(t); err != nil {
		return nil, nil, fmt.Errorf("directly: %w", err)
	}
	if err := w.proxied.send(t); err != nil {
		return nil, nil, fmt.Errorf("through holdfast: %w", err)
	}
	got, err = w.proxied.awaitOutcome(want, timeout)
	return want, got, err
}
