package machine

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"strconv"
	"time"

	"holdfast/config"
	"holdfast/internal/nodeinfo"
	"holdfast/internal/replicalimit"
)

// Replica describes a replica of a master. The data comes from the Sentinels, which query the
// replica every ten seconds. The offset is also updated from the master every second.
type Replica struct {
	Address  string  `json:"address"` // the address that holdfast dials
	RunID    string  `json:"run_id"`
	Flags    string  `json:"flags"`          // flags from Sentinel, such as slave or s_down
	Role     string  `json:"role"`           // role that the node reports; an old master reports master for a while after a failover
	Master   string  `json:"master"`         // the master that it replicates from; "" if unknown
	LinkUp   bool    `json:"link_up"`        // whether its link to that master is known to be up
	Offset   int64   `json:"offset"`         // replication offset that it has applied
	Lag      int64   `json:"lag"`            // bytes by which it trails the master; -1 if unknown
	Behind   float64 `json:"behind"`         // seconds by which it trails the master, based on an acknowledgement that can be a second old
	Sync     string  `json:"sync,omitempty"` // state reported by the master: wait_bgsave, send_bulk or online; "" if not connected or unknown
	Priority int     `json:"priority"`       // replica-priority: the lowest is promoted first, and 0 is never promoted

	Loading bool `json:"loading"`         // it has received a full copy, and is flushing its old data or loading the copy; link_up is then false
	Older   bool `json:"older,omitempty"` // its version may lack commands of the master, which it would skip

	Refused string `json:"refused,omitempty"` // why Sentinel would not promote it now; "" if it is eligible

	LinkUnknown bool      `json:"link_unknown"` // true if nothing current is known about its link; link_up is then false, and offset is the last one known
	RoleSince   time.Time `json:"-"`            // when the Sentinel first saw it in Role; zero if unknown

	announced string        // host:port as it announces itself
	infoAge   time.Duration // age of the Sentinel's last INFO from it
}

// DefaultPriority is Redis' default replica-priority.
const DefaultPriority = 100

// ParseReplicas parses the reply to SENTINEL REPLICAS.
func (r *Report) ParseReplicas(list []map[string]string, resolve ResolveFunc) {
	for _, fields := range list[:min(len(list), replicalimit.Listed)] {
		replica := Replica{
			Address:   resolve(fields["ip"], fields["port"]),
			RunID:     fields["runid"],
			Flags:     fields["flags"],
			Role:      fields["role-reported"],
			LinkUp:    fields["master-link-status"] == "ok",
			Lag:       -1,
			Priority:  DefaultPriority,
			announced: nodeinfo.Name(fields["ip"], fields["port"]),
		}
		replica.Offset, _ = strconv.ParseInt(fields["slave-repl-offset"], 10, 64)
		if n, err := strconv.Atoi(fields["slave-priority"]); err == nil {
			replica.Priority = n
		}
		replica.RoleSince = r.parseRoleSince(fields)
		replica.infoAge = parseMillis(fields["info-refresh"])
		replica.Refused = r.ineligibleReason(fields, replica.Priority)
		// Until Sentinel has received an INFO from the replica, it reports role-reported as "slave"
		// and master-host as "?", so only master-host is reliable.
		if host := fields["master-host"]; host != "" && host != "?" {
			replica.Master = resolve(host, fields["master-port"])
		}
		if replica.Address != "" {
			r.Replicas = append(r.Replicas, replica)
		}
	}
	slices.SortFunc(r.Replicas, func(a, b Replica) int {
		return cmp.Or(cmp.Compare(a.Address, b.Address), cmp.Compare(b.Offset, a.Offset))
	})
}

// Sentinel does not promote a replica if its last PING or INFO reply is older than this.
const (
	maxPongAge = 5 * time.Second
	maxInfoAge = 30 * time.Second
)

// ineligibleReason returns why this Sentinel would not promote a replica, or "". It applies the
// criteria of sentinelSelectSlave to the Sentinel's own information, which is refreshed every ten
// seconds.
func (r *Report) ineligibleReason(fields map[string]string, priority int) string {
	age := func(field string) time.Duration { return parseMillis(fields[field]) }
	switch flags := nodeinfo.ParseFlags(fields["flags"]); {
	case flags.Down, flags.Disconnected:
		return "is not replying to the Sentinels"
	case priority == 0:
		return "has replica-priority 0"
	case age("last-ok-ping-reply") > maxPongAge:
		return "has not replied to the Sentinels for several seconds"
	case age("info-refresh") > maxInfoAge:
		return "has not replied to INFO from the Sentinels recently"
	case !nodeinfo.ParseFlags(r.Flags).Down && r.DownAfter > 0 && age("master-link-down-time") > 10*r.DownAfter:
		return "has been disconnected from the master for too long, according to the Sentinels"
	}
	return ""
}

