package sentinel

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"time"

	"holdfast/config"
)

// A data set has a history: a replication id and an offset (INFO replication). A promoted
// replica continues under a new id, and keeps its master's id as master_replid2, with the
// offset at which it took over. So it can be checked whether one master's data continues that
// of another, and what it lacks.

// replHistory is the origin of a node's data.
type replHistory struct {
	id         string // master_replid, "" if the node did not tell
	prevID     string // master_replid2; "" if there is none
	prevOffset int64  // the last offset that belongs to before

	// Since Redis 7, a master that has a replication backlog writes its id and offset into each
	// snapshot, and after loading one reports them as before and until. An append-only file has no id.
	hasBacklog    bool
	usesSnapshots bool // Redis 7 or later without appendonly: its data at the start were a snapshot, or nothing
}

// zeroReplID is what Redis reports in place of a missing id.
const zeroReplID = "0000000000000000000000000000000000000000"

func parseReplHistory(info map[string]string) replHistory {
	h := replHistory{id: info["master_replid"], prevID: info["master_replid2"]}
	if h.prevID == zeroReplID {
		h.prevID = ""
	}
	next, _ := strconv.ParseInt(info["second_repl_offset"], 10, 64)
	h.prevOffset = next - 1
	_, isRedis7 := info["rdb_last_load_keys_loaded"]
	h.hasBacklog, h.usesSnapshots = info["repl_backlog_active"] == "1", isRedis7 && info["aof_enabled"] == "0"
	return h
}

// commonOffset returns the last offset that h has in common with older. If they have no id in common, the
// data is unrelated. If a node does not tell its ids, it gets the benefit of the doubt.
func (h replHistory) commonOffset(older replHistory) (until int64, related bool) {
	switch {
	case h.id == "" || older.id == "" || h.id == older.id:
		return math.MaxInt64, true
	case h.prevID == older.id:
		return h.prevOffset, true
	case h.id == older.prevID: // the master before older, which has not followed it yet
		return older.prevOffset, true
	case h.prevID != "" && h.prevID == older.prevID: // another replica of that one
		return min(h.prevOffset, older.prevOffset), true
	}
	return 0, false
}

// missingBytes returns how many bytes of older, up to offset, are missing in h; 0 if unknown.
func (h replHistory) missingBytes(older replHistory, offset int64) int64 {
	until, related := h.commonOffset(older)
	if !related {
		return 0
	}
	return max(offset-until, 0)
}

// isPromotedReplica reports whether a node has proved that it was promoted as a replica of the present master.
func (m *stateMachine) isPromotedReplica(addr string) bool {
	p := m.probes[addr]
	return p.status == statusMaster && p.history.prevID != "" && p.history.prevID == m.verified.history.id
}

// Lineage is what is known about the data of a master. A reload hands it to the successor as JSON.
type Lineage struct {
	Last     dataSample `json:"Last"`     // the last answer of a master
	Accepted dataSample `json:"Accepted"` // the last one that was not refused; the next master is compared with it
	Broken   string     `json:"Broken"`   // why the master's data do not continue the earlier data; "" if they do
	Refused  bool       `json:"Refused"`  // the master is not served for that reason

	Restarts  uint64 `json:"Restarts"`
	Losses    uint64 `json:"Losses"` // restarts with a loss of data
	Breaks    uint64 `json:"Breaks"` // new masters with unrelated data
	LostBytes uint64 `json:"LostBytes"`
}

// dataSample is what a master has reported about its data at one time.
type dataSample struct {
	Address    string    `json:"Address"` // "": no master has answered yet
	Name       string    `json:"Name"`    // host:port as the Sentinels announce it
	RunID      string    `json:"RunID"`
	Time       time.Time `json:"Time"`
	ID         string    `json:"ID"` // ID, Before, Until and Backlog: see history
	PrevID     string    `json:"Before"`
	PrevOffset int64     `json:"Until"`
	Backlog    bool      `json:"Backlog"`
	Offset     int64     `json:"Offset"`
	Keys       int64     `json:"Keys"`
	Attached   []string  `json:"Attached"` // its attached replicas, as they announce themselves
}

func (s dataSample) history() replHistory {
	return replHistory{id: s.ID, prevID: s.PrevID, prevOffset: s.PrevOffset}
}

