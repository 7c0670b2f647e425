package doctor

import (
	"sync"
	"time"

	"github.com/rs/zerolog"
)

// Chart records when each trouble began, and logs troubles. It is safe for concurrent use.
type Chart struct {
	mu       sync.Mutex
	troubles map[troubleKey]*troubleState
	counters map[string]*counterState
}

// counterState describes the recent increase of a counter.
type counterState struct {
	total       uint64
	baseline    uint64 // the total before it began to grow
	increasedAt time.Time
}

// recentWindow is how long an increase is reported.
const recentWindow = 5 * time.Minute

// Lately returns how much a counter has grown without a pause of some minutes. Its first value
// does not count.
func (h *Chart) Lately(now time.Time, name string, total uint64) uint64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	counter := h.counters[name]
	if counter == nil {
		if h.counters == nil {
			h.counters = make(map[string]*counterState)
		}
		counter = &counterState{total: total, baseline: total}
		h.counters[name] = counter
	}
	if total > counter.total {
		counter.total, counter.increasedAt = total, now
	} else if now.Sub(counter.increasedAt) > recentWindow {
		counter.baseline = counter.total
	}
	return counter.total - counter.baseline
}

// troubleKey identifies a trouble, whatever its text.
type troubleKey struct {
	id            ID
	master, about string
}

type troubleState struct {
	since      time.Time
	lastSeenAt time.Time // when it was last present
	loggedAt   time.Time // when it was last logged; zero: never
	loggedText string    // the logged text
}

// Times for logging and forgetting.
const (
	resolveDelay  = 10 * time.Second // a trouble that returns within this time was never gone
	logDelay      = 3 * time.Second  // a trouble is logged only after this time, because a start and a failover cause many short ones
	relogInterval = 10 * time.Minute // a lasting trouble is logged again after this time
)

// Date sets when each trouble began, unless it is already set.
func (h *Chart) Date(now time.Time, troubles []Trouble) []Trouble {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.troubles == nil {
		h.troubles = make(map[troubleKey]*troubleState)
	}
	for i, t := range troubles {
		e := h.troubles[troubleKey{t.ID, t.Master, t.About}]
		if e == nil || now.Sub(e.lastSeenAt) > resolveDelay && e.loggedAt.IsZero() {
			e = &troubleState{since: now}
			h.troubles[troubleKey{t.ID, t.Master, t.About}] = e
		}
		if e.lastSeenAt = now; !t.Since.IsZero() {
			e.since = t.Since
		}
		troubles[i].Since = e.since
	}
	return troubles
}

// Log logs new and lasting troubles, and those that are over.
func (h *Chart) Log(now time.Time, troubles []Trouble, log zerolog.Logger) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, t := range troubles {
		e := h.troubles[troubleKey{t.ID, t.Master, t.About}]
		if e == nil || now.Sub(e.since) < logDelay || !e.loggedAt.IsZero() && now.Sub(e.loggedAt) < relogInterval {
			continue
		}
		e.loggedAt, e.loggedText = now, t.Text
		event := log.Warn()
		switch t.Severity {
		case Critical:
			event = log.Error()
		case Info:
			event = log.Info()
		}
		event.Str("trouble", string(t.ID)).Time("since", e.since).Msg(t.Text)
	}
	for k, e := range h.troubles {
		if now.Sub(e.lastSeenAt) < resolveDelay {
			continue
		}
		delete(h.troubles, k)
		if !e.loggedAt.IsZero() {
			log.Info().Str("trouble", string(k.id)).Time("since", e.since).Msg("over: " + e.loggedText)
		}
	}
}
