package machine

import (
	"cmp"
	"time"

	"holdfast/internal/nodeinfo"
)

// maxAttachedLag is how old a replica's last acknowledgement may be for it to count as attached.
// Replicas acknowledge every second, but the master drops a lost one only after repl-timeout, a
// minute by default.
const maxAttachedLag = 3 * time.Second

// maxResponsiveLag is the stricter limit for a replica to count as responsive. Redis reports the
// lag in whole seconds, as the difference between two timestamps. A replica that acknowledges every
// second shows 0 or 1, or briefly 2 if it is slightly late.
const maxResponsiveLag = time.Second

// connectedReplica is a replica as listed in its master's INFO.
type connectedReplica struct {
	nodeinfo.Link
	addrs []string // what Name resolves to, the preferred address first

	// Set by markLoading.
	loading      bool
	unackedSince time.Time // when it was first seen online without an acknowledgement
}

// isAttached reports whether the replica is online and the master has heard from it within maxLag.
// That includes a replica that is loading.
func (r connectedReplica) isAttached(maxLag time.Duration) bool {
	return r.State == "online" && r.Lag <= maxLag
}

func countAttached(all []connectedReplica, maxLag time.Duration) (n int) {
	for _, r := range all {
		if r.isAttached(maxLag) {
			n++
		}
	}
	return n
}

// maxAckAge is how old the last acknowledgement of a healthy replica may be. It sends one every second.
const maxAckAge = 1500 * time.Millisecond

// markLoading finds the replicas in p that are flushing or loading. previous is the preceding probe
// of the same process, if there is one.
//
// A master lists such a replica as online with a low lag, because it keeps sending newlines. Only its
// offset of 0 shows that it has acknowledged nothing. After a partial resynchronization the offset is
// briefly 0 too, so either a full copy must have been seen, or the offset must stay 0.
func (p *Probe) markLoading(previous Probe) {
	for i := range p.replicas {
		r := &p.replicas[i]
		if r.State != "online" || r.Offset != 0 || p.Offset == 0 {
			continue
		}
		r.unackedSince = p.FinishedAt
		if before, found := previous.findReplica(r.Name); found {
			r.unackedSince = cmp.Or(before.unackedSince, r.unackedSince)
			r.loading = before.loading || before.State != "online" || p.StartedAt.Sub(r.unackedSince) > maxAckAge
		}
	}
}

// findReplica returns the connected replica that announces itself as addr. After the replica's
// machine has restarted, the master also lists its previous connection for a while.
func (p *Probe) findReplica(addr string) (r connectedReplica, found bool) {
	for _, c := range p.replicas {
		if c.Name == addr && (!found || c.Lag < r.Lag) {
			r, found = c, true
		}
	}
	return r, found
}

// countLoading returns how many of the attached replicas are loading.
func countLoading(all []connectedReplica) (n int) {
	for _, r := range all {
		if r.loading && r.isAttached(maxAttachedLag) {
			n++
		}
	}
	return n
}

// ResolveLinks sets the addresses of the replicas that a master has listed.
func (p *Probe) ResolveLinks(resolve func(name string) (addrs []string)) {
	for i := range p.replicas {
		p.replicas[i].addrs = resolve(p.replicas[i].Name)
	}
}
