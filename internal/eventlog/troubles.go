package eventlog

import (
	"time"
)

// These times also apply to the lines that package doctor logs.
const (
	// SettleTime is how old a trouble must be to be listed. Startups and failovers cause many brief
	// ones.
	SettleTime = 3 * time.Second
	// ResolveDelay is the time within which a trouble that returns counts as continuous.
	ResolveDelay = 10 * time.Second
)

// rediscoveryTime is how long a new process gets to find the troubles of its predecessor. Some need
// several polls of the nodes.
const rediscoveryTime = 30 * time.Second

// openTrouble is a trouble whose beginning has been listed, but not yet its end.
type openTrouble struct {
	Began     Event     `json:"Began"`
	LastSeen  time.Time `json:"LastSeen"`
	inherited bool      // this process has not seen it yet
}

// ObserveTroubles lists the troubles that have begun or ended since the last call. current has an
// event of the kind TroubleBegan for each trouble that exists now.
func (l *Log) ObserveTroubles(now time.Time, current []Event) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.firstObserved.IsZero() {
		l.firstObserved = now
	}
	if l.open == nil {
		l.open = map[subject]openTrouble{}
	}
	for _, e := range current {
		e = e.bounded()
		if t, known := l.open[e.subject()]; known {
			l.open[e.subject()] = openTrouble{Began: t.Began, LastSeen: now}
		} else if now.Sub(e.At) >= SettleTime {
			l.open[e.subject()] = openTrouble{Began: e, LastSeen: now}
			l.add(e)
		}
	}
	for key, t := range l.open {
		if now.Sub(t.LastSeen) < ResolveDelay || t.inherited && now.Sub(l.firstObserved) < rediscoveryTime {
			continue
		}
		delete(l.open, key)
		ended := t.Began
		ended.At, ended.Kind = t.LastSeen, TroubleEnded
		ended.Text = "after " + t.LastSeen.Sub(t.Began.At).Round(time.Second).String() + ": " + ended.Text
		l.add(ended)
	}
}

// TroubleSince returns when a trouble that has not ended began, or the zero time if it is not listed.
func (l *Log) TroubleSince(id, master, about string) time.Time {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.open[Event{Trouble: id, Master: master, About: about}.bounded().subject()].Began.At
}
