package health

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"holdfast/proxy"
	"holdfast/sentinel"
)

func TestReadyzListsReasonsForNotReady(t *testing.T) {
	for _, c := range []struct {
		name   string
		change func(*fixture)
		want   string // "" for ready
	}{
		{"healthy", func(*fixture) {}, ""},
		{"draining", func(f *fixture) { f.proxy.Draining = true; f.proxy.Listeners[0].Bound = false }, "draining"},
		{"listener not bound yet", func(f *fixture) { f.proxy.Listeners[0].Bound = false },
			"listener 0.0.0.0:6379 is not bound yet"},
		{"listener cannot bind", func(f *fixture) {
			f.proxy.Listeners[0].Bound = false
			f.proxy.Listeners[0].Error = "address already in use"
		},
			"listener 0.0.0.0:6379 is not bound: address already in use; free the address, or choose another with --listen, HOLDFAST_LISTEN or listeners[].address"},
		{"fenced", func(f *fixture) {
			f.master().View.State = sentinel.Fenced
			f.master().View.Reason = "a Sentinel is leading a failover"
		},
			"master mymaster is not serving (fenced): a Sentinel is leading a failover"},
		{"current reason overrides that of the View", func(f *fixture) {
			f.master().View.State, f.master().View.Reason, f.master().Reason = sentinel.Doubt, "it is gone", "reports role:slave"
		}, "master mymaster is not serving (doubt): reports role:slave"},
		{"master unknown", func(f *fixture) { f.sentinel.Masters = nil }, "master mymaster is not serving (unknown)"},
		{"Sentinels unreachable", func(f *fixture) {
			for i := range f.sentinel.Sentinels {
				f.sentinel.Sentinels[i].Connected = false
			}
			f.sentinel.Sentinels[1].Error = "EOF (does the server require TLS? see sentinel.tls)"
			f.master().View = sentinel.View{Name: "mymaster", Reason: "no Sentinel has replied yet"}
		}, "master mymaster is not serving (unknown): no Sentinel has replied yet; Sentinel 10.0.1.2:26379: EOF (does the server require TLS? see sentinel.tls)"},
		{"no client can be connected", func(f *fixture) {
			f.proxy.Masters[0].Trouble, f.proxy.Masters[0].Barred = "10.0.0.1:6379: it is full", true
		}, "master mymaster: holdfast cannot connect clients to it: 10.0.0.1:6379: it is full"},
		{"two reasons", func(f *fixture) { f.proxy.Listeners[0].Bound = false; f.sentinel.Masters = nil },
			"listener 0.0.0.0:6379 is not bound yet\nmaster mymaster is not serving (unknown)"},
		{"Sentinels down, master served", func(f *fixture) {
			for i := range f.sentinel.Sentinels {
				f.sentinel.Sentinels[i].Connected = false
			}
			f.master().SightedSentinels = 0
		}, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			f := healthyFixture()
			c.change(f)
			wantCode, want := http.StatusServiceUnavailable, c.want+"\n"
			if c.want == "" {
				wantCode, want = http.StatusOK, "ready\n"
			}
			if code, body := f.get(t, "/readyz"); code != wantCode || body != want {
				t.Errorf("got %d %q, want %d %q", code, body, wantCode, want)
			}
		})
	}
}

// If one of two masters is unavailable, the other stays ready.
func TestReadyzPerMaster(t *testing.T) {
	f := healthyFixture()
	other := f.proxy.Masters[0]
	other.Name = "other"
	f.proxy.Masters = append(f.proxy.Masters, other)
	const otherNotServing = "master other is not serving (unknown)"
	for path, want := range map[string]struct {
		code int
		body string
	}{
		"/readyz":                 {200, "ready\nbut " + otherNotServing + "\n"},
		"/readyz?master=mymaster": {200, "ready\n"},
		"/readyz?master=other":    {503, otherNotServing + "\n"},
		"/readyz?master=third":    {404, "no listener serves a master named \"third\"\n"},
	} {
		if code, body := f.get(t, path); code != want.code || body != want.body {
			t.Errorf("GET %s = %d %q, want %d %q", path, code, body, want.code, want.body)
		}
	}
	f.proxy.Draining = true
	if code, _ := f.get(t, "/readyz?master=mymaster"); code != 503 {
		t.Errorf("code while draining = %d, want 503", code)
	}
}

