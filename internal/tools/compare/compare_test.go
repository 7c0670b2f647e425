package compare

import (
	"bytes"
	_ "embed"
	"strings"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/testkit/suite"
)

//go:embed testdata/regressions.txt
var regressions string

// TestRegressionScenarios replays scenarios that have exposed a difference.
func TestRegressionScenarios(t *testing.T) {
	env, err := newTestEnv(t.Context(), Config{}.withDefaults())
	if err != nil {
		t.Fatal(err)
	}
	defer env.close()
	for _, text := range strings.Split(regressions, "\n\n")[1:] {
		title, _, _ := strings.Cut(text, "\n")
		t.Run(strings.TrimPrefix(title, "# "), func(t *testing.T) {
			scenario, err := ParseScenario(text)
			if err != nil {
				t.Fatal(err)
			}
			difference, err := env.compare(scenario, confirmTimeout)
			if err != nil {
				t.Fatal(err)
			}
			if difference != "" {
				t.Errorf("%s=> %s", scenario, difference)
			}
		})
	}
}

// TestRandomScenarios is a short version of "make compare".
func TestRandomScenarios(t *testing.T) {
	suite.FullOnly(t, "is a long load test")
	if testing.Short() {
		t.Skip("takes several seconds")
	}
	for _, mode := range []config.Mode{config.Shared, config.Dedicated} {
		t.Run(string(mode), func(t *testing.T) {
			var out bytes.Buffer
			rep, err := Run(t.Context(), Config{Duration: time.Minute, MaxScenarios: 100, Seed: 1, Mode: mode, Out: &out})
			if err != nil {
				t.Fatal(err)
			}
			if len(rep.Differences) > 0 {
				t.Errorf("%s", out.String())
			}
		})
	}
}

func TestScenarioTextRoundTrip(t *testing.T) {
	for seed := range uint64(300) {
		scenario := RandomScenario(seed)
		parsed, err := ParseScenario(scenario.String())
		if err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
		if parsed.String() != scenario.String() || !sameWrites(parsed, scenario) {
			t.Fatalf("seed %d: %s became %s", seed, scenario, parsed)
		}
	}
}

func sameWrites(a, b Scenario) bool {
	for i := range a {
		if strings.Join(a[i].writes(), "|") != strings.Join(b[i].writes(), "|") {
			return false
		}
	}
	return len(a) == len(b)
}

// CLIENT REPLY is a known difference only inside a transaction of the same client.
func TestClientReplyIsKnownOnlyInATransaction(t *testing.T) {
	for text, want := range map[string]bool{
		"a: MULTI | CLIENT REPLY ON | EXEC":         true,
		"a: multi\nb: EXEC\na/7: client reply skip": true,
		"a: MULTI | EXEC | CLIENT REPLY ON":         false,
		"a: MULTI | DISCARD | CLIENT REPLY ON":      false,
		"a: MULTI | RESET | CLIENT REPLY ON":        false,
		"a: MULTI\na leaves\na: CLIENT REPLY ON":    false,
		"a: MULTI\nb: CLIENT REPLY ON":              false,
	} {
		scenario, err := ParseScenario(text)
		if err != nil {
			t.Fatal(err)
		}
		if got := isKnownDifference(scenario, "a received\n  directly 1\n  holdfast 2", history{}); got != want {
			t.Errorf("%q: isKnownDifference = %v", text, got)
		}
	}
}

func TestKnownDifferencesThatDependOnHistory(t *testing.T) {
	const (
		closed    = "a's connection is closed: directly false, through holdfast true"
		restarted = "a received\n  directly \"*2\\r\\n$1\\r\\n0\\r\\n*0\\r\\n\"\n  holdfast \"*2\\r\\n$12\\r\\n123456789012\\r\\n*0\\r\\n\""
	)
	for _, c := range []struct {
		scenario, diff string
		history        history
		want           bool
	}{
		{"a: BLPOP l 0\na: MULTI | SELECT 1 | EXEC\nfailover", closed, history{blocked: true}, true},
		{"a: BLPOP l 0\na: MULTI | SELECT 1 | EXEC\nfailover", closed, history{}, false},
		{"b: BLPOP l 0\na: MULTI | SELECT 1 | EXEC\nfailover", closed, history{blocked: true}, false},
		{"a: SCAN 2", restarted, history{failedOver: true}, true},
		{"a: SCAN 2", restarted, history{}, false},
		{"a: SCAN 0 1000", restarted, history{failedOver: true}, false},
		{"a: SCAN 2\na: SCAN 0", restarted, history{failedOver: true}, false},
	} {
		scenario, err := ParseScenario(c.scenario)
		if err != nil {
			t.Fatal(err)
		}
		if got := isKnownDifference(scenario, c.diff, c.history); got != c.want {
			t.Errorf("%q after %+v: isKnownDifference = %v", c.scenario, c.history, got)
		}
	}
}
