package kubernetes

import (
	"fmt"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

func TestChartHasCurrentAlerts(t *testing.T) {
	if readFile(t, chart+"/files/alerts.yaml") != readFile(t, "../../../deploy/alerts.yaml") {
		t.Error("the chart's copy of deploy/alerts.yaml is out of date: run make manifests")
	}
}

func TestMonitoringObjectsFitOperatorTypes(t *testing.T) {
	_, rendered := render(t, everything).split()
	_, built := overlay(t, withMonitoring).split()
	checker := filepath.Join(t.TempDir(), "manifests")
	mustRun(t, nil, "", "go", "-C", "../manifests", "build", "-trimpath", "-o", checker, ".")
	text := append(rendered, built...).String()
	equal(t, "valid objects", strings.Count(mustRun(t, nil, text, checker), "is valid"), 3)
	if _, err := run(t, nil, strings.Replace(text, "interval:", "intervall:", 1), checker); !strings.Contains(fmt.Sprint(err), "intervall") {
		t.Errorf("a misspelled field was not reported: %v", err)
	}
}

func TestAlertsUseOnlyOwnSeries(t *testing.T) {
	spec := at(render(t, everything).find(t, "PrometheusRule"), "spec")
	const scope = `{namespace="apps",service="holdfast-metrics"`
	rules := list(at(spec, "groups 0 rules"))
	equal(t, "rules, with one disabled", len(rules), strings.Count(readFile(t, chart+"/files/alerts.yaml"), "- alert:")-1)
	// Once scoped selectors, label lists, ranges and function names are removed, only operators may remain.
	known := regexp.MustCompile(`\w+` + regexp.QuoteMeta(scope) + `[^}]*}|\b(by|on|without|ignoring) \([^)]*\)|\[\w+]|\w+\(|\b(and|or|unless|sum|group|count|min|max|\d+)\b`)
	for _, rule := range rules {
		if rest := known.ReplaceAllString(at(rule, "expr").(string), ""); regexp.MustCompile(`\w`).MatchString(rest) {
			t.Errorf("%s selects series of other releases: %s", at(rule, "alert"), rest)
		}
	}

	dir := t.TempDir()
	mustRun(t, nil, "", "promtool", "check", "rules", writeFile(t, dir+"/rules.yaml", objects{spec}.String()))
	mustRun(t, nil, "", "promtool", "test", "rules", writeFile(t, dir+"/test.yaml", `
rule_files: [rules.yaml]
tests:
  - interval: 1m
    input_series:
      - {series: 'holdfast_trouble{id="master-unserved",namespace="apps",service="holdfast-metrics"}', values: 1x20}
      - {series: 'holdfast_trouble{id="master-unserved",namespace="apps",service="other-metrics"}', values: 1x20}
      - {series: 'holdfast_trouble{id="master-unserved",namespace="other",service="holdfast-metrics"}', values: 1x20}
      - {series: 'up{job="holdfast",namespace="other",service="holdfast-metrics"}', values: 0x20}
      - {series: 'holdfast_build_info{job="holdfast",namespace="other",service="holdfast-metrics"}', values: 1x2}
      - {series: 'up{job="holdfast-metrics",namespace="apps",service="holdfast-metrics"}', values: 0x20}
    promql_expr_test:
      - expr: count by (alertname, namespace, service) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="HoldfastMasterUnserved",namespace="apps",service="holdfast-metrics"}', value: 1}
          - {labels: '{alertname="HoldfastDown",namespace="apps",service="holdfast-metrics"}', value: 1}
`))
}
