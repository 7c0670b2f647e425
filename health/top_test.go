package health

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"holdfast/internal/clientload"
)

func TestLoadIsAveragedOverTheLastFiveSeconds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		commands := uint64(600)
		s := New("", Build{}, Sources{Load: func(context.Context) *clientload.Table {
			var table clientload.Table
			table.Add(&clientload.Client{[]byte("app\u009b")}, clientload.Counts{Commands: commands})
			commands = 100
			return &table
		}}, zerolog.Nop())
		go s.recentLoad.run(t.Context(), s.sources.Load)

		response := httptest.NewRecorder() // waits for the first sample
		s.topHandler().ServeHTTP(response, httptest.NewRequest(http.MethodGet, "/top", nil))
		if body := response.Body.String(); !strings.Contains(body, `"commands": 600,`) || !strings.Contains(body, `"app\u009b"`) {
			t.Errorf("the first response is %s", body)
		}
		time.Sleep(sampleInterval / 2)
		for _, want := range []float64{350, 800.0 / 3, 225, 200, 100, 100} {
			time.Sleep(sampleInterval)
			if got := s.recentLoad.report().Total.Commands; got != want {
				t.Errorf("%v commands per second, want %v", got, want)
			}
		}
	})
}