// connectedReplica is a replica as listed in its master's INFO.
type connectedReplica struct {
	nodeinfo.Link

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

// maxFirstAckDelay is how long a replica that has its data may take to send its first
// acknowledgement. It sends one every second.
const maxFirstAckDelay = 1500 * time.Millisecond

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
			r.loading = before.loading || before.State != "online" || p.StartedAt.Sub(r.unackedSince) > maxFirstAckDelay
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

// replicaSource returns the report that lists the replicas of the accepted master: that of a
// reachable Sentinel, or else of the one that replied last.
func (m *Machine) replicaSource() (source Report) {
	for _, addr := range slices.Sorted(maps.Keys(m.sentinels)) {
		r := m.sentinels[addr].report
		if r.hasConfig(MasterConfig{m.addr, m.epoch}) && !m.foreign[addr] && (source.Via == "" || !m.isRecent(source) && r.ReceivedAt.After(source.ReceivedAt)) {
			source = r
		}
	}
	return source
}

// hasMasterInfo reports whether the accepted master's last verification included its INFO.
func (m *Machine) hasMasterInfo() bool {
	return m.verified.Addr == m.addr && m.verified.RunID != ""
}

// currentReplicas returns the last that is known about the replicas of the accepted master, however
// old. See Stale.
func (m *Machine) currentReplicas() []Replica {
	// Sentinel may list a replica both by address and by name; the entry with the higher offset
	// is current.
	all := slices.CompactFunc(slices.Clone(m.replicaSource().Replicas), func(a, b Replica) bool { return a.Address == b.Address })
	// Right after a failover, the list may still be that of the previous master.
	all = slices.DeleteFunc(all, func(r Replica) bool { return r.Address == m.addr })
	if m.verified.Addr == m.addr {
		for i := range all {
			all[i].Older = m.usable.versions[all[i].Address].Version.Lacks(m.verified.Version)
		}
	}
	if !m.hasMasterInfo() { // the master has reported nothing but its role
		return all
	}
	for i := range all {
		r := &all[i]
		c, connected := m.verified.findReplica(r.announced)
		attached := c.isAttached(maxAttachedLag)
		r.LinkUp, r.Loading = attached && !c.loading, attached && c.loading
		if connected {
			r.Offset, r.Sync = max(r.Offset, c.Offset), c.State
		}
		r.Lag = max(m.verified.Offset-r.Offset, 0)
		r.Behind = m.timeBehind(r.Offset).Seconds()
	}
	return all
}

// Fit reports whether clients of the listener may read from the replica: it is usable, the
// Sentinels do not consider it down, and the listener does not exclude it.
func (r *Replica) Fit(l *config.Listener) bool { return r.Usable() && !IsDown(*r) && !IsExcluded(r, l) }

// IsExcluded reports whether the listener's max_lag or skip_priority_0 excludes the replica.
func IsExcluded(r *Replica, l *config.Listener) bool {
	return l.SkipPriority0 && r.Priority == 0 || !l.MaxLag.Allows(r.Lag, time.Duration(r.Behind*float64(time.Second)))
}

// IsDown reports whether the Sentinels consider the replica down. It ignores the disconnected flag,
// which all replicas have briefly after a failover while the Sentinels reconnect to them.
func IsDown(r Replica) bool { return nodeinfo.ParseFlags(r.Flags).Down }

// offsetMark is the master's replication offset at one point in time.
type offsetMark struct {
	at     time.Time
	offset int64
}

// maxOffsetMarks is the number of marks to keep. Older marks are thinned out, so they cover days.
const maxOffsetMarks = 128

// recordOffset adds a mark for the master's current offset. A new process discards the earlier
// marks.
func (m *Machine) recordOffset(p Probe, newProcess bool) {
	if newProcess {
		m.offsetMarks = nil
	}
	if n := len(m.offsetMarks); n > 0 && m.offsetMarks[n-1].offset == p.Offset {
		return
	}
	if m.offsetMarks = append(m.offsetMarks, offsetMark{p.FinishedAt, p.Offset}); len(m.offsetMarks) > maxOffsetMarks {
		i := mostRedundantMark(m.offsetMarks)
		m.offsetMarks = slices.Delete(m.offsetMarks, i, i+1)
	}
}

// mostRedundantMark returns the index of the mark whose neighbours are closest together relative to
// their age.
func mostRedundantMark(marks []offsetMark) (index int) {
	now, smallest := marks[len(marks)-1].at, math.Inf(1)
	for i := 1; i < len(marks)-1; i++ {
		if gap := marks[i+1].at.Sub(marks[i-1].at).Seconds() / now.Sub(marks[i-1].at).Seconds(); gap < smallest {
			index, smallest = i, gap
		}
	}
	return index
}

// timeBehind returns how long ago the master passed offset.
func (m *Machine) timeBehind(offset int64) time.Duration {
	i := slices.IndexFunc(m.offsetMarks, func(mark offsetMark) bool { return mark.offset > offset })
	if i < 0 {
		return 0
	}
	return m.verified.FinishedAt.Sub(m.offsetMarks[i].at)
}

// maxAttachedLag is how old a replica's last acknowledgement may be for it to count as attached.
// Replicas acknowledge every second, but the master drops a lost one only after repl-timeout, a
// minute by default.
const maxAttachedLag = 3 * time.Second

// maxResponsiveLag is the stricter limit for a replica to count as responsive. Redis reports the
// lag in whole seconds, as the difference between two timestamps. A replica that acknowledges every
// second shows 0 or 1, or briefly 2 if it is slightly late.
const maxResponsiveLag = time.Second

// AnnouncedName returns host:port as the replica announces itself.
func AnnouncedName(r Replica) string { return r.announced }
