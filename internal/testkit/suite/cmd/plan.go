package main

import (
	"slices"

	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/suite"
)

// variant is one way to run a test.
type variant struct {
	name string
	race bool
	env  []string

	// For repeats only: a test is repeated if it belongs to one of these packages and used this
	// setting in its first run.
	setting  suite.Setting
	packages []string
}

// plan describes a suite. Every test runs in the first variant, and some are repeated in others.
type plan struct {
	suite     string
	first     variant
	repeats   []variant
	simulator bool // also run the tests with the build tag sim
}

var basicPlan = plan{suite: suite.BasicSuite, first: variant{name: "basic"}, simulator: true}

func fullPlan() (plan, error) {
	defaultServer, err := redistest.FindServer("")
	if err != nil {
		return plan{}, err
	}
	// Tests that loop over all servers have done so in the first run.
	oneServer := "HOLDFAST_TEST_SERVER=" + defaultServer
	proxy := []string{"holdfast/proxy"}
	repeats := []variant{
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
	return plan{suite: suite.FullSuite, first: variant{name: "race", race: true}, repeats: repeats}, nil
}

// packagesToBuild returns the packages that need a test binary with the given race setting.
func (p plan) packagesToBuild(race bool, all []pkg) []pkg {
	return slices.DeleteFunc(slices.Clone(all), func(candidate pkg) bool {
		return p.first.race != race && !slices.ContainsFunc(p.repeats, func(v variant) bool {
			return v.race == race && slices.Contains(v.packages, candidate.ImportPath)
		})
	})
}

// repeatJobs returns the additional runs that the result of a first run requires.
func (p plan) repeatJobs(r result, b *builder) (jobs []job) {
	if r.variant.name != p.first.name {
		return nil
	}
	for _, v := range p.repeats {
		if slices.Contains(v.packages, r.pkg.ImportPath) && r.usesSetting(v.setting) {
			jobs = append(jobs, b.newJob(r.pkg, r.test, v))
		}
	}
	return jobs
}
