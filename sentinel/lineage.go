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

// history is the origin of a node's data.
type history struct {
	id     string // master_replid, "" if the node did not tell
	before string // master_replid2; "" if there is none
	until  int64  // the last offset that belongs to before

	// Since Redis 7, a master that has a replication backlog writes its id and offset into each
	// snapshot, and after loading one reports them as before and until. An append-only file has no id.
	backlog   bool
	snapshots bool // Redis 7 or later without appendonly: its data at the start were a snapshot, or nothing
}

// noHistory is what Redis reports in place of a missing id.
const noHistory = "0000000000000000000000000000000000000000"

func readHistory(info map[string]string) history {
	h := history{id: info["master_replid"], before: info["master_replid2"]}
	if h.before == noHistory {
		h.before = ""
	}
	next, _ := strconv.ParseInt(info["second_repl_offset"], 10, 64)
	h.until = next - 1
	_, since7 := info["rdb_last_load_keys_loaded"]
	h.backlog, h.snapshots = info["repl_backlog_active"] == "1", since7 && info["aof_enabled"] == "0"
	return h
}

// shares returns the last offset that h has in common with older. If they have no id in common, the
// data is unrelated. If a node does not tell its ids, it gets the benefit of the doubt.
func (h history) shares(older history) (until int64, related bool) {
	switch {
	case h.id == "" || older.id == "" || h.id == older.id:
		return math.MaxInt64, true
	case h.before == older.id:
		return h.until, true
	case h.id == older.before: // the master before older, which has not followed it yet
		return older.until, true
	case h.before != "" && h.before == older.before: // another replica of that one
		return min(h.until, older.until), true
	}
	return 0, false
}

// lacks returns how many bytes of older, up to offset, are missing in h; 0 if unknown.
func (h history) lacks(older history, offset int64) int64 {
	until, related := h.shares(older)
	if !related {
		return 0
	}
	return max(offset-until, 0)
}

// succeeds reports whether a node has proved that it was promoted as a replica of the present master.
func (m *machine) succeeds(addr string) bool {
	p := m.proofs[addr]
	return p.verdict == isMaster && p.history.before != "" && p.history.before == m.met.history.id
}

// Lineage is what is known about the data of a master. A reload hands it to the successor as JSON.
type Lineage struct {
	Last     sample `json:"Last"`     // the last answer of a master
	Accepted sample `json:"Accepted"` // the last one that was not refused; the next master is compared with it
	Broken   string `json:"Broken"`   // why the master's data do not continue the earlier data; "" if they do
	Refused  bool   `json:"Refused"`  // the master is not served for that reason

	Restarts  uint64 `json:"Restarts"`
	Losses    uint64 `json:"Losses"` // restarts with a loss of data
	Breaks    uint64 `json:"Breaks"` // new masters with unrelated data
	LostBytes uint64 `json:"LostBytes"`
}

// sample is what a master has reported about its data at one time.
type sample struct {
	Address  string    `json:"Address"` // "": no master has answered yet
	Name     string    `json:"Name"`    // host:port as the Sentinels announce it
	RunID    string    `json:"RunID"`
	Time     time.Time `json:"Time"`
	ID       string    `json:"ID"` // ID, Before, Until and Backlog: see history
	Before   string    `json:"Before"`
	Until    int64     `json:"Until"`
	Backlog  bool      `json:"Backlog"`
	Offset   int64     `json:"Offset"`
	Keys     int64     `json:"Keys"`
	Attached []string  `json:"Attached"` // its attached replicas, as they announce themselves
}

func (s sample) history() history { return history{id: s.ID, before: s.Before, until: s.Until} }

// isAt reports whether s is from the node with this address or name. A host name may have
// another address after a restart.
func (s sample) isAt(addr, name string) bool {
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
			t.machine.inherit(l)
			t.snapshot.Store(t.machine.stats())
		}
	}
}

// inherit takes over the Lineage of a predecessor. A reload to lineage: warn accepts a refused
// master, and it stays accepted after a reload back to require.
func (m *machine) inherit(l Lineage) {
	if m.rules.lineage != config.LineageRequire {
		l.Refused, l.Accepted = false, l.Last
	}
	m.lineage = l
}

// masterName returns the believed master as the Sentinels announce it; "" if none does.
func (m *machine) masterName() string {
	for _, via := range slices.Sorted(maps.Keys(m.witnesses)) {
		if r := m.witnesses[via].report; r.addr == m.addr && !m.strangers[via] {
			return r.announced
		}
	}
	return ""
}

// checkLineage compares a master with the one that was accepted last. A refused master is not
// used for comparison, because its own replicas continue its data.
func (m *machine) checkLineage(p proof) {
	if p.runID == "" && p.history.id == "" {
		return // it has refused INFO, as it does during a script
	}
	l := &m.lineage
	last, now := l.Last, sample{
		Address: p.addr, Name: m.masterName(), RunID: p.runID, Time: p.asked, Offset: p.offset, Keys: p.keys,
		ID: p.history.id, Before: p.history.before, Until: p.history.until, Backlog: p.history.backlog,
	}
	for _, r := range p.replicas {
		if r.attached(lagging) {
			now.Attached = append(now.Attached, r.addr)
		}
	}
	restartOf := func(s sample) bool {
		return s.isAt(now.Address, now.Name) && s.RunID != now.RunID && s.RunID != "" && now.RunID != ""
	}
	switch {
	case last.Address == "":
	case restartOf(last), last.Address != now.Address && restartOf(l.Accepted):
		m.restarted(p)
	case last.Address != now.Address:
		m.compare(p)
	}
	if l.Last = now; !l.Refused {
		l.Accepted = now
	}
}

// setBroken records why the master's data do not continue the earlier data; "" if they do.
func (m *machine) setBroken(why string) {
	m.lineage.Broken, m.lineage.Refused = why, why != "" && m.rules.lineage == config.LineageRequire
}

// compare checks what a new master has of the previous one's data.
func (m *machine) compare(p proof) {
	last := m.lineage.Accepted
	if _, related := p.history.shares(last.history()); !related {
		m.lineage.Breaks++
		m.setBroken(fmt.Sprintf("the data of %s do not continue those of %s before it (no replication id in common): "+
			"the node was restarted empty, or belongs to another group", p.addr, last.Address))
		m.say(loud, "lineage", "%s", m.lineage.Broken)
		return
	}
	m.setBroken("")
	if lost := p.history.lacks(last.history(), last.Offset); lost > 0 {
		m.lineage.LostBytes += uint64(lost)
		m.episode.Lost = lost
		m.say(loud, "lineage", "%s was promoted without the last %d bytes (or more) that %s had written: this data is lost", p.addr, lost, last.Address)
	}
}

// disowned returns why a master must not be served before an operator has checked it, or "".
func (m *machine) disowned() string {
	if !m.lineage.Refused {
		return ""
	}
	return m.lineage.Broken + "; not served until holdfast is restarted (failover.lineage: require)"
}
