package health

import (
	"errors"
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"holdfast/internal/redistest"
	"holdfast/legible"
	"holdfast/proxy"
	"holdfast/sentinel"
)

var rewrite = flag.Bool("rewrite", false, "rewrite what is expected in testdata")

// golden compares text with a file in testdata.
func golden(t *testing.T, name, got string) {
	t.Helper()
	path := filepath.Join("testdata", name)
	if *rewrite {
		if err := os.WriteFile(path, []byte(got), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if got != string(want) {
		t.Errorf("%s: got\n%s\nwant\n%s", path, got, want)
	}
}

// Names and labels are promises to dashboards and alerts.
func TestMetrics(t *testing.T) {
	code, body := calm().get(t, "/metrics")
	if code != 200 || !strings.Contains(body, "go_goroutines") || !strings.Contains(body, "process_open_fds") {
		t.Errorf("%d %s", code, body)
	}
	var ours strings.Builder
	for line := range strings.Lines(body) {
		if strings.Contains(line, "holdfast_") {
			ours.WriteString(line)
		}
	}
	golden(t, "metrics.txt", ours.String())
}

func TestScrapePassesPromtool(t *testing.T) {
	redistest.Need(t, "promtool")
	_, body := calm().get(t, "/metrics")
	check := exec.CommandContext(t.Context(), "promtool", "check", "metrics")
	check.Stdin = strings.NewReader(body)
	if out, err := check.CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}

// A Sentinel's words are not always text; the rest of the scrape is unharmed.
func TestMetricsWithOddLabels(t *testing.T) {
	w := calm()
	w.master().Events["+\xff"] = 3
	code, body := w.get(t, "/metrics")
	if code != 200 || !strings.Contains(body, `event="+?"`) || !strings.Contains(body, "holdfast_sentinel_up") {
		t.Errorf("%d %s", code, body)
	}
}

// shown is a status at noon, after an hour.
func shown(w *world) *Status {
	st := w.server().status()
	st.Host, st.Now, st.Since, st.Uptime = "n1", noon, noon.Add(-time.Hour), 3600
	st.PID, st.Reload.TookOver = 4711, st.Since
	for i := range st.Troubles {
		st.Troubles[i].Since = noon.Add(-time.Minute)
	}
	return st
}

func TestText(t *testing.T) {
	w := calm()
	w.sentinel.Sentinels[1].Tilt = true
	w.sentinel.Sentinels[2].Masters[0].Known = false
	var b strings.Builder
	if err := shown(w).WriteText(&b); err != nil {
		t.Fatal(err)
	}
	golden(t, "status.txt", b.String())
}

func TestPage(t *testing.T) {
	w := calm()
	var b strings.Builder
	past := history{last: []moment{{answered: 10, bytes: 2048}, {answered: 20, bytes: 4096, waiting: 3, slowest: time.Millisecond}, {answered: 5}}}
	if err := pageTemplate.Execute(&b, sight{Status: shown(w), Lines: past.lines(), Script: script}); err != nil {
		t.Fatal(err)
	}
	golden(t, "page.html", b.String())
}

// How fast a master was in the last minute is not said of one that is gone.
func TestPageOfADeadMaster(t *testing.T) {
	for state, want := range map[sentinel.State]bool{sentinel.Serving: true, sentinel.Doubt: false} {
		w := calm()
		w.master().View.State = state
		st := shown(w)
		st.Masters[0].Latency.Commands = 1
		var b strings.Builder
		if err := pageTemplate.Execute(&b, sight{Status: st}); err != nil {
			t.Fatal(err)
		}
		if got := strings.Contains(b.String(), "replies in"); got != want {
			t.Errorf("%v: it says how fast the master replies: %v", state, got)
		}
	}
}

// Whoever reaches a Sentinel or Redis must not reach the operator's browser.
func TestPageTrustsNobody(t *testing.T) {
	w := calm()
	w.master().View.State = sentinel.Doubt
	w.master().Reason = `<script>alert("x")</script>`
	code, body := w.get(t, "/")
	if code != 200 || strings.Contains(body, "<script>alert") || !strings.Contains(body, "&lt;script&gt;") {
		t.Errorf("%d %s", code, body)
	}
	if !strings.Contains(body, `<span class="bad">not ready</span>`) {
		t.Error("the headline does not say that it is not ready")
	}
}

func TestWords(t *testing.T) {
	for seconds, want := range map[float64]string{
		0: "0ms", 0.000154: "0.15ms", 0.00123: "1.2ms", 0.0784: "78ms", 1.1: "1.1s", 59.9: "59.9s", 192: "3m12s", 3600: "1h0m", 14700: "4h5m", 1051200: "12d4h",
	} {
		if got := span(seconds); got != want {
			t.Errorf("span(%v) = %q, want %q", seconds, got, want)
		}
	}
	for n, want := range map[uint64]string{0: "0", 999: "999", 1000: "1 000", 12345678: "12 345 678"} {
		if got := many(n); got != want {
			t.Errorf("many(%d) = %q, want %q", n, got, want)
		}
	}
	for n, want := range map[uint64]string{0: "0 B", 1023: "1023 B", 1536: "1.5 KiB", 3 << 30: "3.0 GiB", 1<<64 - 1: "16.0 EiB"} {
		if got := bytes(n); got != want {
			t.Errorf("bytes(%d) = %q, want %q", n, got, want)
		}
	}
	if got := ago(noon, time.Time{}); got != "never" {
		t.Errorf("ago of nothing = %q", got)
	}
}

// Nor the operator's terminal, by any way on which the status gets there.
func TestTerminalTrustsNobody(t *testing.T) {
	const escape = "ERR \x1b]0;OWNED\x07\x1b[2J\u009b8m\x7f\tAll Sentinels are fine\nholdfast v1, up 1h: serving"
	w := calm()
	w.sentinel.Sentinels[0].Error, w.sentinel.Sentinels[1].Masters[0].Address = escape, escape
	w.master().LastProbe, w.master().Reason, w.master().View.Proven = escape, escape, false
	w.master().Failovers[0].Why = escape
	w.proxy.Masters[0].Trouble, w.proxy.Listeners[0].TLS.Last, w.proxy.Listeners[0].Error = escape, escape, escape
	var b strings.Builder
	if err := shown(w).WriteText(&b); err != nil {
		t.Fatal(err)
	}
	_, status := w.get(t, "/status")
	_, ready := w.get(t, "/readyz")
	for _, text := range []string{b.String(), status, ready} {
		for line := range strings.SplitSeq(strings.TrimSpace(text), "\n") {
			if legible.Line(line) != line || strings.HasPrefix(line, "holdfast v1,") {
				t.Errorf("%q", line)
			}
		}
	}
}

// TestAnswersOfImpostors: who answers at an address need not be a holdfast, and each of its words
// may be anything.
func TestAnswersOfImpostors(t *testing.T) {
	var st Status
	all, slow := make([]proxy.ClientStats, 1), make([]proxy.Slow, 1)
	for _, answer := range []any{&st, &all, &slow} {
		fill(reflect.ValueOf(answer).Elem(), "ERR \x1b]0;OWNED\x07\x1b[2J\u009b8m\x7f")
	}
	var b strings.Builder
	if err := errors.Join(st.WriteText(&b), WriteClients(&b, all), WriteSlow(&b, slow)); err != nil {
		t.Fatal(err)
	}
	for line := range strings.SplitSeq(b.String(), "\n") {
		if legible.Line(line) != line {
			t.Errorf("%q", line)
		}
	}
}

// fill puts words into whatever can hold them.
func fill(v reflect.Value, words string) {
	switch v.Kind() {
	case reflect.String:
		v.SetString(words)
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		fill(v.Elem(), words)
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		fill(v.Index(0), words)
	case reflect.Map:
		key, value := reflect.New(v.Type().Key()).Elem(), reflect.New(v.Type().Elem()).Elem()
		fill(key, words)
		fill(value, words)
		v.Set(reflect.MakeMap(v.Type()))
		v.SetMapIndex(key, value)
	case reflect.Struct:
		for i := range v.NumField() {
			if v.Field(i).CanSet() {
				fill(v.Field(i), words)
			}
		}
	case reflect.Int, reflect.Uint64, reflect.Int64:
		v.Set(reflect.ValueOf(1).Convert(v.Type()))
	}
}

// both checks that the text and the page say something.
func both(t *testing.T, st *Status, words ...string) {
	t.Helper()
	var text, page strings.Builder
	if err := errors.Join(st.WriteText(&text), pageTemplate.Execute(&page, sight{Status: st})); err != nil {
		t.Fatal(err)
	}
	for _, want := range words {
		if a, b := strings.Contains(text.String(), want), strings.Contains(page.String(), want); !a || !b {
			t.Errorf("%q: in the text %v, on the page %v", want, a, b)
		}
	}
}

func TestWritesThatReplicasLackAreShown(t *testing.T) {
	w := calm()
	s := w.server()
	if all := s.status().Troubles; len(all) > 0 {
		t.Fatal(all)
	}
	w.proxy.Masters[0].Unconfirmed, w.proxy.Masters[0].Refused["unreplicated"] = 987654, 17
	both(t, s.status(), "unconfirmed", "987 654", "writes-unreplicated", "17 writes were refused")
}

func TestProcessAndLossAreShown(t *testing.T) {
	w := calm()
	w.master().Failovers[0].Lost, w.proxy.Via = 1536, map[int]int{42: 3, 41: 2}
	st := shown(w)
	st.Reload.Stayed, st.Reload.Failed = 4, noon.Add(-time.Minute)
	both(t, st, "process 4711 took over 1h0m ago with 12 clients (4 stayed behind)", "the last reload failed 1m0s ago",
		"process 41 relays 2 clients; process 42 relays 3 clients", "lost at least 1.5 KiB")
}
