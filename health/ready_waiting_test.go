package health

import (
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"holdfast/sentinel"
)

const allowingWaits = "/readyz?allow=waiting"

func wantResponse(t *testing.T, s *Server, path string, code int, text string) {
	t.Helper()
	if got, body := doRequest(t, s, http.MethodGet, path); got != code || !strings.Contains(body, text) {
		t.Errorf("GET %s = %d %q, want %d with %q", path, got, body, code, text)
	}
}

func (f *fixture) loseMaster() { f.master().View.State = sentinel.Doubt }

func TestReadyWhileCommandsWait(t *testing.T) {
	barClients := func(f *fixture) { f.proxy.Masters[0].Trouble, f.proxy.Masters[0].Barred = "too many clients", true }
	for name, tc := range map[string]struct {
		downAfter time.Duration
		maxWait   float64
		begin     func(*fixture)
		want      time.Duration
	}{
		"slow detection":            {time.Minute, 75, (*fixture).loseMaster, 75 * time.Second},
		"a listener's own max_wait": {5 * time.Second, 300, (*fixture).loseMaster, 300 * time.Second},
		"max_wait 0":                {time.Minute, 0, (*fixture).loseMaster, 75 * time.Second},
		"refused connections":       {5 * time.Second, 30, barClients, 30 * time.Second},
		"failing fast": {time.Minute, 75, func(f *fixture) {
			f.loseMaster()
			f.proxy.Listeners[0].FailingFast = true
		}, 75 * time.Second},
		"silent Sentinels": {time.Minute, 75, func(f *fixture) {
			f.loseMaster()
			f.master().SightedSentinels, f.master().NeededSentinels = 0, 0
		}, 75 * time.Second},
		"one Sentinel reaches the master": {time.Minute, 75, func(f *fixture) {
			f.loseMaster()
			f.master().Detection.Hearing = 1
		}, 75 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := healthyFixture()
				f.master().DownAfter, f.proxy.Listeners[0].MaxWait = tc.downAfter, tc.maxWait
				s, healthy, healthyTraffic := f.server(), *f.master(), f.proxy.Masters[0]
				for range 2 { // each outage gets the whole time
					*f.master(), f.proxy.Masters[0] = healthy, healthyTraffic
					wantResponse(t, s, allowingWaits, http.StatusOK, "ready")
					tc.begin(f)
					time.Sleep(tc.want - time.Second)
					wantResponse(t, s, allowingWaits, http.StatusOK, "ready\nbut master mymaster")
					wantResponse(t, s, "/readyz", http.StatusServiceUnavailable, "master mymaster")
					wantResponse(t, s, "/status", http.StatusOK, `"ready": false`)
					time.Sleep(time.Second)
					wantResponse(t, s, allowingWaits, http.StatusServiceUnavailable, "master mymaster")
				}
			})
		})
	}
}

func TestUnreadyAtOnceIfWaitingDoesNotHelp(t *testing.T) {
	for reason, change := range map[string]func(*fixture){
		"draining":                 func(f *fixture) { f.proxy.Draining = true },
		"is not bound":             func(f *fixture) { f.proxy.Listeners[0].Bound = false },
		"but not to this holdfast": func(f *fixture) { f.master().Detection.Hearing = 2 },
	} {
		f := healthyFixture()
		s := f.server()
		wantResponse(t, s, allowingWaits, http.StatusOK, "ready")
		f.loseMaster()
		change(f)
		wantResponse(t, s, allowingWaits, http.StatusServiceUnavailable, reason)
	}
}

// A master that does not reply to probes is still served, because its role was verified earlier.
func TestCutOffHoldfastIsReadyOnlyWhileClientsGetReplies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := healthyFixture()
		f.master().Silent, f.master().Detection.Hearing = true, 3
		s := f.server()
		for range 5 {
			time.Sleep(3 * time.Second)
			f.proxy.Masters[0].Node.Add(time.Millisecond)
			wantResponse(t, s, allowingWaits, http.StatusOK, "ready")
		}
		time.Sleep(3 * time.Second)
		wantResponse(t, s, allowingWaits, http.StatusServiceUnavailable, "replies to 3 Sentinels, but not to this holdfast")
		wantResponse(t, s, "/readyz", http.StatusOK, "ready")
	})
}

func TestOnlyAMasterThatWasServedIsWaitedFor(t *testing.T) {
	wantResponse(t, fixtureWithMasters("!a").server(), allowingWaits, http.StatusServiceUnavailable, "master a is not serving")

	f := fixtureWithMasters("a !b a/replicas")
	s := f.server()
	wantResponse(t, s, allowingWaits, http.StatusOK, "ready")
	f.loseMaster()
	f.sentinel.Deputies[0].State = sentinel.Doubt
	wantResponse(t, s, allowingWaits+"&master=a", http.StatusOK, "but master a")
	wantResponse(t, s, allowingWaits+"&master=a/replicas", http.StatusOK, "but a/replicas")
	wantResponse(t, s, allowingWaits+"&master=b", http.StatusServiceUnavailable, "master b")
}

func TestOutageIsNotCountedFromTheLastRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := healthyFixture()
		s := f.server()
		go s.LogTroubles(t.Context())
		time.Sleep(time.Minute)
		synctest.Wait()
		f.loseMaster()
		wantResponse(t, s, allowingWaits, http.StatusOK, "but master mymaster")
	})
}

func TestReadyzRefusesUnknownAllowance(t *testing.T) {
	wantResponse(t, healthyFixture().server(), "/readyz?allow=wait", http.StatusBadRequest, "write allow=waiting")
}
