package machine

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

// Failover is one period in which a master was not served: from leaving Serving until entering it
// again. The times of steps that did not occur are zero.
type Failover struct {
	Number   uint64    `json:"Number"` // starts at 1 for each master, and continues after a reload; see View.Failover
	From     string    `json:"From"`   // the master's address
	To       string    `json:"To"`     // equal to From if the same master came back
	Epoch    uint64    `json:"Epoch"`  // epoch of To
	Why      string    `json:"Why"`    // why serving stopped
	Began    time.Time `json:"Began"`
	Doubted  time.Time `json:"Doubted"`  // the master was found to be down, or reported another role
	Fenced   time.Time `json:"Fenced"`   // a leader was about to promote a replica
	Selected time.Time `json:"Selected"` // the selected replica became known
	Promoted time.Time `json:"Promoted"` // the promotion was first seen
	Switched time.Time `json:"Switched"` // To was accepted as master
	Served   time.Time `json:"Served"`   // To was served, which ends the failover
	Lost     int64     `json:"Lost"`     // lower bound of the bytes written on From that are missing on To
}

// Moved reports whether the failover ended with a different master.
func (f Failover) Moved() bool { return f.From != f.To }

// Held returns how long commands were held.
func (f Failover) Held() time.Duration { return f.Served.Sub(f.Began) }

const maxFailoverHistory = 10

// outage is the Failover in progress, if active is set.
type outage struct {
	Failover
	active bool
}

// markOnce sets *at to now if the outage is active and *at is still zero.
func (o *outage) markOnce(at *time.Time, now time.Time) {
	if o.active && at.IsZero() {
		*at = now
	}
}

// copyFenceTimes copies the selection and promotion times from the failover's fence.
func (o *outage) copyFenceTimes(f *fence) {
	if o.active && f != nil {
		o.Selected, o.Promoted = f.selectedAt, f.promotedAt
	}
}

// beginOutage starts an outage if the master is currently served.
func (m *Machine) beginOutage(reason string) {
	if m.view.State == Serving && !m.outage.active {
		// A master that hangs is served until the Sentinels act, so clients have already waited.
		if silence := m.now.Sub(m.lastReplyAt); m.probes[m.addr].Status == StatusTimeout && !m.lastReplyAt.IsZero() {
			reason += fmt.Sprintf(" (after %v without a reply)", silence.Round(time.Second))
		}
		m.outage = outage{active: true, Failover: Failover{Number: m.failoverNumber() + 1, From: m.view.Master, Began: m.now, Why: reason}}
	}
}

// failoverNumber returns the number of the latest failover that has begun, or 0 if there has been
// none.
func (m *Machine) failoverNumber() uint64 {
	return cmp.Or(m.unfinishedFailover().Number, m.lastNumber)
}

// recordSwitch records that a different master is about to be accepted.
func (m *Machine) recordSwitch(addr, reason string) {
	m.beginOutage(addr + " is " + reason)
	m.outage.copyFenceTimes(m.activeFence())
	if m.outage.active {
		m.outage.Switched = m.now
	}
}

// endOutage ends the outage when a master is served again.
func (m *Machine) endOutage() {
	done := m.unfinishedFailover()
	if done.Number == 0 {
		return
	}
	done.To, done.Epoch, done.Served, done.Lost = m.addr, m.epoch, m.now, max(done.Lost, m.outage.Lost)
	m.outage = outage{}
	if done.Moved() {
		m.abandoned = Abandoned{}
	}
	m.addFailover(done)
}

// addFailover counts and lists a completed failover.
func (m *Machine) addFailover(f Failover) {
	if m.isInherited(f) {
		m.lastNumber = max(m.lastNumber, f.Number)
		return
	}
	f.Number = max(f.Number, m.lastNumber+1) // the predecessor may have used it during the reload
	m.lastNumber = f.Number
	if f.Moved() {
		m.counts.Moves++
		m.counts.MoveDurations.Add(f.Held())
	} else {
		m.counts.Interruptions++
	}
	if len(m.history) == maxFailoverHistory {
		m.history = m.history[1:]
	}
	m.history = append(m.history, f)
	m.ownFailovers = min(m.ownFailovers+1, len(m.history))
}

// Step is a named point in time during a Failover.
type Step struct {
	Name string
	At   time.Time
}

// Steps returns the steps that occurred, in logical order.
func (f Failover) Steps() []Step {
	steps := []Step{
		{"doubted", f.Doubted}, {"fenced", f.Fenced}, {"selected", f.Selected},
		{"promoted", f.Promoted}, {"switched", f.Switched}, {"served", f.Served},
	}
	return slices.DeleteFunc(steps, func(s Step) bool { return s.At.IsZero() })
}

// lastFailover returns the latest completed failover.
func (m *Machine) lastFailover() (Failover, bool) {
	if len(m.history) == 0 {
		return Failover{}, false
	}
	return m.history[len(m.history)-1], true
}
