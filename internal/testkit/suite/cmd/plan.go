package main

import (
	"slices"
	"strings"

	"holdfast/internal/sim/simbuild"
	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/suite"
)

// variant is one way to run a test.
type variant struct {
	name string
	race bool
	sim  bool // built by simbuild, with the tag sim
	env  []string

	// For repeats only: a test is repeated if it belongs to one of these packages and used this
	// setting in its first run.
	setting  suite.Setting
	packages []string // nil means all
}

func (v variant) includes(p pkg) bool {
	return v.packages == nil || slices.Contains(v.packages, p.ImportPath)
}

// plan describes a suite. Every test runs in the first variant, and some are repeated in others.
type plan struct {
	suite     string
	first     variant
	simulator variant // the first one for tests that need the build tag sim
	repeats   []variant
}

var basicPlan = plan{suite: suite.BasicSuite, first: variant{name: "basic"}, simulator: variant{name: "basic", sim: true}}

// inQuickSuite reports whether "make test" builds the package without being asked for it. The others
// test the tools and the simulator's models, or mostly need more than Redis.
func inQuickSuite(p pkg) bool {
	isBelow := func(dir string) bool { return strings.HasPrefix(p.name()+"/", "internal/"+dir+"/") }
	return !slices.ContainsFunc([]string{"e2e", "sim", "testkit", "tools"}, isBelow) || p.ImportPath == simbuild.Package
}

var noRace = variant{name: "no-race", setting: suite.Race}

func fullPlan() (plan, error) {
	defaultServer, err := redistest.FindServer("")
	if err != nil {
		return plan{}, err
	}
	// Tests that loop over all servers have done so in the first run.
	oneServer := "HOLDFAST_TEST_SERVER=" + defaultServer
	proxy := []string{"holdfast/proxy"}
	repeats := []variant{
		noRace,
		{name: "dedicated", race: true, setting: suite.Mode, packages: proxy, env: []string{oneServer, "HOLDFAST_TEST_MODE=dedicated"}},
		{name: "tls", setting: suite.TLS, packages: proxy, env: []string{oneServer, "HOLDFAST_TEST_TLS=1"}},
	}
	for _, server := range []string{"redis-8", "valkey-9"} {
		if _, err := redistest.FindServer(server); err != nil {
			return plan{}, err
		}
		repeats = append(repeats, variant{name: server, setting: suite.Server, env: []string{"HOLDFAST_TEST_SERVER=" + server},
			packages: []string{"holdfast/proxy", "holdfast/sentinel", "holdfast/cmd/holdfast"}})
	}
	return plan{suite: suite.FullSuite, repeats: repeats, simulator: variant{name: "sim", sim: true},
		first: variant{name: "race", race: true, env: []string{suite.RaceEnv + "=1"}}}, nil
}

// repeatJobs returns the additional runs that the result of a first run requires.
func (p plan) repeatJobs(r result, b *builder) (jobs []job) {
	if r.variant.name != p.first.name {
		return nil
	}
	for _, v := range p.repeats {
		if v.includes(r.pkg) && r.usesSetting(v.setting) {
			jobs = append(jobs, b.newJob(r.pkg, r.test, v))
		}
	}
	return jobs
}
