package main

import (
	"encoding/json"
	"fmt"
	"net/http"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast/doctor"
	"holdfast/health"
	"holdfast/internal/eventlog"
	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/suite"
)

// events returns the events of one kind from "holdfast history", oldest first.
func (p *process) events(t *testing.T, kind eventlog.Kind) (events []eventlog.Event) {
	t.Helper()
	_, out, errOut := runCLI(t, "history", "--json", "-a", p.health)
	if err := json.Unmarshal([]byte(out), &events); err != nil {
		t.Fatal(err, errOut)
	}
	slices.Reverse(events)
	return slices.DeleteFunc(events, func(e eventlog.Event) bool { return e.Kind != kind })
}

// awaitEvents waits until n events of a kind satisfy match, and returns them.
func (p *process) awaitEvents(t *testing.T, n int, kind eventlog.Kind, match func(eventlog.Event) bool) (events []eventlog.Event) {
	t.Helper()
	if err := p.Await(t.Context(), func() error {
		if events = slices.DeleteFunc(p.events(t, kind), func(e eventlog.Event) bool { return !match(e) }); len(events) != n {
			return fmt.Errorf("want %d matching events of the kind %s: %+v", n, kind, p.events(t, kind))
		}
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	return events
}

func hasVerdict(e eventlog.Event) bool { return e.Verdict != nil }

func (p *process) mustRun(t *testing.T, command string) (out string) {
	t.Helper()
	code, out, errOut := runCLI(t, command, "-a", p.health)
	if code != exitOK {
		t.Fatalf("holdfast %s exited with %d: %s%s", command, code, out, errOut)
	}
	return out
}

func findTrouble(st health.Status, id doctor.ID) doctor.Trouble {
	if i := slices.IndexFunc(st.Troubles, func(t doctor.Trouble) bool { return t.ID == id }); i >= 0 {
		return st.Troubles[i]
	}
	return doctor.Trouble{}
}

func TestPastSurvivesReloads(t *testing.T) {
	suite.Slow(t)
	c := startCluster(t, redistest.Options{Replicas: 1, Args: []string{"--enable-debug-command", "yes"}})
	p := newProcess(t, c, "log: {slow_commands: 20ms}\n")
	p.setFault(t, "none")
	p.start(t, nil)
	p.awaitReadyz(t, http.StatusOK, "ready")
	failOver := func(n int) []eventlog.Event {
		if err := c.Failover(t.Context()); err != nil {
			t.Fatal(err)
		}
		return p.awaitEvents(t, n, eventlog.Failover, hasVerdict)
	}
	failovers := failOver(1)
	user := p.dial(t)
	user.expect(t, "CLIENT SETNAME slow", "+OK")
	user.expect(t, "DEBUG SLEEP 0.03", "+OK")
	p.awaitStatus(t, "the clients have resumed", func(st health.Status) bool {
		return st.Masters[0].Failovers[len(st.Masters[0].Failovers)-1].Clients != nil
	})
	isFew := func(e eventlog.Event) bool { return e.Trouble == "sentinels-few" }
	began := p.awaitEvents(t, 1, eventlog.TroubleBegan, isFew)
	before, slow := p.status(t), p.mustRun(t, "slowlog")

	p.mustRun(t, "reload")
	p.setFault(t, "batch ends")
	if code, _, _ := runCLI(t, "reload", "-a", p.health); code != exitFailure {
		t.Fatalf("the reload with a faulty successor exited with %d", code)
	}
	p.setFault(t, "none")
	p.mustRun(t, "reload")
	p.mustRun(t, "reload")

	after := p.status(t)
	// The durations differ by nanoseconds, because inherited times have no monotonic reading.
	sameFailover := func(a, b health.Failover) bool {
		return a.Number == b.Number && a.Route() == b.Route() && a.Began.Equal(b.Began) && len(a.Steps) == len(b.Steps) && reflect.DeepEqual(a.Clients, b.Clients)
	}
	if got, want := after.Masters[0], before.Masters[0]; !got.Since.Equal(want.Since) || !slices.EqualFunc(got.Failovers, want.Failovers, sameFailover) {
		t.Errorf("the master serves since %v, after the failovers %+v; want %v and %+v", got.Since, got.Failovers, want.Since, want.Failovers)
	}
	if got, want := findTrouble(after, "sentinels-few").Since, findTrouble(before, "sentinels-few").Since; !got.Equal(want) {
		t.Errorf("the trouble began at %v, want %v", got, want)
	}
	if got := p.mustRun(t, "slowlog"); got != slow || !strings.Contains(got, "DEBUG") {
		t.Errorf("slow log:\n%s\nwant:\n%s", got, slow)
	}
	if _, metrics, _ := p.Get(t.Context(), "/metrics"); !strings.Contains(metrics, fmt.Sprintf("holdfast_failovers_total{master=%q} 1\n", c.MasterName())) {
		t.Error("holdfast_failovers_total is not 1")
	}
	if err := c.AwaitReady(t.Context()); err != nil {
		t.Fatal(err)
	}
	if got := failOver(2); !got[0].At.Equal(failovers[0].At) || *got[0].Verdict != *failovers[0].Verdict || got[1].Failover <= got[0].Failover || got[1].From != got[0].To {
		t.Errorf("failovers = %+v, want a second after %+v", got, failovers)
	}
	if got := p.awaitEvents(t, 1, eventlog.TroubleBegan, isFew); !reflect.DeepEqual(got, began) {
		t.Errorf("the trouble is listed as %+v, want %+v", got, began)
	}
	p.awaitEvents(t, 0, eventlog.TroubleEnded, isFew)
	for kind, want := range map[eventlog.Kind]int{eventlog.Start: 1, eventlog.Reload: 3, eventlog.ReloadFailed: 1} {
		if got := p.events(t, kind); len(got) != want {
			t.Errorf("want %d events of the kind %s: %+v", want, kind, got)
		}
	}
	if text := p.mustRun(t, "history"); strings.Count(text, " failover  ") < 2 || !strings.Contains(text, "none lost") {
		t.Errorf("the text lacks a failover or its verdict:\n%s", text)
	}
}

// The troubles about a lost data set keep their node and their time through a failover and a reload.
func TestEmptyRestartIsListedAndKeepsItsNode(t *testing.T) {
	suite.Slow(t)
	c := startCluster(t, redistest.Options{Replicas: 1, DownAfter: time.Minute})
	p := startProcess(t, c, "")
	p.awaitReadyz(t, http.StatusOK, "ready")
	p.dial(t).expect(t, "SET key value", "+OK")
	written := time.Now()
	p.awaitStatus(t, "a probe has seen the key", func(st health.Status) bool { return st.Masters[0].LastProof.After(written.Add(time.Second)) })
	restarted := c.Nodes[0]
	restarted.Kill()
	if err := restarted.Restart(t.Context(), redistest.WipeData); err != nil {
		t.Fatal(err)
	}
	restart := p.awaitEvents(t, 1, eventlog.Restart, hasVerdict)
	p.awaitStatus(t, "the cached status has the loss", func(st health.Status) bool { return st.Masters[0].Losses == 1 })
	want := findTrouble(p.status(t), "data-lost")
	if want.About != restarted.Addr || restart[0].About != restarted.Addr {
		t.Fatalf("the trouble %+v and the event %+v should be about %s", want, restart[0], restarted.Addr)
	}
	if err := c.Failover(t.Context()); err != nil {
		t.Fatal(err)
	}
	p.awaitEvents(t, 1, eventlog.Failover, hasVerdict)
	p.mustRun(t, "reload")
	if got := findTrouble(p.status(t), "data-lost"); got.About != want.About || got.Text != want.Text {
		t.Errorf("trouble = %+v, want %+v", got, want)
	}
	if got := p.events(t, eventlog.Restart); !reflect.DeepEqual(got, restart) {
		t.Errorf("restarts = %+v, want %+v", got, restart)
	}
}

// The bucket of the only sample reaches from 0.2 s to 0.5 s.
func TestPercentilesOfOneCommandAreItsLatency(t *testing.T) {
	p := startProcess(t, startCluster(t, redistest.Options{Args: []string{"--enable-debug-command", "yes"}}), "")
	p.awaitReadyz(t, http.StatusOK, "ready")
	user, start := p.dial(t), time.Now()
	user.expect(t, "DEBUG SLEEP 0.211", "+OK")
	took := time.Since(start).Seconds()
	p.awaitStatus(t, "the command is counted", func(st health.Status) bool { return st.Masters[0].Latency.Commands == 1 })
	m := p.status(t).Masters[0]
	for _, got := range []float64{m.Latency.Half, m.Latency.Most, m.Latency.NodeHalf, m.Latency.NodeMost, m.Traffic.Commands[0].P50, m.Traffic.Commands[0].P99} {
		if got < 0.21 || got > took {
			t.Errorf("a percentile is %v s, but the command took between 0.21 and %v s", got, took)
		}
	}
}
