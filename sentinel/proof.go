package sentinel

import (
	"time"

	"holdfast/config"
)

// verdict is the result of a probe of a node's role.
type verdict uint8

const (
	unasked   verdict = iota // not probed yet
	isMaster                 // it says role:master
	isReplica                // it says another role
	isLoading                // it says role:master but is still loading its data set
	isLocked                 // it requires a login that holdfast does not have, so only its being alive is known
	isMute                   // it answers, but does not tell its role: it refuses holdfast's login, has too many clients, or no TLS can be agreed on
	isSilent                 // it does not answer in time, or is unreachable
	isGone                   // it refuses or closes the connection
)

var verdictNames = [...]string{"unasked", "master", "replica", "loading", "locked", "mute", "silent", "gone"}

// String returns the verdict as a metric label.
func (v verdict) String() string { return verdictNames[v] }

// proof is the outcome of one probe.
type proof struct {
	addr    string
	asked   time.Time // when the probe began; its findings are newer
	heard   time.Time
	verdict verdict
	refused bool   // the verdict is isLocked although holdfast has a login
	why     string // the node's answer, or why there is none
	follows string // for a replica: its master, as host:port
	data    dataset

	// For a master, if known; see Redis' INFO.
	runID    string
	offset   int64 // master_repl_offset
	history  history
	replicas []fed
	acked    int64 // the highest offset that a replica has acknowledged
	keys     int64 // in all databases
	attached int   // replicas that are online and have acknowledged recently
	prompt   int   // how many of these have acknowledged within the last second or so

	survey survey // for a master that was restarted
}

// answered returns when the node answered; zero if it did not.
func (p proof) answered() time.Time {
	switch p.verdict {
	case unasked, isSilent, isGone:
		return time.Time{}
	}
	return p.heard
}

// Intervals between probes. Each probe uses a new connection, which also proves that the node
// accepts one.
const (
	probeEvery = time.Second            // while serving
	probeAgain = 100 * time.Millisecond // while the answer is needed to begin serving, or too few Sentinels answer promptly
	probeEager = 5 * time.Millisecond   // while the selected replica may be promoted at any moment
	probeWary  = 250 * time.Millisecond // while too few Sentinels are in sight, to notice soon when the replicas are lost, too
	probeGap   = 50 * time.Millisecond  // minimum between two probes requested by evidence from the data path

	// proofLife is how old a proof may be to begin serving. A proof that is older than the
	// belief it supports is as good as those on which serving relies.
	proofLife = probeEvery
)

// promoted handles a selected replica that says role:master. With release: promoted that is
// enough to move, under the epoch that the failover's leader has announced. If the leader dies
// before it tells the others, they will not know that epoch, and their majority moves holdfast
// back (see outvoted).
func (m *machine) promoted(f *fence) {
	f.seen(m.now, m.rules.fenceTimeout)
	if m.rules.release == config.Promoted && len(f.mistaken) == 0 && f.epoch > m.epoch && !m.barred(f.candidate, f.epoch) {
		m.adopt(f.candidate, f.epoch, "selected by the leader of a failover")
		m.herald = herald{id: f.by}
	}
}

// acquaint records that the believed master has proved its role.
func (m *machine) acquaint(p proof) {
	m.marked(p, m.met.addr != p.addr || m.met.runID != p.runID)
	m.met = p
	m.checkLineage(p)
}
