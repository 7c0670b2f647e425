package health

import (
	"context"
	"net/http"
	"sync"
	"time"

	"holdfast/internal/clientload"
)

// loadSamples is the number of samples over which the load by client is averaged.
const loadSamples = 5

// recentLoad has the load by client of the last few seconds.
type recentLoad struct {
	mu      sync.Mutex   // guards samples
	samples []loadSample // oldest first; only appended to, so a copy of the slice stays valid
}

type loadSample struct {
	table   *clientload.Table
	covered time.Duration
}

// run takes a sample every second until ctx is done.
func (l *recentLoad) run(ctx context.Context, take func(context.Context) *clientload.Table) {
	if take == nil {
		return
	}
	ticker := time.NewTicker(sampleInterval)
	defer ticker.Stop()
	for prev := time.Now(); ; {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
		table := take(ctx)
		now := time.Now()
		l.add(loadSample{table, now.Sub(prev)})
		prev = now
	}
}

func (l *recentLoad) add(s loadSample) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.samples = append(l.samples[max(len(l.samples)+1-loadSamples, 0):], s)
}

func (l *recentLoad) recent() []loadSample {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.samples
}

func (l *recentLoad) report() clientload.Report {
	var sum clientload.Table
	var covered time.Duration
	for _, s := range l.recent() {
		sum.Merge(s.table)
		covered += s.covered
	}
	return sum.Report(covered)
}

// topHandler serves the load by client. After a start or a reload it waits for the first sample,
// because an empty report would say that there is no load.
func (s *Server) topHandler() http.Handler {
	handler := jsonHandler(func() any { return s.recentLoad.report() })
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), requestTimeout/2)
		defer cancel()
		for s.sources.Load != nil && len(s.recentLoad.recent()) == 0 {
			select {
			case <-time.After(computeInterval):
			case <-ctx.Done():
				textResponse(http.StatusServiceUnavailable, "the load has not been measured yet; try again").write(w)
				return
			}
		}
		handler.ServeHTTP(w, r)
	})
}
