package health

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast/doctor"
	"holdfast/internal/recent"
)

// A trouble about a past event names that event's node, ends after the window, and begins again
// with the next event.
func TestTroublesAboutPastEventsEnd(t *testing.T) {
	const oldMaster = "10.0.0.1:6379"
	for id, c := range map[doctor.ID]struct {
		happen func(f *fixture, now time.Time)
		about  string
	}{
		"data-lost": {func(f *fixture, now time.Time) {
			f.master().Losses++
			f.master().LastLoss = recent.Event{At: now, Node: oldMaster}
		}, oldMaster},
		"reply-unexpected": {func(f *fixture, _ time.Time) {
			f.proxy.Masters[0].Unexpected++
			f.proxy.Masters[0].UnexpectedFrom = oldMaster
		}, oldMaster},
		"vip-rejected":        {func(f *fixture, _ time.Time) { f.router().Rejected["ttl"]++ }, "redis"},
		"vip-alarm":           {func(f *fixture, _ time.Time) { f.router().Alarms["two_owners"]++ }, "redis"},
		"vip-failure":         {func(f *fixture, _ time.Time) { f.router().Failures["take"]++ }, "redis"},
		"clients-turned-away": {func(f *fixture, _ time.Time) { f.proxy.TurnedAway++ }, ""},
		"writes-unreplicated": {func(f *fixture, _ time.Time) { f.proxy.Masters[0].Refused["unreplicated"]++ }, ""},
	} {
		t.Run(string(id), func(t *testing.T) {
			f, now := healthyFixture(), time.Now().Add(-time.Hour)
			s := f.server()
			expect := func(after time.Duration, want bool) {
				t.Helper()
				now = now.Add(after)
				snap := s.snapshot()
				snap.Now = now
				troubles := s.troubles(snap)
				if got := slices.ContainsFunc(troubles, func(t doctor.Trouble) bool { return t.ID == id && t.About == c.about }); got != want {
					t.Fatalf("reported about %q = %v, want %v; troubles: %q", c.about, got, want, troubles)
				}
			}
			for range 2 {
				c.happen(f, now)
				expect(0, true)
				expect(recent.Window, true)
				expect(time.Second, false)
			}
			expectMetric := func(want int) {
				t.Helper()
				rec := httptest.NewRecorder()
				s.metricsHandler().ServeHTTP(rec, httptest.NewRequest(http.MethodGet, "/metrics", nil))
				if line := fmt.Sprintf("holdfast_trouble{id=%q,severity=%q} %d\n", id, doctor.Kinds()[id], want); !strings.Contains(rec.Body.String(), line) {
					t.Errorf("the metrics lack %s", line)
				}
			}
			expectMetric(0)
			c.happen(f, time.Now())
			expectMetric(1)
		})
	}
}
