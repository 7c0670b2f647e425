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

func TestDeprecatedMetrics(t *testing.T) {
	w := calm()
	m := w.master()
	m.Interruptions, m.Demotions, m.Undemoted, m.Doubts, w.routers[0].Lease.Slept = 11, 12, 13, 14, 15
	_, body := w.get(t, "/metrics")
	for _, c := range []struct{ name, kind, series, successor string }{
		{"tls_certificate_expiry_seconds", "gauge", `{listener="0.0.0.0:6379",master="mymaster",mode="dedicated"} 4.1024448e+09`, "tls_certificate_expiry_timestamp_seconds"},
		{"interruptions_total", "counter", `{master="mymaster"} 11`, "master_interruptions_total"},
		{"old_masters_demoted_total", "counter", `{master="mymaster"} 12`, "demotions_total"},
		{"old_masters_undemoted_total", "counter", `{master="mymaster"} 13`, "demotion_failures_total"},
		{"doubts_total", "counter", `{master="mymaster"} 14`, "evidence_probes_total"},
		{"sentinel_events_by_kind_total", "counter", `{event="+switch-master",master="mymaster"} 3`, "master_events_total"},
		{"sentinel_reports_disbelieved_total", "counter", `{master="mymaster",reason="older epoch"} 1`, "master_reports_disbelieved_total"},
		{"vip_lease_slept_total", "counter", `{vip="redis"} 15`, "vip_stalls_total"},
	} {
		name, successor := "holdfast_"+c.name, "holdfast_"+c.successor
		for _, want := range []string{
			"# HELP " + name + " Deprecated: use " + successor + ".\n# TYPE " + name + " " + c.kind + "\n" + name + c.series + "\n# ",
			"\n" + successor + c.series + "\n",
		} {
			if !strings.Contains(body, want) {
				t.Errorf("missing:\n%s", want)
			}
		}
	}
}

func TestDeprecatedHolds(t *testing.T) {
	current, former := calm(), calm()
	current.proxy.Masters[0].Held = durations.Counts{Count: 4, Seconds: 2.5}
	c := &former.proxy.Masters[0].Counters
	c.Held, c.Holds, c.HeldSeconds = durations.Counts{}, 4, 2.5
	for name, w := range map[string]*world{"Held": current, "Holds": former} {
		_, status := w.get(t, "/status")
		_, metrics := w.get(t, "/metrics")
		all := strings.Join(strings.Fields(status+metrics), " ")
		for _, want := range []string{
			`"holds": 4, "held_seconds": 2.5 `, `"held": { "count": 4, "seconds": 2.5 }`,
			`holdfast_hold_seconds_count{master="mymaster"} 4 `, `holdfast_hold_seconds_sum{master="mymaster"} 2.5 `,
		} {
			if !strings.Contains(all, want) {
				t.Errorf("with %s set, %s is missing", name, want)
			}
		}
	}
}

func TestDeprecatedTypesAreDecoded(t *testing.T) {
	_, body := calm().get(t, "/status")
	var st Status
	if err := json.Unmarshal([]byte(body), &st); err != nil {
		t.Fatal(err)
	}
	former := struct {
		totals    Totals
		replicas  []Replica
		sentinels []Sentinel
		says      []Says
	}{st.Proxy, st.Masters[0].Replicas, st.Sentinels, st.Sentinels[0].Says}
	if former.totals.Clients != 31 || former.replicas[0].Offset != 100 || former.sentinels[0].Errors != 1 || len(former.says) != 1 || former.says[0].Epoch != 7 {
		t.Errorf("%+v", former)
	}
}

func TestDeprecatedSaysIsShown(t *testing.T) {
	st := Status{Sentinels: []Sentinel{{Says: []Says{{Name: "mymaster", Known: true, Address: "10.0.0.2:6379", Epoch: 7}}}}}
	var text strings.Builder
	if err := st.WriteText(&text); err != nil || !strings.Contains(text.String(), "mymaster 10.0.0.2:6379 in epoch 7") {
		t.Errorf("%v\n%s", err, &text)
	}
}

func TestDeprecatedFit(t *testing.T) {
	b := newBench(t)
	var told vip.Fitness
	expect := func(when string, d time.Duration, want bool) {
		t.Helper()
		b.now = b.now.Add(d)
		b.master().Reached = b.now
		v, _ := b.judge.verdict(b.now, nil, b.sentinel.Masters, b.proxy, nil)
		if told = withFit(v, told); told.Fit != want {
			t.Errorf("%s: %+v", when, told)
		}
	}
	b.master().View.State = sentinel.Verifying
	expect("before a master is served", 0, false)
	b.master().View.State = sentinel.Serving
	expect("while it is served", time.Second, true)
	b.master().View.State = sentinel.Fenced
	expect("while clients wait", time.Second, true)
	expect("when they are refused", bearing, false)
	b.master().View.State, b.master().SightedSentinels = sentinel.Serving, 1
	expect("with too few Sentinels", time.Second, false)
}

func TestDeprecatedFitIsTold(t *testing.T) {
	group := sentinel.New(config.Sentinel{}, config.Failover{}, map[string]config.Login{"mymaster": {}}, config.ClientTLS{}, zerolog.Nop())
	var told vip.Fitness
	f := NewFitness([]config.VIP{{Name: "redis"}}, bears, group, calm().server().below.Proxy, nil, nil, func(_ string, v vip.Fitness) { told = v })
	j := f.judges[0] // of a node that was fit until now
	j.begun, j.spoken, j.told = noon.Add(-time.Hour), true, vip.Fitness{Standing: vip.Able, Fit: true}
	if f.look(noon); !told.Waits || !told.Fit {
		t.Errorf("%+v", told)
	}
}

func TestDeprecatedLogKey(t *testing.T) {
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	_, log := running(t, taken.Addr().String())
	var event struct{ Reason, Why string }
	if err := json.Unmarshal([]byte(log.await(t, "cannot listen")), &event); err != nil || event.Why == "" || event.Why != event.Reason {
		t.Errorf("%+v, %v", event, err)
	}
}
