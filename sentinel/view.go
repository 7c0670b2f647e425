package sentinel

import (
	"sync/atomic"
	"time"
)

// State is the state of a master. Only Serving lets commands through.
type State uint8

// The states.
const (
	Unknown   State = iota // no Sentinel has named a master yet
	Verifying              // a Sentinel names one, which has not yet confirmed its role
	Serving                // the newest configuration names it, and it has confirmed its role
	Fenced                 // a failover is about to promote another node, or this may be the minority side of a partition
	Doubt                  // the master is gone, denied its role, or is contradicted
)

var stateNames = [...]string{"unknown", "verifying", "serving", "fenced", "doubt"}

// String returns the state's name in logs, metrics and the status.
func (s State) String() string {
	if int(s) < len(stateNames) {
		return stateNames[s]
	}
	return "invalid"
}

// MarshalText is String, for JSON.
func (s State) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

// View describes who is master at one moment. Except for Replicas it is immutable; a newer View
// supersedes it. That happens only if State, Epoch, Master, Proven, RunID or Overtaken change,
// never for a new Reason alone.
type View struct {
	Name   string // the master's name at the Sentinels
	Seq    uint64 // increases by one with each View
	State  State
	Epoch  uint64    // of the configuration that names Master
	Master string    // host:port to dial, after address map and resolution; "" if none is believed
	RunID  string    // of the process that proved its role; "" if unknown
	Proven bool      // the node itself said role:master to holdfast's own login
	Stream string    // id of the master's replication stream at that time; "" if unknown
	Reason string    // explains this View to an operator
	Since  time.Time // time of publication

	// Failover is the number of the last failover that has begun: the current one, unless the
	// View serves. It connects the different records of a failover. 0: there was none.
	Failover uint64

	// Overtaken is since when another node may have been promoted in Master's place; zero: no
	// sign of that. It is always zero in a View that serves.
	Overtaken time.Time

	replicaOf  string   // of a Deputy: the master that the replica follows
	verifier   *Tracker // set with failover.lineage: require, see Verify
	superseded chan struct{}
	stats      *atomic.Pointer[MasterStats]
}

// Replicas returns the replicas of Master as known now or, for a superseded View, as known at
// its end. They are updated every second. It costs an atomic load.
func (v *View) Replicas() []Replica { return v.stats.Load().Replicas }

// Attached returns how many replicas follow Master, as it says itself, also those that Sentinels do
// not list (replica-announced no). It is as old as Replicas.
func (v *View) Attached() int { return v.stats.Load().AttachedReplicas }

// Serving reports whether commands may be sent to Master.
func (v *View) Serving() bool { return v.State == Serving }

// Overtakes reports whether at this time another node than the master of w, an older View, may
// have been promoted. From then on, that master's answer to a write is no acknowledgement,
// because the next master may never see the write.
func (v *View) Overtakes(w *View, now time.Time) bool {
	return v.Master != w.Master || !v.Overtaken.IsZero() && !now.Before(v.Overtaken)
}

// Superseded is closed once a newer View is published. Load the View first and then wait on
// that View's channel, so that no change is missed.
func (v *View) Superseded() <-chan struct{} { return v.superseded }

// sameAs reports whether w has nothing new for a reader of v.
func (v *View) sameAs(w *View) bool {
	return v.State == w.State && v.Epoch == w.Epoch && v.Master == w.Master && v.Proven == w.Proven && v.RunID == w.RunID &&
		v.Overtaken.Equal(w.Overtaken)
}
