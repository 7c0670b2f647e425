package control

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"time"

	"holdfast/config"
	"holdfast/doctor"
	"holdfast/legible"
)

// Examine examines cfg. If a holdfast responds at its health address, the report also has the
// attempts at its listeners, and its own troubles.
func Examine(ctx context.Context, cfg *config.Config) doctor.Report {
	st, running := FindRunning(ctx, cfg)
	if !running {
		return doctor.Report{Troubles: doctor.Examine(ctx, cfg, false)}
	}
	report := doctor.ExamineRunning(ctx, cfg, &st.Instance)
	report.Troubles = mergeTroubles(report.Troubles, st.troubles())
	return report
}

// ExamineThrough lets the holdfast at target examine its own configuration. If it does not, the
// report has its troubles, and says what was not checked.
func ExamineThrough(ctx context.Context, target string) (doctor.Report, error) {
	st, err := fetchRunning(ctx, target)
	if err != nil {
		return doctor.Report{}, err
	}
	report, err := requestExamination(ctx, target)
	if err != nil {
		report = doctor.Report{Troubles: []doctor.Trouble{{ID: "checks-skipped", Severity: doctor.Warning, Text: fmt.Sprintf(
			"doctor could not check the nodes, the Sentinels and the listeners itself, and shows only what the running holdfast reports; give doctor its configuration (-c FILE, or the same flags and variables); the reason: %v", err)}}}
	}
	for i, a := range report.Attempts {
		report.Attempts[i] = doctor.Attempt{Outcome: doctor.Outcome(legible.Line(string(a.Outcome))), Text: legible.Line(a.Text)}
	}
	report.Troubles = mergeTroubles(printable(report.Troubles), st.troubles())
	return report, nil
}

// examinationTimeout is far above the usual few seconds, because each silent node adds a timeout.
const examinationTimeout = 5 * time.Minute

func requestExamination(ctx context.Context, target string) (report doctor.Report, err error) {
	c, err := dialControl(ctx, target)
	if err != nil {
		return report, err
	}
	defer c.Close()
	defer context.AfterFunc(ctx, func() { c.Close() })()
	c.identified, c.timeout = true, examinationTimeout
	resp, err := c.request(http.MethodPost, "/doctor")
	if err != nil {
		return report, err
	}
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxUnidentifiedBytes))
	switch {
	case err != nil:
		return report, errors.New(c.describe(err))
	case resp.StatusCode != http.StatusOK:
		return report, responseError(target, resp.StatusCode, body)
	case json.Unmarshal(body, &report) != nil || report.Troubles == nil:
		return report, fmt.Errorf("the response of the holdfast at %s is not the result of an examination", target)
	}
	return report, nil
}

// troubles returns the troubles in the status. Release 18176ed reports only texts, and lists those
// that affect clients separately.
func (st Running) troubles() []doctor.Trouble {
	troubles := slices.Clone(st.Troubles)
	if !st.Ready && !slices.ContainsFunc(troubles, func(t doctor.Trouble) bool { return t.ID != "" }) {
		for _, reason := range st.NotReady {
			troubles = slices.DeleteFunc(troubles, func(t doctor.Trouble) bool { return t.Text == reason })
			troubles = append(troubles, doctor.Trouble{Severity: doctor.Critical, Text: reason, Unready: true})
		}
	}
	return printable(troubles)
}

var severityOrder = []doctor.Severity{doctor.Critical, doctor.Warning, doctor.Info}

// printable makes troubles from another process safe for a terminal, and gives each a known severity.
func printable(troubles []doctor.Trouble) []doctor.Trouble {
	for i := range troubles {
		t := &troubles[i]
		t.ID, t.Text = doctor.ID(legible.Line(string(t.ID))), legible.Line(t.Text)
		if legible.Line(t.Command) != t.Command { // an altered command would do something else
			t.Command = ""
		}
		if !slices.Contains(severityOrder, t.Severity) {
			t.Severity = doctor.Warning
		}
	}
	return troubles
}

// polledIDs are the troubles that come only from what the nodes say. The running holdfast polls them
// every 10 s, so it still reports one that has just been fixed.
var polledIDs = []doctor.ID{"commands-renamed", "masterauth-refused", "modules-differ", "persistence-differs", "replica-smaller", "replica-writable",
	"restart-empties", "restart-loses", "save-failed", "settings-differ", "users-differ", "writes-refused"}

// mergeTroubles adds to the troubles of an examination those that only the running holdfast knows.
func mergeTroubles(examined, running []doctor.Trouble) []doctor.Trouble {
	merged := slices.Clone(examined)
	for _, t := range running {
		i := slices.IndexFunc(examined, func(e doctor.Trouble) bool { return e.ID == t.ID && e.Master == t.Master && e.About == t.About })
		incomplete := slices.ContainsFunc(examined, func(e doctor.Trouble) bool {
			return (e.ID == "checks-skipped" || e.ID == "master-unserved") && e.Concerns(t.Master)
		})
		switch {
		case i >= 0 && t.ID == "master-unserved": // the examination can only say what a new process would find
			merged[i] = t
		case i >= 0:
			merged[i].Since = t.Since
		case incomplete || !slices.Contains(polledIDs, t.ID):
			t.Text = legible.Line("the running holdfast reports: " + t.Text)
			merged = append(merged, t)
		}
	}
	slices.SortStableFunc(merged, func(a, b doctor.Trouble) int {
		return cmp.Compare(slices.Index(severityOrder, a.Severity), slices.Index(severityOrder, b.Severity))
	})
	return merged
}
