// Package eventlog keeps the bounded list of events that "holdfast history" shows.
package eventlog

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"holdfast/internal/loss"
	"holdfast/legible"
)

// Kind says what has happened.
type Kind string

// The kinds of events. Scripts and later releases depend on the values.
const (
	Start           Kind = "start"
	Failover        Kind = "failover"     // another node became master
	Interruption    Kind = "interruption" // the master was unavailable, and came back
	Restart         Kind = "restart"      // of a master
	TroubleBegan    Kind = "trouble-began"
	TroubleEnded    Kind = "trouble-ended"
	Reload          Kind = "reload"
	ReloadFailed    Kind = "reload-failed"
	AddressTaken    Kind = "address-taken"
	AddressReleased Kind = "address-released"
)

// Event is one entry. Its JSON is both the response of /history and part of the handover format.
type Event struct {
	At     time.Time `json:"at"`
	Kind   Kind      `json:"kind"`
	Master string    `json:"master,omitempty"`
	About  string    `json:"about,omitempty"` // a node, Sentinel, listener or VRRP instance
	Text   string    `json:"text"`

	Trouble  string `json:"trouble,omitempty"` // the trouble's id
	Severity string `json:"severity,omitempty"`

	Failover uint64  `json:"failover,omitempty"` // its number
	From     string  `json:"from,omitempty"`
	To       string  `json:"to,omitempty"`
	Held     float64 `json:"held,omitempty"` // seconds without a served master

	Verdict *loss.Verdict `json:"verdict,omitempty"` // on the writes that a failover or restart has lost

	inherited bool // from a predecessor
}

// Each kind has its own limit, so that frequent events do not displace rare ones.
const (
	maxPerKind    = 100
	maxPerTrouble = 10
)

// Log is the list of events. The zero value is empty, and it is safe for concurrent use.
type Log struct {
	mu     sync.Mutex
	events []Event // oldest first

	open          map[subject]openTrouble
	firstObserved time.Time // of the first call of ObserveTroubles
}

// subject identifies what an event is about, independently of its text.
type subject struct{ trouble, master, about string }

func (e Event) subject() subject { return subject{e.Trouble, e.Master, e.About} }

// isSameAs reports whether e and other describe one event. Two processes time a failover slightly
// differently. Its number alone is not enough, because the numbers start again if a master is
// removed from the configuration and added later.
func (e Event) isSameAs(other Event) bool {
	if e.Kind != other.Kind || e.subject() != other.subject() || e.Failover != other.Failover {
		return false
	}
	return e.At.Equal(other.At) || e.Failover != 0 && e.At.Sub(other.At).Abs() < 5*time.Second
}

// repeatsRestart reports whether e is a restart that a predecessor has seen too. Each process notices
// it with its next probe, and there is no number unless it interrupted the service.
func (e Event) repeatsRestart(other Event) bool {
	return e.Kind == Restart && other.Kind == Restart && !e.inherited && other.inherited && e.subject() == other.subject() && e.At.Sub(other.At).Abs() < 2*time.Second
}

// bounded returns e with texts that are safe to print, and have at most legible.MaxLineBytes.
func (e Event) bounded() Event {
	for _, text := range []*string{&e.Text, &e.Master, &e.About, &e.From, &e.To} {
		*text = legible.Line(*text)
	}
	if e.Verdict != nil {
		v := *e.Verdict
		v.From, v.To, v.Reason = legible.Line(v.From), legible.Line(v.To), legible.Line(v.Reason)
		e.Verdict = &v
	}
	return e
}

// Add adds events, or updates them if they are already listed.
func (l *Log) Add(events ...Event) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, e := range events {
		l.add(e)
	}
}

func (l *Log) add(e Event) {
	e = e.bounded()
	e.At = e.At.Round(0) // inherited times have no monotonic reading, and all must be comparable
	if i := slices.IndexFunc(l.events, e.isSameAs); i >= 0 {
		old := &l.events[i]
		e.At, e.Verdict, e.inherited = old.At, cmp.Or(e.Verdict, old.Verdict), old.inherited
		*old = e
		return
	}
	if slices.ContainsFunc(l.events, e.repeatsRestart) {
		return
	}
	i := len(l.events)
	for i > 0 && l.events[i-1].At.After(e.At) {
		i--
	}
	l.events = slices.Insert(l.events, i, e)
	if e.Trouble != "" {
		l.limit(maxPerTrouble, func(o *Event) bool { return o.Kind == e.Kind && o.subject() == e.subject() })
	}
	l.limit(maxPerKind, func(o *Event) bool { return o.Kind == e.Kind })
}

// limit removes the matching events except for the latest n.
func (l *Log) limit(n int, matches func(*Event) bool) {
	for i := len(l.events) - 1; i >= 0; i-- {
		if matches(&l.events[i]) {
			if n--; n < 0 {
				l.events = slices.Delete(l.events, i, i+1)
			}
		}
	}
}

// Events returns the events, newest first. The result is not nil.
func (l *Log) Events() []Event {
	l.mu.Lock()
	defer l.mu.Unlock()
	all := append([]Event{}, l.events...)
	slices.Reverse(all)
	return all
}
