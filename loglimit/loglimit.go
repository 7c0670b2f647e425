// Package loglimit keeps the log readable while a problem lasts: the first event of a kind is
// logged, and later ones only from time to time, with the number of events left out.
package loglimit

import (
	"time"

	"github.com/rs/zerolog"
)

// How often events of one kind are logged while they last: those with the same text, and those
// with another.
const (
	Same  = time.Minute
	Other = 5 * time.Second
)

// maxKinds is how many kinds are remembered.
const maxKinds = 64

// Limit remembers what was logged. The zero value is ready to use. It is not safe for
// concurrent use.
type Limit struct {
	last map[string]*event
}

type event struct {
	text       string
	loggedAt   time.Time
	suppressed int
}

// Event returns e if it should be logged, with the number of suppressed events of its kind;
// else nil, which zerolog ignores. text distinguishes events of one kind; it should be empty if
// a peer can choose it.
func (l *Limit) Event(now time.Time, kind, text string, e *zerolog.Event) *zerolog.Event {
	last := l.last[kind]
	if last != nil {
		interval := Other
		if last.text == text {
			interval = Same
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

// Over forgets a kind, so that its next event is logged at once.
func (l *Limit) Over(kind string) { delete(l.last, kind) }
