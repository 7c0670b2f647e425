package sentinel

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"time"

	"holdfast/node"
)

// A master that restarts before the Sentinels notice stays master, and its replicas copy whatever
// it has loaded. The last probe can be a second older than the crash, so holdfast queries the
// replicas to learn how far the old process got.

// restartBaseline is what a probe needs in order to detect and examine a restart.
type restartBaseline struct {
	runID    string // "" if a different run id would not indicate a restart
	replicas []Replica
	outdated bool // the master is not served while a replica has more data
}

// restartBaseline returns the baseline for a probe of addr.
func (m *stateMachine) restartBaseline(addr string) restartBaseline {
	last := m.lineage.Last
	if addr != m.addr || !last.isFromNode(addr, m.announcedMaster()) {
		return restartBaseline{}
	}
	replicas := m.currentReplicas()
	if m.opts.requestFailover { // the others could copy the master while a query of a dead machine times out
		replicas = slices.DeleteFunc(replicas, func(r Replica) bool { return r.isDown() && !slices.Contains(m.lineage.Accepted.Attached, r.announced) })
	}
	return restartBaseline{last.RunID, replicas, m.outdatedReason() != ""}
}

// needsReplicas reports whether the replicas must be queried after a probe of the master.
func (b restartBaseline) needsReplicas(p probeResult) bool {
	return b.runID != "" && p.runID != "" && (p.runID != b.runID || b.outdated)
}

// restartInfo is the state of replication after the master has restarted.
type restartInfo struct {
	replicas          []replicaData
	partialSyncDenied bool // the master has denied a partial resynchronization (sync_partial_err)
}

// replicaData is what a replica reports about its data. If it did not reply, only addr and
// announced are meaningful.
type replicaData struct {
	addr      string
	announced string // host:port as it announces itself
	history   replHistory
	offset    int64
	keys      int64     // -1 if unknown
	startedAt time.Time // earliest possible start time of its process
}

// maxQueriedReplicas limits the replicas to query, because a Sentinel can list any number.
const maxQueriedReplicas = 32

// queryAfterRestart queries the replicas and then the master. With this order, a replica that has
// discarded its data by the time it replies is already counted in the master's sync_partial_err. It
// takes at most twice the timeout.
func (p prober) queryAfterRestart(ctx context.Context, master string, replicas []Replica) (s restartInfo) {
	if len(replicas) == 0 {
		return s
	}
	s.replicas = make([]replicaData, min(len(replicas), maxQueriedReplicas))
	var wg sync.WaitGroup
	for i := range s.replicas {
		wg.Go(func() {
			r, startedAt := &s.replicas[i], time.Now()
			info := p.queryInfo(ctx, replicas[i].Address, "server", "keyspace", "persistence", "replication")
			r.addr, r.announced, r.history, r.keys = replicas[i].Address, replicas[i].announced, parseReplHistory(info), -1
			r.offset, _ = strconv.ParseInt(info["master_repl_offset"], 10, 64)
			if info["loading"] == "0" {
				r.keys = countKeys(info)
			}
			if uptime, err := strconv.ParseInt(info["uptime_in_seconds"], 10, 32); err == nil {
				r.startedAt = startedAt.Add(-time.Duration(uptime+1) * time.Second)
			}
		})
	}
	wg.Wait()
	denied, _ := strconv.Atoi(p.queryInfo(ctx, master, "stats")["sync_partial_err"])
	s.partialSyncDenied = denied > 0
	return s
}

// queryInfo returns the fields of the named INFO sections of a node, or nil if any request fails.
func (p prober) queryInfo(ctx context.Context, addr string, sections ...string) map[string]string {
	var commands [][]string
	for _, name := range sections {
		commands = append(commands, []string{"INFO", name})
	}
	info := make(map[string]string)
	err := p.withConn(ctx, addr, func(c *node.Conn) error {
		replies, err := c.Pipeline(commands...)
		for i := 0; err == nil && i < len(replies); i++ {
			err = replies[i].Info(info)
		}
		return err
	})
	if err != nil {
		return nil
	}
	return info
}

// advanceSample returns old with the offset and key count of the replica that has the most of the
// old process's data.
func (s restartInfo) advanceSample(old dataSample) dataSample {
	for _, r := range s.replicas {
		if r.history.id == old.ID && old.ID != "" && r.offset >= old.Offset {
			if old.Offset = r.offset; r.keys >= 0 {
				old.Keys = r.keys
			}
		}
	}
	return old
}

