package sentinel

import "holdfast/sentinel/internal/machine"

// The state machine defines these types, and documents their fields and methods.
type (
	// View describes which node is master at one point in time.
	View = machine.View
	// State is the state of a master. Commands are forwarded only in Serving.
	State = machine.State

	// Replica describes a replica of a master.
	Replica = machine.Replica
	// ReplicaSet says which of a master's replicas can confirm a write, and which must.
	ReplicaSet = machine.ReplicaSet
	// ReplicaAck is a replica as its master lists it in ROLE.
	ReplicaAck = machine.ReplicaAck
	// Confirmation is what a master's list of replicas proves.
	Confirmation = machine.Confirmation

	// MasterStats describes one master.
	MasterStats = machine.MasterStats
	// Stale says which observations in MasterStats are out of date.
	Stale = machine.Stale
	// Detection describes how far the Sentinels are in detecting that the master is down.
	Detection = machine.Detection
	// Trouble is a problem that no other field of MasterStats shows.
	Trouble = machine.Trouble
	// Lineage is what is known about a master's data. A reload passes it to the successor as JSON.
	Lineage = machine.Lineage

	// Failover is one period in which a master was not served.
	Failover = machine.Failover
	// Step is a named point in time during a Failover.
	Step = machine.Step
	// Abandoned counts failovers that Sentinels aborted.
	Abandoned = machine.Abandoned
	// FailoverRequest describes a failover that holdfast has requested, or is waiting to request.
	FailoverRequest = machine.FailoverRequest
)

// The states of a master. The package comment has their transitions.
const (
	Unknown   = machine.Unknown
	Verifying = machine.Verifying
	Serving   = machine.Serving
	Fenced    = machine.Fenced
	Doubt     = machine.Doubt
)

// MaxSilence is how long a replica that acknowledges nothing stays usable.
const MaxSilence = machine.MaxSilence
