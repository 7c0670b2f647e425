//lint:file-ignore SA1019 These tests use the deprecated fields of other packages.

package health

import (
	"encoding/json"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"holdfast/config"
	"holdfast/durations"
	"holdfast/sentinel"
	"holdfast/vip"
)

func TestDeprecatedMetricsMatchReplacements(t *testing.T) {
	f := healthyFixture()
	m := f.master()
	m.Interruptions, m.Demotions, m.Undemoted, m.Doubts, f.routers[0].Lease.Slept = 11, 12, 13, 14, 15
	_, body := f.get(t, "/metrics")
	for _, c := range []struct{ name, kind, series, replacement string }{
		{"tls_certificate_expiry_seconds", "gauge", `{listener="0.0.0.0:6379",master="mymaster",mode="dedicated"} 4.1024448e+09`, "tls_certificate_expiry_timestamp_seconds"},
		{"interruptions_total", "counter", `{master="mymaster"} 11`, "master_interruptions_total"},
		{"old_masters_demoted_total", "counter", `{master="mymaster"} 12`, "demotions_total"},
		{"old_masters_undemoted_total", "counter", `{master="mymaster"} 13`, "demotion_failures_total"},
		{"doubts_total", "counter", `{master="mymaster"} 14`, "evidence_probes_total"},
		{"sentinel_events_by_kind_total", "counter", `{event="+switch-master",master="mymaster"} 3`, "master_events_total"},
		{"sentinel_reports_disbelieved_total", "counter", `{master="mymaster",reason="older epoch"} 1`, "master_reports_disbelieved_total"},
		{"vip_lease_slept_total", "counter", `{vip="redis"} 15`, "vip_stalls_total"},
	} {
		name, replacement := "holdfast_"+c.name, "holdfast_"+c.replacement
		for _, want := range []string{
			"# HELP " + name + " Deprecated: use " + replacement + ".\n# TYPE " + name + " " + c.kind + "\n" + name + c.series + "\n# ",
			"\n" + replacement + c.series + "\n",
		} {
			if !strings.Contains(body, want) {
				t.Errorf("metrics do not contain:\n%s", want)
			}
		}
	}
}

func TestDeprecatedHoldCountersMatchHeld(t *testing.T) {
	current, legacy := healthyFixture(), healthyFixture()
	current.proxy.Masters[0].Held = durations.Counts{Count: 4, Seconds: 2.5}
	c := &legacy.proxy.Masters[0].Counters
	c.Held, c.Holds, c.HeldSeconds = durations.Counts{}, 4, 2.5
	for name, f := range map[string]*fixture{"Held": current, "Holds": legacy} {
		_, status := f.get(t, "/status")
		_, metrics := f.get(t, "/metrics")
		output := strings.Join(strings.Fields(status+metrics), " ")
		for _, want := range []string{
			`"holds": 4, "held_seconds": 2.5 `, `"held": { "count": 4, "seconds": 2.5 }`,
			`holdfast_hold_seconds_count{master="mymaster"} 4 `, `holdfast_hold_seconds_sum{master="mymaster"} 2.5 `,
		} {
			if !strings.Contains(output, want) {
				t.Errorf("with %s set, %s is missing", name, want)
			}
		}
	}
}

func TestDeprecatedTypesAreDecoded(t *testing.T) {
	_, body := healthyFixture().get(t, "/status")
	var st Status
	if err := json.Unmarshal([]byte(body), &st); err != nil {
		t.Fatal(err)
	}
	legacy := struct {
		totals    Totals
		replicas  []Replica
		sentinels []Sentinel
		says      []Says
	}{st.Proxy, st.Masters[0].Replicas, st.Sentinels, st.Sentinels[0].Says}
	if legacy.totals.Clients != 31 || legacy.replicas[0].Offset != 100 || legacy.sentinels[0].Errors != 1 || len(legacy.says) != 1 || legacy.says[0].Epoch != 7 {
		t.Errorf("decoded values differ from the fixture: %+v", legacy)
	}
}

func TestDeprecatedSaysFieldIsShown(t *testing.T) {
	st := Status{Sentinels: []Sentinel{{Says: []Says{{Name: "mymaster", Known: true, Address: "10.0.0.2:6379", Epoch: 7}}}}}
	var text strings.Builder
	if err := st.WriteText(&text); err != nil || !strings.Contains(text.String(), "mymaster 10.0.0.2:6379 in epoch 7") {
		t.Errorf("%v\n%s", err, &text)
	}
}

func TestDeprecatedFitStaysTrueWhileClientsAreHeld(t *testing.T) {
	fx := newFitnessFixture(t)
	var notified vip.Fitness
	expect := func(when string, d time.Duration, want bool) {
		t.Helper()
		fx.now = fx.now.Add(d)
		fx.master().Reached = fx.now
		v, _ := fx.evaluator.evaluate(fx.now, nil, fx.sentinel, fx.proxy, nil)
		if notified = withDeprecatedFit(v, notified); notified.Fit != want {
			t.Errorf("%s: wrong Fit in %+v", when, notified)
		}
	}
	fx.master().View.State = sentinel.Verifying
	expect("before a master is served", 0, false)
	fx.master().View.State = sentinel.Serving
	expect("while the master is served", time.Second, true)
	fx.master().View.State = sentinel.Fenced
	expect("while clients are held", time.Second, true)
	expect("after the hold has expired", testGrace, false)
	fx.master().View.State, fx.master().SightedSentinels = sentinel.Serving, 1
	expect("with too few Sentinels", time.Second, false)
}

func TestDeprecatedFitIsNotified(t *testing.T) {
	group := sentinel.New(config.Sentinel{}, config.Failover{}, map[string]config.Login{"mymaster": {}}, config.ClientTLS{}, zerolog.Nop())
	var notified vip.Fitness
	f := NewFitness([]config.VIP{{Name: "redis"}}, fixedGrace, group, healthyFixture().server().sources.Proxy, nil, nil, func(_ string, v vip.Fitness) { notified = v })
	e := f.evaluators[0] // set up as a node that has been fit so far
	e.startedAt, e.hasResult, e.lastNotified = noon.Add(-time.Hour), true, vip.Fitness{Standing: vip.Able, Fit: true}
	if f.evaluateAll(noon); !notified.Waits || !notified.Fit {
		t.Errorf("fitness = %+v, want Waits and Fit", notified)
	}
}

func TestDeprecatedLogKeyWhyEqualsReason(t *testing.T) {
	occupied, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer occupied.Close()
	_, log := startServer(t, occupied.Addr().String())
	var event struct{ Reason, Why string }
	if err := json.Unmarshal([]byte(log.waitFor(t, "cannot listen")), &event); err != nil || event.Why == "" || event.Why != event.Reason {
		t.Errorf("log event = %+v, %v; want equal, non-empty why and reason", event, err)
	}
}
