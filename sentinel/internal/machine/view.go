package machine

import (
	"context"
	"sync/atomic"
	"time"
)

// State is the state of a master. Commands are forwarded only in Serving.
type State uint8

// The states of a master.
const (
	Unknown   State = iota // no configuration has been accepted yet
	Verifying              // the Sentinels report a master whose role is not verified yet
	Serving                // commands are forwarded to the accepted master; see View.Proven
	Fenced                 // a failover or switchover is in progress, or this may be the minority side of a partition
	Doubt                  // the master is down, reports another role or fails the lineage check, or the evidence is conflicting or stale
)

var stateNames = [...]string{"unknown", "verifying", "serving", "fenced", "doubt"}

// String returns the state's name in logs, metrics and the status.
func (s State) String() string {
	if int(s) < len(stateNames) {
		return stateNames[s]
	}
	return "invalid"
}

// MarshalText encodes the state as its name.
func (s State) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

// View describes which node is master at one point in time. Apart from Replicas it is immutable. A
// newer View supersedes it when State, Epoch, Master, Proven, RunID, Promotion or Overtaken changes,
// but never for a new Reason alone.
type View struct {
	Name   string // the name under which the Sentinels monitor the master
	Seq    uint64 // increases by one with each View
	State  State
	Epoch  uint64    // epoch of the configuration that names Master
	Master string    // host:port to dial, after the address map and DNS; "" if none is accepted yet
	RunID  string    // run id of the verified process; "" if unknown
	Proven bool      // the node reported role:master to a probe
	Stream string    // the master's replication id when the View was created; "" if unknown
	Reason string    // explains this View to an operator
	Since  time.Time // time of publication

	// Promotion changes when a promoted master is served. If it differs for the same RunID, that
	// process has been a replica in between, and may have discarded earlier writes.
	Promotion string

	// Failover is the number of the latest failover that has begun, or 0 if there has been none.
	// Unless the View is serving, that failover is still in progress. The number correlates the
	// different records of one failover.
	Failover uint64

	// Overtaken is the earliest time at which another node may have been promoted in place of
	// Master. It is zero if there is no sign of that, and always zero in a serving View.
	Overtaken time.Time

	// NoReplicaLeft is set by a ReplicaSelector that has found no replica for so long that this is
	// not just a move from one to another.
	NoReplicaLeft bool

	// Gaps counts how often the subscribers of a ReplicaSelector's replica may have missed messages.
	Gaps uint64

	verifier   Verifier // may be nil
	superseded chan struct{}
	stats      *atomic.Pointer[MasterStats]
}

// Replicas returns the current replicas of Master or, for a superseded View, the last ones known.
// They are updated every second. The call costs an atomic load.
func (v *View) Replicas() []Replica { return v.stats.Load().Replicas }

// AttachedReplicas returns the number of replicas that Master reports, including those that the
// Sentinels do not list (replica-announced no). It is updated together with Replicas.
func (v *View) AttachedReplicas() int { return v.stats.Load().AttachedReplicas }

// Serving reports whether commands may be sent to Master.
func (v *View) Serving() bool { return v.State == Serving }

// MayHaveReplaced reports whether, at time now, a node other than the master of the View older may
// have been promoted. From then on, that master's reply to a write is not an acknowledgement,
// because the next master may never see the write.
func (v *View) MayHaveReplaced(older *View, now time.Time) bool {
	return v.Master != older.Master || older.RunID != "" && v.Promotion != older.Promotion || !v.Overtaken.IsZero() && !now.Before(v.Overtaken)
}

// Superseded returns a channel that is closed when a newer View is published. To see every change,
// load the View first and then wait on its channel.
func (v *View) Superseded() <-chan struct{} { return v.superseded }

// sameAs reports whether v and other agree in all fields whose change requires a new View.
func (v *View) sameAs(other *View) bool {
	return v.State == other.State && v.Epoch == other.Epoch && v.Master == other.Master && v.Proven == other.Proven && v.RunID == other.RunID &&
		v.Promotion == other.Promotion && v.Overtaken.Equal(other.Overtaken)
}

// Deprecated: use [View.AttachedReplicas].
func (v *View) Attached() int { return v.AttachedReplicas() }

// Deprecated: use [View.MayHaveReplaced].
func (v *View) Overtakes(w *View, now time.Time) bool { return v.MayHaveReplaced(w, now) }

// Verify checks that a new connection to Master has reached the process that the View describes,
// since a master can restart between two probes. With failover.lineage: require or
// failover.on_crash: request, it waits up to limit for a new probe that leaves the View unchanged.
// Otherwise it returns immediately. Concurrent calls share a probe. It fails if the master is too busy
// or too full to tell its run id, or once the View is superseded.
//
// The new connection cannot be used for the check: its user may not be allowed to run INFO, or it
// may be a tunnel.
func (v *View) Verify(ctx context.Context, limit time.Duration) error {
	if v.verifier == nil {
		return nil
	}
	return v.verifier.Verify(ctx, v, limit)
}

// Verifier implements View.Verify.
type Verifier interface {
	Verify(ctx context.Context, v *View, limit time.Duration) error
}

// PublishView stores a copy of v in current, and supersedes the View that was there, if any.
func PublishView(current *atomic.Pointer[View], v View, verifier Verifier) {
	v.superseded, v.verifier = make(chan struct{}), verifier
	if old := current.Swap(&v); old != nil {
		close(old.superseded) // after the store, so that woken goroutines load the new View
	}
}

// SetReplicas sets the Replicas of a View that does not come from a Machine. The first call must
// precede PublishView.
func SetReplicas(v *View, replicas []Replica) {
	if v.stats == nil {
		v.stats = new(atomic.Pointer[MasterStats])
	}
	v.stats.Store(&MasterStats{Replicas: replicas})
}
