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

	"holdfast/internal/testkit/redistest"
	"holdfast/legible"
	"holdfast/proxy"
	"holdfast/sentinel"
	"holdfast/vip"
)

var rewrite = flag.Bool("rewrite", false, "rewrite the golden files in testdata")

// checkGolden compares got with the named file in testdata.
func checkGolden(t *testing.T, name, got string) {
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

// Dashboards and alerts depend on the metric names and labels.
func TestMetricsMatchGoldenFile(t *testing.T) {
	code, body := healthyFixture().get(t, "/metrics")
	if code != 200 || !strings.Contains(body, "go_goroutines") || !strings.Contains(body, "process_open_fds") {
		t.Errorf("%d %s", code, body)
	}
	var holdfastMetrics strings.Builder
	for line := range strings.Lines(body) {
		if strings.Contains(line, "holdfast_") {
			holdfastMetrics.WriteString(line)
		}
	}
	checkGolden(t, "metrics.txt", holdfastMetrics.String())
}

func TestScrapePassesPromtool(t *testing.T) {
	redistest.RequirePrograms(t, "promtool")
	_, body := healthyFixture().get(t, "/metrics")
	check := exec.CommandContext(t.Context(), "promtool", "check", "metrics")
	check.Stdin = strings.NewReader(body)
	if out, err := check.CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}

// Invalid UTF-8 from a Sentinel does not break the rest of the scrape.
func TestMetricsReplaceInvalidUTF8InLabels(t *testing.T) {
	f := healthyFixture()
	f.master().Events["+\xff"] = 3
	code, body := f.get(t, "/metrics")
	if code != 200 || !strings.Contains(body, `event="+?"`) || !strings.Contains(body, "holdfast_sentinel_up") {
		t.Errorf("%d %s", code, body)
	}
}

// statusAtNoon returns the fixture's status with fixed times and an uptime of one hour.
func statusAtNoon(f *fixture) *Status {
	st := f.server().status()
	st.Host, st.Now, st.Since, st.Uptime = "n1", noon, noon.Add(-time.Hour), 3600
	st.PID, st.Reload.TookOver = 4711, st.Since
	for i := range st.Troubles {
		st.Troubles[i].Since = noon.Add(-time.Minute)
	}
	return st
}

func TestWriteTextMatchesGoldenFile(t *testing.T) {
	f := healthyFixture()
	f.sentinel.Sentinels[1].Tilt = true
	f.sentinel.Sentinels[2].Masters[0].Known = false
	var b strings.Builder
	if err := statusAtNoon(f).WriteText(&b); err != nil {
		t.Fatal(err)
	}
	checkGolden(t, "status.txt", b.String())
}

func TestPageMatchesGoldenFile(t *testing.T) {
	f := healthyFixture()
	var b strings.Builder
	hist := history{samples: []sample{{answered: 10, bytes: 2048}, {answered: 20, bytes: 4096, waiting: 3, p99: time.Millisecond}, {answered: 5}}}
	if err := pageTemplate.Execute(&b, pageData{Status: statusAtNoon(f), Plots: hist.plots(), Events: f.server().events(), Script: liveScript}); err != nil {
		t.Fatal(err)
	}
	checkGolden(t, "page.html", b.String())
}

// The page does not show the last minute's latency for a master that is down.
func TestPageOmitsLatencyOfDeadMaster(t *testing.T) {
	for state, want := range map[sentinel.State]bool{sentinel.Serving: true, sentinel.Doubt: false} {
		f := healthyFixture()
		f.master().View.State = state
		st := statusAtNoon(f)
		st.Masters[0].Latency.Commands = 1
		var b strings.Builder
		if err := pageTemplate.Execute(&b, pageData{Status: st}); err != nil {
			t.Fatal(err)
		}
		if got := strings.Contains(b.String(), "replies in"); got != want {
			t.Errorf("state %v: latency shown = %v, want the opposite", state, got)
		}
	}
}

// Someone who controls a Sentinel or Redis must not be able to inject HTML into the page.
func TestPageEscapesUntrustedText(t *testing.T) {
	f := healthyFixture()
	f.master().View.State = sentinel.Doubt
	f.master().Reason = `<script>alert("x")</script>`
	f.master().Failovers[0].Why = f.master().Reason // also in the history
	code, body := f.get(t, "/")
	if code != 200 || strings.Contains(body, "<script>alert") || !strings.Contains(body, "&lt;script&gt;") {
		t.Errorf("%d %s", code, body)
	}
	if !strings.Contains(body, `<span class="bad">not ready</span>`) {
		t.Error("the headline does not show \"not ready\"")
	}
}

func TestDurationsCountsAndSizesAreHumanReadable(t *testing.T) {
	for seconds, want := range map[float64]string{
		0: "0ms", 0.000154: "0.15ms", 0.00123: "1.2ms", 0.0784: "78ms", 1.1: "1.1s", 59.9: "59.9s", 192: "3m12s", 3600: "1h0m", 14700: "4h5m", 1051200: "12d4h",
	} {
		if got := formatSeconds(seconds); got != want {
			t.Errorf("formatSeconds(%v) = %q, want %q", seconds, got, want)
		}
	}
	for n, want := range map[uint64]string{0: "0", 999: "999", 1000: "1 000", 12345678: "12 345 678"} {
		if got := formatCount(n); got != want {
			t.Errorf("formatCount(%d) = %q, want %q", n, got, want)
		}
	}
	for n, want := range map[uint64]string{0: "0 B", 1023: "1023 B", 1536: "1.5 KiB", 3 << 30: "3.0 GiB", 1<<64 - 1: "16.0 EiB"} {
		if got := formatBytes(n); got != want {
			t.Errorf("formatBytes(%d) = %q, want %q", n, got, want)
		}
	}
	if got := formatAgo(noon, time.Time{}); got != "never" {
		t.Errorf("formatAgo(zero time) = %q, want \"never\"", got)
	}
}

// Control sequences from a Sentinel or Redis must not reach the operator's terminal through any
// form of the status.
func TestTerminalOutputIsSanitized(t *testing.T) {
	const escape = "ERR \x1b]0;OWNED\x07\x1b[2J\u009b8m\x7f\tAll Sentinels are fine\nholdfast v1, up 1h: serving"
	f := healthyFixture()
	f.sentinel.Sentinels[0].Error, f.sentinel.Sentinels[1].Masters[0].Address = escape, escape
	f.master().LastProbe, f.master().Reason, f.master().View.Proven = escape, escape, false
	f.master().Failovers[0].Why = escape
	f.proxy.Masters[0].Trouble, f.proxy.Listeners[0].TLS.Last, f.proxy.Listeners[0].Error = escape, escape, escape
	var b strings.Builder
	if err := statusAtNoon(f).WriteText(&b); err != nil {
		t.Fatal(err)
	}
	_, status := f.get(t, "/status")
	_, ready := f.get(t, "/readyz")
	for _, text := range []string{b.String(), status, ready} {
		for line := range strings.SplitSeq(strings.TrimSpace(text), "\n") {
			if legible.Line(line) != line || strings.HasPrefix(line, "holdfast v1,") {
				t.Errorf("unsanitized line %q", line)
			}
		}
	}
}

// The server at the health address may not be holdfast, so any field of its response may contain
// control sequences.
func TestEveryStringFieldIsSanitized(t *testing.T) {
	var st Status
	clients, slow := make([]proxy.ClientStats, 1), make([]proxy.SlowCommand, 1)
	for _, target := range []any{&st, &clients, &slow} {
		fillFields(reflect.ValueOf(target).Elem(), "ERR \x1b]0;OWNED\x07\x1b[2J\u009b8m\x7f")
	}
	var b strings.Builder
	if err := errors.Join(st.WriteText(&b), WriteClients(&b, clients), WriteSlow(&b, slow)); err != nil {
		t.Fatal(err)
	}
	for line := range strings.SplitSeq(b.String(), "\n") {
		if legible.Line(line) != line {
			t.Errorf("unsanitized line %q", line)
		}
	}
}

// fillFields recursively sets every string in v to s and every integer to 1.
func fillFields(v reflect.Value, s string) {
	switch v.Kind() {
	case reflect.String:
		v.SetString(s)
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		fillFields(v.Elem(), s)
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		fillFields(v.Index(0), s)
	case reflect.Map:
		key, value := reflect.New(v.Type().Key()).Elem(), reflect.New(v.Type().Elem()).Elem()
		fillFields(key, s)
		fillFields(value, s)
		v.Set(reflect.MakeMap(v.Type()))
		v.SetMapIndex(key, value)
	case reflect.Struct:
		for i := range v.NumField() {
			if v.Field(i).CanSet() {
				fillFields(v.Field(i), s)
			}
		}
	case reflect.Int, reflect.Uint64, reflect.Int64:
		v.Set(reflect.ValueOf(1).Convert(v.Type()))
	}
}

// checkTextAndPage checks that both the text status and the page contain each of wants.
func checkTextAndPage(t *testing.T, st *Status, wants ...string) {
	t.Helper()
	var text, page strings.Builder
	if err := errors.Join(st.WriteText(&text), pageTemplate.Execute(&page, pageData{Status: st})); err != nil {
		t.Fatal(err)
	}
	for _, want := range wants {
		if inText, onPage := strings.Contains(text.String(), want), strings.Contains(page.String(), want); !inText || !onPage {
			t.Errorf("%q: in text = %v, on page = %v; want both", want, inText, onPage)
		}
	}
}

func TestUnreplicatedWritesAreShown(t *testing.T) {
	f := healthyFixture()
	s := f.server()
	if troubles := s.status().Troubles; len(troubles) > 0 {
		t.Fatal(troubles)
	}
	f.proxy.Masters[0].Unconfirmed, f.proxy.Masters[0].Refused["unreplicated"] = 987654, 17
	checkTextAndPage(t, s.status(), "unconfirmed", "987 654", "writes-unreplicated", "recently refused 17 writes")
}

func TestReloadRelaysAndDataLossAreShown(t *testing.T) {
	f := healthyFixture()
	f.master().Failovers[0].Lost, f.proxy.Via = 1536, map[int]int{42: 3, 41: 2}
	st := statusAtNoon(f)
	st.Reload.Stayed, st.Reload.Failed = 4, noon.Add(-time.Minute)
	checkTextAndPage(t, st, "process 4711 took over 1h0m ago with 12 clients (4 stayed with the old process)", "the last reload failed 1m0s ago",
		"process 41 relays 2 clients; process 42 relays 3 clients", "the new master lacks at least 1.5 KiB of writes and Sentinel messages")
}

func TestCountsOfOneAreSingular(t *testing.T) {
	f := healthyFixture()
	f.proxy.Clients, f.proxy.Masters[0].Clients, f.proxy.Via = 1, 1, map[int]int{41: 1}
	f.proxy.Listeners[0].TLS.Failed, f.proxy.Masters[0].Reads[0].Answered = 1, 1
	st := statusAtNoon(f)
	st.Reload.Clients = 1
	checkTextAndPage(t, st, "with 1 client;", "relays 1 client", "1 handshake failed")
	var b strings.Builder
	if err := errors.Join(st.WriteText(&b), pageTemplate.Execute(&b, pageData{Status: st})); err != nil {
		t.Fatal(err)
	}
	for _, wrong := range []string{"1 clients", "1 listeners", "1 reads", "1 handshakes"} {
		if strings.Contains(b.String(), wrong) {
			t.Errorf("the output contains %q", wrong)
		}
	}
}

// The status has a listener's bound address and the client list its configured one, so a wildcard
// can be spelled in several ways. Text output always shows *:port; JSON keeps the original.
func TestWildcardListenerIsShownAsAsterisk(t *testing.T) {
	for address, want := range map[string]string{
		"[::]:6379": "*:6379", "0.0.0.0:6379": "*:6379", ":6379": "*:6379",
		"[::1]:6379": "[::1]:6379", "10.0.0.9:6379": "10.0.0.9:6379", "localhost:6379": "localhost:6379",
	} {
		f := healthyFixture()
		f.proxy.Listeners[0].Address = address
		checkTextAndPage(t, statusAtNoon(f), want)
		var b strings.Builder
		err := errors.Join(WriteClients(&b, []proxy.ClientStats{{Listener: address}}), WriteSlow(&b, []proxy.SlowCommand{{Listener: address}}))
		if err != nil || strings.Count(b.String(), " "+want) != 2 {
			t.Errorf("%s: want %s in the client list and the slow log, error %v:\n%s", address, want, err, &b)
		}
		if _, body := f.get(t, "/status"); !strings.Contains(body, `"address": "`+address+`"`) {
			t.Errorf("/status does not contain the address %s", address)
		}
	}
}

func TestSentinelReachabilityIsSummarized(t *testing.T) {
	notMonitoring := []sentinel.SentinelStats{{Connected: true, Masters: []sentinel.Report{{Name: "m"}}}}
	for _, c := range []struct {
		master    Master
		sentinels []sentinel.SentinelStats
		want      string
	}{
		{Master{Name: "m", Sentinels: SentinelCounts{Known: 3, Answer: 2}}, notMonitoring, "2 of 3 reachable"},
		{Master{Name: "m"}, notMonitoring, "none monitors it"},
		{Master{Name: "m"}, []sentinel.SentinelStats{{Masters: notMonitoring[0].Masters}}, "no report yet"},
		{Master{Name: "other"}, notMonitoring, "no report yet"},
		{Master{Name: "m/replicas", Role: "replica"}, notMonitoring, "-"},
	} {
		if got := (&Status{Sentinels: c.sentinels}).formatSentinels(c.master); got != c.want {
			t.Errorf("master %s, Sentinels %+v: got %q, want %q", c.master.Name, c.sentinels, got, c.want)
		}
	}
}

func TestRouterStateIsDescribed(t *testing.T) {
	for state, want := range map[vip.State]string{
		vip.Initialize: "is not in the VRRP election", vip.Backup: "is a backup", vip.Master: "owns the addresses", vip.Fault: "cannot own the addresses",
	} {
		f := healthyFixture()
		f.router().State, f.router().Why = state, "the reason"
		var b strings.Builder
		want = "\n  vip redis: this node " + want + ": the reason\n"
		if err := statusAtNoon(f).WriteText(&b); err != nil || !strings.Contains(b.String(), want) {
			t.Errorf("state %s: want %q, error %v:\n%s", state, want, err, &b)
		}
	}
}