func TestHealthzFailsIfALoopIsStuck(t *testing.T) {
	s := healthyFixture().server()
	if code, body := doRequest(t, s, http.MethodGet, "/healthz"); code != http.StatusOK || body != "ok\n" {
		t.Errorf("responsive loops: got %d %q, want 200", code, body)
	}
	s.sources.Alive = func(ctx context.Context) error {
		if _, hasDeadline := ctx.Deadline(); !hasDeadline {
			t.Error("the liveness check has no deadline")
		}
		return nil
	}
	if code, _ := doRequest(t, s, http.MethodGet, "/healthz"); code != http.StatusOK {
		t.Errorf("responsive loops: code = %d, want 200", code)
	}
	s.sources.Alive = func(context.Context) error { return errors.New("loop 1 of 2 does not answer") }
	if code, body := doRequest(t, s, http.MethodGet, "/healthz"); code != http.StatusServiceUnavailable || body != "loop 1 of 2 does not answer\n" {
		t.Errorf("stuck loop: got %d %q, want 503", code, body)
	}
}

func TestReadEndpointsRejectPost(t *testing.T) {
	s := healthyFixture().server()
	for _, path := range []string{"/", "/healthz", "/readyz", "/status", "/metrics"} {
		if code, _ := doRequest(t, s, http.MethodPost, path); code != http.StatusMethodNotAllowed {
			t.Errorf("POST %s = %d, want 405", path, code)
		}
	}
	if code, _ := doRequest(t, s, http.MethodGet, "/debug/pprof/"); code != http.StatusNotFound {
		t.Errorf("GET of an unknown path = %d, want 404", code)
	}
}

func TestStatusJSONMatchesSources(t *testing.T) {
	_, body := healthyFixture().get(t, "/status")
	var st Status
	if err := json.Unmarshal([]byte(body), &st); err != nil {
		t.Fatal(err)
	}
	m := st.Masters[0]
	switch {
	case !st.Ready, len(st.Troubles) != 0, st.Version != "v1.2.3", st.Proxy.TurnedAway != 2:
		t.Errorf("unexpected top-level fields: %+v", st)
	case m.Name != "mymaster", m.State != "serving", m.Epoch != 7, m.Address != "10.0.0.2:6379", m.Reason != "master in the newest Sentinel configuration; reports role:master":
		t.Errorf("master: %+v", m)
	case m.Traffic.Accepted != 12345678, m.Traffic.Refused["uncertain"] != 1:
		t.Errorf("traffic: %+v", m.Traffic)
	case st.Sentinels[2].Configured, st.Sentinels[0].Masters[0].Epoch != 7:
		t.Errorf("Sentinels: %+v", st.Sentinels)
	}
	f := m.Failovers[0]
	if want := "fenced 0ms, selected 78ms, promoted 132ms, switched 1.1s, served 1.1s"; f.Timeline() != want {
		t.Errorf("timeline = %q, want %q", f.Timeline(), want)
	}
	if f.Clients == nil || f.Clients.Held != 30 {
		t.Errorf("failover client stats = %+v, want 30 held", f.Clients)
	}
}

// Empty lists are encoded as [], so that scripts can iterate over them.
func TestStatusHasNoNull(t *testing.T) {
	f := &fixture{}
	f.proxy.Masters = healthyFixture().proxy.Masters
	f.proxy.Masters[0].Carried = nil
	if _, body := f.get(t, "/status"); strings.Contains(body, "null") {
		t.Error(body)
	}
}

func TestFailoverIgnoresClientStatsOfOtherFailover(t *testing.T) {
	f := healthyFixture()
	f.proxy.Masters[0].Carried[0].Number = 2
	if f := f.server().status().Masters[0].Failovers[0]; f.Clients != nil {
		t.Errorf("client stats = %+v, want nil: they belong to another failover", f.Clients)
	}
}

