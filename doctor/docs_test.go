package doctor

import (
	"flag"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"holdfast/internal/redistest"
)

var rewrite = flag.Bool("rewrite", false, "regenerate deploy/alerts.yaml")

// docSection is the severity and first sentence of a trouble's section in docs/troubles.md.
type docSection struct {
	severity Severity
	summary  string
}

func readDocSections(t *testing.T) map[ID]docSection {
	text, err := os.ReadFile("../docs/troubles.md")
	if err != nil {
		t.Fatal(err)
	}
	byID := make(map[ID]docSection)
	for _, match := range regexp.MustCompile("(?m)^### (.*)\n\n`(\\w+)` ((?:`[^`]+`|[^`])+?)[.:](?:\\s|$)").FindAllStringSubmatch(string(text), -1) {
		byID[ID(match[1])] = docSection{Severity(match[2]), strings.ReplaceAll(match[3], "\n", " ")}
	}
	return byID
}

func TestEveryTroubleIDIsDocumented(t *testing.T) {
	documented := readDocSections(t)
	for id, severity := range severities {
		if documented[id].severity != severity {
			t.Errorf("docs/troubles.md has no section ### %s that begins with `%s`", id, severity)
		}
		delete(documented, id)
	}
	for id := range documented {
		t.Errorf("docs/troubles.md has a section for unknown trouble %s", id)
	}
}

const alertsHeader = `# Alerts for Prometheus: one for each kind of trouble that wants a person, and some that only all nodes
# together show. What each means and how to mend it is in docs/troubles.md; /status and "holdfast status" have
# the trouble in words, with the node that has it. Made by: go test ./doctor -run Alerts -rewrite
groups:
  - name: holdfast
    rules:
      - alert: HoldfastCommandsExpired
        expr: increase(holdfast_commands_refused_total{reason="expired"}[5m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "Commands to {{ $labels.master }} waited for a master for longer than hold.max_wait and got an error"
      - alert: HoldfastCommandsUncertain
        expr: increase(holdfast_commands_refused_total{reason="uncertain"}[5m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Clients of {{ $labels.master }} do not know whether a write was applied"
      - alert: HoldfastCommandsUnconfirmed
        expr: increase(holdfast_commands_unconfirmed_total[5m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Writes to {{ $labels.master }} were executed, but too few replicas confirmed them (acknowledge)"
      - alert: HoldfastAddressOwners
        expr: sum by (vip) (holdfast_vip_state{state="master"}) != 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} nodes own the virtual addresses of {{ $labels.vip }}"
`

// alertName converts a trouble ID to an alert name: sentinels-apart becomes HoldfastSentinelsApart.
func alertName(id ID) string {
	name := "Holdfast"
	for word := range strings.SplitSeq(string(id), "-") {
		name += strings.ToUpper(word[:1]) + word[1:]
	}
	return name
}

// alertingIDs returns the sorted IDs of all warning and critical troubles.
func alertingIDs() []ID {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(severities)), func(id ID) bool { return severities[id] == Info })
}

// Every warning or critical trouble has an alert, and promtool confirms that it fires.
func TestAlerts(t *testing.T) {
	const path = "../deploy/alerts.yaml"
	documented, want := readDocSections(t), alertsHeader
	for _, id := range alertingIDs() {
		pendingFor := map[Severity]string{Critical: "30s", Warning: "5m"}[severities[id]]
		want += fmt.Sprintf(`      - alert: %s
        expr: holdfast_trouble{id="%s"} > 0
        for: %s
        labels: {severity: %s}
        annotations:
          summary: %q
`, alertName(id), id, pendingFor, severities[id], "{{ $labels.instance }}: "+documented[id].summary)
	}
	if *rewrite {
		if err := os.WriteFile(path, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if got, err := os.ReadFile(path); err != nil || string(got) != want {
		t.Errorf("%s is out of date (%v): go test ./doctor -run Alerts -rewrite", path, err)
	}
	t.Run("promtool", func(t *testing.T) { checkWithPromtool(t, path) })
}

// checkWithPromtool validates the rules and checks that each alert fires when its trouble appears,
// and not before.
func checkWithPromtool(t *testing.T, path string) {
	redistest.RequirePrograms(t, "promtool")
	path, err := filepath.Abs(path)
	if err != nil {
		t.Fatal(err)
	}
	tests := fmt.Sprintf("rule_files: [%s]\nevaluation_interval: 15s\ntests:\n  - interval: 15s\n    input_series:\n%s", path, headerInputSeries)
	expected := "    alert_rule_test:\n"
	expectAlert := func(alert, labels, summary string) {
		expected += fmt.Sprintf("      - {eval_time: 10m, alertname: %s, exp_alerts: []}\n", alert)
		expected += fmt.Sprintf("      - {eval_time: 16m, alertname: %s, exp_alerts: [{exp_labels: {%s}, exp_annotations: {summary: %q}}]}\n", alert, labels, summary)
	}
	expectAlert("HoldfastCommandsExpired", "severity: critical, master: main, reason: expired",
		"Commands to main waited for a master for longer than hold.max_wait and got an error")
	expectAlert("HoldfastCommandsUncertain", "severity: warning, master: main, reason: uncertain", "Clients of main do not know whether a write was applied")
	expectAlert("HoldfastCommandsUnconfirmed", "severity: warning, master: main", "Writes to main were executed, but too few replicas confirmed them (acknowledge)")
	expectAlert("HoldfastAddressOwners", "severity: critical, vip: redis", "2 nodes own the virtual addresses of redis")
	for _, id := range alertingIDs() {
		tests += fmt.Sprintf("      - {series: 'holdfast_trouble{id=\"%s\"}', values: '0x40 1x40'}\n", id)
		expectAlert(alertName(id), fmt.Sprintf("severity: %s, id: %s", severities[id], id), ": "+readDocSections(t)[id].summary)
	}
	file := filepath.Join(t.TempDir(), "tests.yaml")
	if err := os.WriteFile(file, []byte(tests+expected), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, args := range [][]string{{"check", "rules", path}, {"test", "rules", file}} {
		if out, err := exec.CommandContext(t.Context(), "promtool", args...).CombinedOutput(); err != nil {
			t.Errorf("promtool %v: %v\n%s", args, err, out)
		}
	}
}

// headerInputSeries triggers the alerts in alertsHeader: after ten minutes, errors start and a
// second node owns the virtual address.
const headerInputSeries = `      - {series: 'holdfast_commands_refused_total{master="main",reason="expired"}', values: '0x40 1+1x40'}
      - {series: 'holdfast_commands_refused_total{master="main",reason="uncertain"}', values: '0x40 1+1x40'}
      - {series: 'holdfast_commands_unconfirmed_total{master="main"}', values: '0x40 1+1x40'}
      - {series: 'holdfast_vip_state{vip="redis",state="master",instance="a"}', values: '1x80'}
      - {series: 'holdfast_vip_state{vip="redis",state="master",instance="b"}', values: '0x40 1x40'}
`
