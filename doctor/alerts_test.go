package doctor

import (
	"cmp"
	"fmt"
	"strings"
	"testing"
	"time"

	"holdfast/internal/testkit/redistest"
)

// scrapeTarget is the history of one Prometheus target.
type scrapeTarget struct {
	job, instance string
	// scrapes has one character for each scrape, and the last one repeats: M is a holdfast that
	// owns its address, B one that does not, u another program, 0 a failed scrape, and - means
	// that the target is not listed.
	scrapes   string
	address   string // the virtual address, if there is one
	oldFormat bool   // a release without holdfast_vip_address_owned
	namespace string
}

// inputSeries returns the series that Prometheus stores for the target in n scrapes.
func (s scrapeTarget) inputSeries(n int) string {
	var out strings.Builder
	series := func(name, labels string, values map[byte]string) {
		fmt.Fprintf(&out, `      - {series: '%s{%sjob=%q,instance=%q,namespace=%q}', values: '`, name, labels, s.job, s.instance, s.namespace)
		missing := "_"
		for i := range n {
			if value, ok := values[s.scrapes[min(i, len(s.scrapes)-1)]]; ok {
				out.WriteString(value + " ")
				missing = "stale"
			} else {
				out.WriteString(missing + " ")
				missing = "_"
			}
		}
		out.WriteString("'}\n")
	}
	series("up", "", map[byte]string{'M': "1", 'B': "1", 'u': "1", '0': "0"})
	series("holdfast_build_info", `version="1",`, map[byte]string{'M': "1", 'B': "1"})
	if owned := map[byte]string{'M': "1", 'B': "0"}; s.address != "" {
		series("holdfast_vip_state", `vip="redis",state="master",`, owned)
		if !s.oldFormat {
			series("holdfast_vip_address_owned", fmt.Sprintf(`vip="redis",address=%q,`, s.address), owned)
		}
	}
	return out.String()
}

// Each case lists all alerts that fire at any time in its history. They must still fire at its end.
func TestAlertsForDeadTargetsAndSeveralDeployments(t *testing.T) {
	redistest.RequirePrograms(t, "promtool")
	plain := func(job, instance, scrapes string) scrapeTarget {
		return scrapeTarget{job: job, instance: instance, scrapes: scrapes}
	}
	pod := func(namespace, instance, scrapes string) scrapeTarget {
		return scrapeTarget{job: "x", instance: instance, scrapes: scrapes, namespace: namespace}
	}
	router := func(job, instance, scrapes, address string) scrapeTarget {
		return scrapeTarget{job: job, instance: instance, scrapes: scrapes, address: address}
	}
	oldRouter := func(job, instance, scrapes string) scrapeTarget {
		return scrapeTarget{job: job, instance: instance, scrapes: scrapes, address: "any", oldFormat: true}
	}
	const (
		downA   = `alertname="HoldfastDown",job="x",instance="a"`
		downB   = `alertname="HoldfastDown",job="x",instance="b"`
		absent  = `alertname="HoldfastAbsent",job="x"`
		owners  = `alertname="HoldfastAddressOwners",job="x",vip="redis"`
		owners1 = owners + `,address="1"`
	)
	type targets = []scrapeTarget
	for name, c := range map[string]struct {
		targets  targets
		firing   []string
		interval string // between scrapes; a minute by default
	}{
		"one of two is dead":  {targets: targets{plain("x", "a", "BB0"), plain("x", "b", "B")}, firing: []string{downA}},
		"dead for days":       {targets: targets{plain("x", "a", "BB0"), plain("x", "b", "B")}, firing: []string{downA}, interval: "4h"},
		"the only one dead":   {targets: targets{plain("x", "a", "BB0")}, firing: []string{downA, absent}},
		"never up":            {targets: targets{plain("holdfast", "a", "0")}, firing: []string{`alertname="HoldfastDown",job="holdfast",instance="a"`}},
		"restart":             {targets: targets{plain("x", "a", "BB0B")}},
		"other dead programs": {targets: targets{plain("x", "a", "B"), plain("x", "b", "uu0"), plain("x", "c", "0"), plain("y", "a", "uu0")}},

		"rolling update":      {targets: targets{pod("n", "a", "BBB0-"), pod("n", "b", "BBBB0-"), pod("n", "c", "-0B"), pod("n", "d", "--0B")}},
		"scale down":          {targets: targets{pod("n", "a", "B"), pod("n", "b", "BB0-")}},
		"all pods gone":       {targets: targets{pod("n", "a", "BB-"), pod("n", "b", "BB0-"), pod("other", "c", "B")}, firing: []string{absent + `,namespace="n"`}},
		"new pods never work": {targets: targets{pod("n", "a", "BB-"), pod("n", "b", "--0")}, firing: []string{absent + `,namespace="n"`}},

		"deployments in two jobs": {targets: targets{router("x", "a", "M", "1"), router("x", "b", "B", "1"), router("y", "c", "M", "1"), router("y", "d", "B", "1")}},
		"deployments in one job":  {targets: targets{router("x", "a", "M", "1"), router("x", "b", "B", "1"), router("x", "c", "M", "2"), router("x", "d", "B", "2")}},
		"backup takes over":       {targets: targets{router("x", "a", "MM0", "1"), router("x", "b", "BBM", "1")}, firing: []string{downA}},
		"backup stays backup":     {targets: targets{router("x", "a", "MM0", "1"), router("x", "b", "B", "1"), router("x", "c", "M", "2")}, firing: []string{downA, owners1}},
		"all routers dead":        {targets: targets{router("x", "a", "MM0", "1"), router("x", "b", "BB0", "1"), router("x", "c", "M", "2")}, firing: []string{downA, downB, owners1}},
		"two owners and none":     {targets: targets{router("x", "a", "M", "1"), router("x", "b", "M", "1"), router("x", "c", "B", "2")}, firing: []string{owners1, owners + `,address="2"`}},
		"address changed":         {targets: targets{router("x", "a", "MM-", "1"), router("x", "a", "--M", "2")}},

		"old release in two jobs": {targets: targets{oldRouter("x", "a", "M"), oldRouter("y", "b", "M")}},
		"old release dead":        {targets: targets{oldRouter("x", "a", "MM0")}, firing: []string{downA, absent, owners}},
		"two releases":            {targets: targets{oldRouter("x", "a", "M"), router("x", "b", "B", "1")}},
		"two releases own":        {targets: targets{oldRouter("x", "a", "M"), router("x", "b", "M", "1")}, firing: []string{owners}},
	} {
		t.Run(name, func(t *testing.T) {
			const scrapes = 20
			interval, err := time.ParseDuration(cmp.Or(c.interval, "1m"))
			if err != nil {
				t.Fatal(err)
			}
			tests := fmt.Sprintf("evaluation_interval: %s\ntests:\n  - interval: %[1]s\n    input_series:\n", interval)
			for _, target := range c.targets {
				tests += target.inputSeries(scrapes)
			}
			var samples []string
			for _, labels := range c.firing {
				samples = append(samples, fmt.Sprintf(`{labels: 'ALERTS{alertstate="firing",severity="critical",%s}', value: 1}`, labels))
			}
			tests += "    promql_expr_test:\n"
			for _, query := range []string{`ALERTS{alertstate="firing"}`, `last_over_time(ALERTS{alertstate="firing"}[1w])`} {
				tests += fmt.Sprintf("      - {expr: '%s', eval_time: %s, exp_samples: [%s]}\n", query, (scrapes-1)*interval, strings.Join(samples, ", "))
			}
			testRules(t, tests)
		})
	}
}