// TestTroubleIDs checks which trouble IDs each problem produces. Package doctor tests the texts
// against real deployments.
func TestTroubleIDs(t *testing.T) {
	changeReports := func(change func(*sentinel.Report, int)) func(*fixture) {
		return func(f *fixture) {
			for i := range f.sentinel.Sentinels {
				change(&f.sentinel.Sentinels[i].Masters[0], i)
			}
		}
	}
	for _, c := range []struct {
		change func(*fixture)
		want   string
	}{
		{func(*fixture) {}, ""},
		{func(f *fixture) { f.master().SightedSentinels = 1 }, "sentinels-missing"},
		{func(f *fixture) { f.master().KnownSentinels = 2 }, "sentinels-few"},
		{func(f *fixture) { f.master().KnownSentinels, f.master().NeededSentinels = 4, 3 }, "sentinels-even"},
		{func(f *fixture) { f.master().NeededSentinels = 3 }, "quorum-all"},
		{changeReports(func(r *sentinel.Report, i int) { r.Quorum = i + 1 }), "quorum-differs"},
		{changeReports(func(r *sentinel.Report, _ int) { r.Quorum = 4 }), "sentinels-missing"},
		{changeReports(func(r *sentinel.Report, i int) { r.Apart = []string{"id of 10.0.1.1"}[:min(i, 1)] }), "sentinels-apart"},
		{changeReports(func(r *sentinel.Report, _ int) { r.Apart = []string{"id of 10.0.9.9"} }), ""}, // no Sentinel can reach it
		{func(f *fixture) {
			f.proxy.Masters[0].MaxWait, f.master().DownAfter = 30, 30*time.Second
		}, "hold-short"},
		{func(f *fixture) {
			f.master().Abandoned = sentinel.Abandoned{Times: 2, Why: "no-good-slave", Last: time.Now()}
		}, "failover-abandoned"},
		{func(f *fixture) { f.master().View.Proven = false; f.master().LastProbe = "NOAUTH" }, "master-unproven"},
		{func(f *fixture) { f.master().View.Proven = false; f.master().LoginRefused = true }, "login-refused"},
		{func(f *fixture) { f.master().View.State = sentinel.Doubt }, "master-unserved"},
		{func(f *fixture) { f.master().View.State = sentinel.Doubt; f.master().Unserved = noon }, "master-unserved master-stuck"},
		{func(f *fixture) { f.master().Replicas[0].Flags = "s_down,slave,disconnected" }, "replica-down promotion-impossible"},
		{func(f *fixture) { f.master().Replicas[0].LinkUp = false }, "replica-unlinked promotion-impossible"},
		{func(f *fixture) { f.master().Replicas[0].LinkUp, f.master().Replicas[0].Sync = false, "online" }, "replica-lagging promotion-impossible"},
		{func(f *fixture) { f.master().Replicas[0].LinkUp, f.master().Replicas[0].Sync = false, "send_bulk" }, "promotion-impossible replica-syncing"},
		{func(f *fixture) { f.master().Replicas[0].Lag = 1 << 30 }, "replica-lagging"},
		{func(f *fixture) { f.master().Replicas[0].Priority = 0 }, "promotion-impossible"},
		{func(f *fixture) { f.master().Replicas = nil }, "promotion-impossible"},
		{func(f *fixture) {
			f.proxy.Masters = append(f.proxy.Masters, proxy.MasterStats{Name: "mymaster/replicas"})
			f.sentinel.Deputies = []*sentinel.View{{Name: "mymaster/replicas", State: sentinel.Serving, Master: "10.0.0.1:6379"}}
		}, ""},
		{func(f *fixture) {
			f.proxy.Masters = append(f.proxy.Masters, proxy.MasterStats{Name: "mymaster/replicas"})
			f.sentinel.Deputies = []*sentinel.View{{Name: "mymaster/replicas", State: sentinel.Doubt}}
		}, "replicas-unserved"},
		{func(f *fixture) { f.master().Losses, f.master().LastLoss.At = 1, time.Now() }, "data-lost"},
		{func(f *fixture) { f.master().Troubles = []sentinel.Trouble{{Kind: "lineage-broken"}} }, "lineage-broken"},
		{func(f *fixture) {
			f.proxy.Masters[0].Clients, f.proxy.Masters[0].Pinned = 90, map[string]int{"client": 11, "watch": 80}
		}, "clients-pinned"},
		{func(f *fixture) { f.proxy.Masters[0].Trouble = "WRONGPASS" }, "clients-unattached"},
		{func(f *fixture) { f.proxy.Masters[0].Trouble, f.proxy.Masters[0].Barred = "it is full", true }, "clients-barred"},
		{func(f *fixture) { f.proxy.Bounds = []proxy.Bound{{Name: "clients", Used: 81, Limit: 100}} }, "bound-near"},
		{func(f *fixture) { f.proxy.Listeners[0].Bound = false }, "listener-unbound"},
		{func(f *fixture) { f.proxy.Listeners[0].TLS.Expires = time.Now().Add(50 * time.Hour) }, "certificate-expires"},
		{func(f *fixture) { f.proxy.Listeners[0].TLS.Expires = time.Now().Add(-time.Hour) }, "certificate-expired"},
		{func(f *fixture) { f.proxy.Listeners[0].TLS.Fault = "no PEM" }, "certificate-unusable"},
		{func(f *fixture) { f.sentinel.Certificates[0].Expires = time.Now().Add(-time.Hour) }, "certificate-expired"},
		{func(f *fixture) { f.sentinel.Certificates[1].Fault = "no PEM" }, "certificate-unusable"},
		{func(f *fixture) { f.proxy.Masters[0].Unexpected = 1 }, "reply-unexpected"},
		{func(f *fixture) { f.sentinel.Sentinels[0].Error = "resolving redis-1: no such host" }, "sentinel-partial"},
		{func(f *fixture) { f.sentinel.Sentinels[0].Connected = false }, "sentinel-unheard"},
		{func(f *fixture) {
			f.sentinel.Sentinels[0].Subscribed, f.sentinel.Sentinels[0].EventError = false, "NOPERM"
		}, "sentinel-deaf"},
		{func(f *fixture) { f.sentinel.Sentinels[0].Tilt = true }, "sentinel-tilt"},
		{func(f *fixture) { f.sentinel.Sentinels[0].Masters[0].Known = false }, "sentinel-no-master"},
		{func(f *fixture) { f.sentinel.Sentinels[0].Masters[0].Own = true }, "announces-holdfast"},
		{func(f *fixture) { r := &f.sentinel.Sentinels[0].Masters[0]; r.Address, r.Epoch = "10.0.0.1:6379", 6 }, "sentinel-disagrees"},
		{func(f *fixture) {
			r := &f.sentinel.Sentinels[0].Masters[0]
			r.Address, r.Announced = "127.0.0.1:6379", "127.0.0.1:6379"
		},
			"announces-loopback sentinel-disagrees"},
	} {
		f := healthyFixture()
		c.change(f)
		var got []string
		for _, trouble := range f.server().status().Troubles {
			got = append(got, string(trouble.ID))
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("got %q, want %q", got, c.want)
		}
	}
}

