package sentinel

import (
	"slices"
	"time"
)

// Failover is one period without service for a master: from the end of Serving until Serving
// again. Times that do not apply are zero.
type Failover struct {
	Number   uint64 // counted from 1 for each master; also in the View
	From, To string // addresses; equal if the master came back
	Epoch    uint64 // of To
	Why      string // the first reason
	Began    time.Time
	Doubted  time.Time // the master was found to be gone, or denied its role
	Fenced   time.Time // a leader was about to promote a replica
	Selected time.Time // the selected replica became known
	Promoted time.Time // the promotion was first seen
	Switched time.Time // To was believed to be master
	Served   time.Time // To was served: the end
	Lost     int64     // bytes written by From that To does not have; a lower bound
}

// Moved reports whether the failover ended with another master.
func (f Failover) Moved() bool { return f.From != f.To }

// Held returns how long commands had to wait.
func (f Failover) Held() time.Duration { return f.Served.Sub(f.Began) }

// maxFailoverHistory is how many are kept.
const maxFailoverHistory = 10

// outage is the current Failover, if there is one.
type outage struct {
	Failover
	active bool
}

// markOnce records when something first happened.
func (e *outage) markOnce(at *time.Time, now time.Time) {
	if e.active && at.IsZero() {
		*at = now
	}
}

// copyFenceTimes copies what is known about the current failover from its fence.
func (e *outage) copyFenceTimes(f *fence) {
	if e.active && f != nil {
		e.Selected, e.Promoted = f.selectedAt, f.promotedAt
	}
}

// beginOutage starts an episode if the master was served until now.
func (m *stateMachine) beginOutage(reason string) {
	if m.view.State == Serving && !m.outage.active {
		m.outage = outage{active: true, Failover: Failover{Number: m.failoverNumber() + 1, From: m.view.Master, Began: m.now, Why: reason}}
	}
}

// failoverNumber returns the number of the last failover that has begun; 0 if there was none.
func (m *stateMachine) failoverNumber() uint64 {
	n := m.counts.Moves + m.counts.Interruptions
	if m.outage.active {
		n++
	}
	return n
}

// recordSwitch records that another master is about to be believed.
func (m *stateMachine) recordSwitch(addr, reason string) {
	m.beginOutage(addr + " is " + reason)
	m.outage.copyFenceTimes(m.activeFence())
	if m.outage.active {
		m.outage.Switched = m.now
	}
}

// endOutage ends the episode when a master is served again.
func (m *stateMachine) endOutage() {
	if !m.outage.active {
		return
	}
	done := m.outage.Failover
	m.outage = outage{}
	done.To, done.Epoch, done.Served = m.addr, m.epoch, m.now
	if done.Moved() {
		m.counts.Moves++
		m.counts.MoveDurations.Add(done.Held())
		m.abandoned = Abandoned{}
	} else {
		m.counts.Interruptions++
	}
	if len(m.history) == maxFailoverHistory {
		m.history = m.history[1:]
	}
	m.history = append(m.history, done)
}

// Step is one moment of a Failover.
type Step struct {
	Name string
	At   time.Time
}

// Steps returns the steps that applied, in their logical order.
func (f Failover) Steps() []Step {
	steps := []Step{
		{"doubted", f.Doubted}, {"fenced", f.Fenced}, {"selected", f.Selected},
		{"promoted", f.Promoted}, {"switched", f.Switched}, {"served", f.Served},
	}
	return slices.DeleteFunc(steps, func(s Step) bool { return s.At.IsZero() })
}

// lastFailover returns the last failover that has ended.
func (m *stateMachine) lastFailover() (Failover, bool) {
	if len(m.history) == 0 {
		return Failover{}, false
	}
	return m.history[len(m.history)-1], true
}