// mayHaveDiscardedData reports whether a replica of the old process may have had data that the new
// process lacks, and has already discarded it. A clean shutdown waits for attached replicas, so
// afterwards none of them is denied a partial resynchronization unless it was restarted too.
func (s restartInfo) mayHaveDiscardedData(old dataSample, current replHistory) bool {
	return s.partialSyncDenied && slices.ContainsFunc(old.Attached, func(name string) bool {
		return !slices.ContainsFunc(s.replicas, func(r replicaData) bool {
			continues := current.prevID != "" && r.history.id == current.id && r.history.prevID == current.prevID
			return r.announced == name && (r.history.id == old.ID || continues || r.startedAt.After(old.Time))
		})
	})
}

// checkRestart compares a restarted master with its previous process. An append-only file restores
// the data but not the replication id, so in that case only the key count shows whether the data is
// the same.
func (m *stateMachine) checkRestart(p probeResult) {
	l := &m.lineage
	l.Restarts++
	wasOutdated := len(l.Ahead) > 0
	l.Ahead = nil
	old := p.restart.advanceSample(l.Accepted)
	detail := fmt.Sprintf("it had run id %.8s and %s at offset %d, and now has run id %.8s and %s at offset %d",
		old.RunID, describeKeys(old.Keys), old.Offset, p.runID, describeKeys(p.keys), p.offset)
	lastCommon, related := p.history.commonOffset(old.history())
	loaded := related && p.history.prevID != "" // it loaded a snapshot of the old data
	discarded := !l.Refused && !wasOutdated && p.history.usesSnapshots && p.restart.mayHaveDiscardedData(old, p.history)
	complete := loaded && lastCommon >= old.Offset && !discarded
	outcome := "with OLDER data"
	switch {
	case p.keys == 0 && old.Keys > 0 && !complete:
		outcome = "EMPTY"
	case related && lastCommon < old.Offset:
	case !related && p.keys >= 0 && 2*p.keys < old.Keys:
		outcome = "with DIFFERENT data"
	case !related && p.history.usesSnapshots && old.Backlog && (p.keys > 0 || old.Keys > 0):
		detail += ", from a snapshot that the old process did not write at shutdown"
	case discarded:
		detail += "; a replica was denied a partial resynchronization"
		if loaded {
			old.Offset = lastCommon + 1
		}
	default:
		m.queueLog(levelWarn, "reboot", "the master %s restarted: %s", p.addr, detail)
		if l.Refused && complete {
			m.setBroken("")
		}
		return
	}
	l.Accepted = old // keep it: the replicas will lose this offset, and the same snapshot may be loaded again
	m.queueLog(levelWarn, "reboot", "the master %s restarted %s: %s", p.addr, outcome, detail)
	l.Loss = fmt.Sprintf("%s restarted with data that does not match what it had before: %s", p.addr, detail)
	m.checkReplicasAhead(p)
}

// checkReplicasAhead decides whether a restart has lost data. With failover.on_crash: request, that
// is open for as long as a replica has the data, because the replica can be promoted.
func (m *stateMachine) checkReplicasAhead(p probeResult) {
	l := &m.lineage
	var ahead []string
	for _, r := range p.restart.replicas {
		listed, isListed := m.replicaSource().replica(r.addr)
		connected, _ := p.findReplica(r.announced)
		switch {
		case !m.opts.requestFailover:
		case r.isAhead(l.Accepted, p.history):
			ahead = append(ahead, r.addr)
		case r.keys < 0 && isListed && !listed.isDown() && connected.state != "online": // it is loading, or does not reply
			ahead = append(ahead, r.addr+" (which cannot be checked yet)")
		}
	}
	l.Ahead = ahead
	if len(ahead) == 0 {
		l.Losses++
		m.setBroken(l.Loss)
	}
}

// isAhead reports whether the replica has data of the master's old process that the new one lacks.
// The replica may have been promoted since, or may still have the data of the master before.
func (r replicaData) isAhead(old dataSample, restarted replHistory) bool {
	if old.ID == "" || r.history.id == "" || r.history.id == restarted.id || r.keys < 0 {
		return false
	}
	replicaEnd, hasOldData := r.history.commonOffset(old.history())
	masterEnd, loadedOldData := restarted.commonOffset(old.history())
	if !loadedOldData {
		return hasOldData && r.keys > 0
	}
	return hasOldData && min(replicaEnd, r.offset) > masterEnd
}

// describeKeys formats a key count, which is negative if it is unknown.
func describeKeys(n int64) string {
	if n < 0 {
		return "an unknown number of keys"
	}
	return plural(n, "key")
}