// Client-supplied names are sanitized, and only local requests can kill a client.
func TestClientsSlowlogAndKillEndpoints(t *testing.T) {
	s := healthyFixture().server()
	s.sources.Clients = func() []proxy.ClientStats {
		return []proxy.ClientStats{{ID: 7, Address: "10.0.0.9:4000", Name: "shop\x1b[2J", State: "waiting", Waits: 1.5, Command: "SET", Commands: 12345}}
	}
	s.sources.Slow = func() []proxy.SlowCommand {
		return []proxy.SlowCommand{{Command: "KEYS", Took: 1.2, Client: 7, Name: "shop"}}
	}
	s.sources.Kill = func(id uint64) bool { return id == 7 }
	var clients []proxy.ClientStats
	var slow []proxy.SlowCommand
	for path, content := range map[string]any{"/clients": &clients, "/slowlog": &slow} {
		code, body := doRequest(t, s, http.MethodGet, path)
		if err := json.Unmarshal([]byte(body), content); code != http.StatusOK || err != nil {
			t.Fatalf("%s: %d %s", path, code, body)
		}
	}
	var out strings.Builder
	if err := errors.Join(WriteClients(&out, clients), WriteSlow(&out, slow)); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"shop [2J", "waiting for 1.5s", "12 345", "KEYS", "1.2s"} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("%q is missing:\n%s", want, &out)
		}
	}
	for _, c := range []struct {
		peer, id, outcome string
	}{{localPeer, "7", OutcomeDone}, {localPeer, "8", OutcomeFailed}, {localPeer, "x", OutcomeFailed}, {"192.0.2.1:1000", "7", ""}} {
		r := httptest.NewRequest(http.MethodPost, "/kill?client="+c.id, nil)
		r.RemoteAddr, r.Host = c.peer, "127.0.0.1:9121"
		rec := httptest.NewRecorder()
		s.routes.ServeHTTP(rec, r)
		if got := rec.Result().Trailer.Get(OutcomeTrailer); got != c.outcome {
			t.Errorf("%+v: %d %q %s", c, rec.Code, got, rec.Body)
		}
	}
}