// isFromNode reports whether s is from the node with this address or name. A host name may have
// another address after a restart.
func (s dataSample) isFromNode(addr, name string) bool {
	return s.Address == addr || name != "" && s.Name == name
}

// Lineages returns the Lineage of each master, by name.
func (g *Group) Lineages() map[string]Lineage {
	all := make(map[string]Lineage)
	for name, t := range g.trackers {
		all[name] = t.snapshot.Load().lineage
	}
	return all
}

// InheritLineages continues with what a predecessor knows. It must be called before Run.
func (g *Group) InheritLineages(all map[string]Lineage) {
	for name, l := range all {
		if t := g.trackers[name]; t != nil {
			t.machine.inheritLineage(l)
			t.snapshot.Store(t.machine.stats())
		}
	}
}

// inheritLineage takes over the Lineage of a predecessor. A reload to lineage: warn accepts a refused
// master, and it stays accepted after a reload back to require.
func (m *stateMachine) inheritLineage(l Lineage) {
	if m.opts.lineage != config.LineageRequire {
		l.Refused, l.Accepted = false, l.Last
	}
	m.lineage = l
}

// announcedMaster returns the believed master as the Sentinels announce it; "" if none does.
func (m *stateMachine) announcedMaster() string {
	for _, via := range slices.Sorted(maps.Keys(m.sentinels)) {
		if r := m.sentinels[via].report; r.addr == m.addr && !m.foreign[via] {
			return r.announced
		}
	}
	return ""
}

// checkLineage compares a master with the one that was accepted last. A refused master is not
// used for comparison, because its own replicas continue its data.
func (m *stateMachine) checkLineage(p probeResult) {
	if p.runID == "" && p.history.id == "" {
		return // it has refused INFO, as it does during a script
	}
	l := &m.lineage
	last, current := l.Last, dataSample{
		Address: p.addr, Name: m.announcedMaster(), RunID: p.runID, Time: p.startedAt, Offset: p.offset, Keys: p.keys,
		ID: p.history.id, PrevID: p.history.prevID, PrevOffset: p.history.prevOffset, Backlog: p.history.hasBacklog,
	}
	for _, r := range p.replicas {
		if r.isAttached(maxAttachedLag) {
			current.Attached = append(current.Attached, r.addr)
		}
	}
	isRestartOf := func(s dataSample) bool {
		return s.isFromNode(current.Address, current.Name) && s.RunID != current.RunID && s.RunID != "" && current.RunID != ""
	}
	switch {
	case last.Address == "":
	case isRestartOf(last), last.Address != current.Address && isRestartOf(l.Accepted):
		m.checkRestart(p)
	case last.Address != current.Address:
		m.checkNewMasterLineage(p)
	}
	if l.Last = current; !l.Refused {
		l.Accepted = current
	}
}

// setBroken records why the master's data do not continue the earlier data; "" if they do.
func (m *stateMachine) setBroken(reason string) {
	m.lineage.Broken, m.lineage.Refused = reason, reason != "" && m.opts.lineage == config.LineageRequire
}

// checkNewMasterLineage checks what a new master has of the previous one's data.
func (m *stateMachine) checkNewMasterLineage(p probeResult) {
	last := m.lineage.Accepted
	if _, related := p.history.commonOffset(last.history()); !related {
		m.lineage.Breaks++
		m.setBroken(fmt.Sprintf("the data of %s do not continue those of %s before it (no replication id in common): "+
			"the node was restarted empty, or belongs to another group", p.addr, last.Address))
		m.queueLog(levelWarn, "lineage", "%s", m.lineage.Broken)
		return
	}
	m.setBroken("")
	if lost := p.history.missingBytes(last.history(), last.Offset); lost > 0 {
		m.lineage.LostBytes += uint64(lost)
		m.outage.Lost = lost
		m.queueLog(levelWarn, "lineage", "%s was promoted without the last %d bytes (or more) that %s had written: this data is lost", p.addr, lost, last.Address)
	}
}

// lineageRefusal returns why a master must not be served before an operator has checked it, or "".
func (m *stateMachine) lineageRefusal() string {
	if !m.lineage.Refused {
		return ""
	}
	return m.lineage.Broken + "; not served until holdfast is restarted (failover.lineage: require)"
}
