// Package loglimit rate-limits log messages about persistent problems. The first event of a kind is
// logged immediately. Later ones are logged at intervals, with the number of suppressed events.
package loglimit

import (
	"time"

	"github.com/rs/zerolog"
)

// Minimum time between two logged events of one kind, depending on whether their text is the same
// or has changed.
const (
	SameTextInterval = time.Minute
	NewTextInterval  = 5 * time.Second
)

// maxKinds limits the number of event kinds that a Limit tracks.
const maxKinds = 64

// Limit is a rate limiter for log events. The zero value is ready to use. It is not safe for
// concurrent use.
type Limit struct {
	last map[string]*event
}

type event struct {
	text       string
	loggedAt   time.Time
	suppressed int
}

// Event returns e if it should be logged, adding the number of suppressed events of its kind.
// Otherwise it returns nil, which zerolog ignores. An event whose text differs from the last one
// logged is logged sooner, so text should be empty if a remote peer controls it.
func (l *Limit) Event(now time.Time, kind, text string, e *zerolog.Event) *zerolog.Event {
	last := l.last[kind]
	if last != nil {
		interval := NewTextInterval
		if last.text == text {
			interval = SameTextInterval
		}
		if now.Sub(last.loggedAt) < interval {
			last.suppressed++
			return e.Discard()
		}
		if last.suppressed > 0 {
			e = e.Int("not_logged", last.suppressed)
		}
	}
	if l.last == nil || len(l.last) >= maxKinds {
		l.last = make(map[string]*event)
	}
	l.last[kind] = &event{text: text, loggedAt: now}
	return e
}

// Reset forgets a kind, so that its next event is logged immediately.
func (l *Limit) Reset(kind string) { delete(l.last, kind) }
