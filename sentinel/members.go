package sentinel

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// This file decides which Sentinels have a vote. Epochs are comparable only within one group of
// Sentinels, and a master name does not identify a group, since most masters are called mymaster. A
// configured address may now belong to a Sentinel of another group.
//
// The Sentinels of a group know each other by id. A Sentinel belongs to the group if a member lists
// its id, or if it lists a member's id. Any other Sentinel is foreign and its reports are ignored,
// unless no reachable Sentinel knows any other.

// member identifies a Sentinel by address and id. The id is "" if unknown.
type member struct {
	addr, id   string
	configured bool // listed in sentinel.addresses rather than discovered

	announced string // host:port as another Sentinel lists it; "" if none does
}

// peerGroup is a set of Sentinels that know each other.
type peerGroup struct {
	members       []*sentinelState
	known         int // members plus the peers that each lists
	reachable     int
	configured    int  // reachable members that are configured
	hasPastMember bool // a member has belonged to holdfast's group before
}

// compare orders peer groups by how likely they are to be the one that holdfast should use. The
// result is negative if c is more likely than o, and 0 for a tie.
func (c *peerGroup) compare(o *peerGroup) int {
	order := cmp.Or(trueFirst(c.known > 1, o.known > 1), trueFirst(c.hasPastMember, o.hasPastMember), o.configured-c.configured)
	if order == 0 && c.hasPastMember {
		order = o.reachable - c.reachable
	}
	return order
}

func trueFirst(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return -1
	}
	return 1
}

// masters returns the distinct master addresses that the members report.
func (c *peerGroup) masters() []string {
	var named []string
	for _, w := range c.members {
		if w.report.addr != "" && !slices.Contains(named, w.report.addr) {
			named = append(named, w.report.addr)
		}
	}
	return named
}

// updateGroup uses the latest reports to determine which Sentinels belong to the group.
func (m *stateMachine) updateGroup() {
	clear(m.foreign)
	groups := m.peerGroups()
	if len(groups) == 0 {
		return
	}
	slices.SortStableFunc(groups, (*peerGroup).compare)
	ours := groups[0]
	for _, other := range groups[1:] {
		agree := slices.Equal(ours.masters(), other.masters())
		switch tie := ours.compare(other) == 0; {
		case tie && agree: // newly started Sentinels, which will discover each other through the master
			ours.members, ours.hasPastMember = append(ours.members, other.members...), ours.hasPastMember || other.hasPastMember
			continue
		case tie:
			m.reportGroupConflict(ours, other)
			return
		}
		for _, w := range other.members {
			m.foreign[w.addr] = true
			if !agree {
				m.queueLog(levelWarn, "foreign "+w.addr, "%s", m.foreignMessage(w))
			}
		}
	}
	if m.addr == "" {
		return
	}
	m.groupReplaced = m.groupReplaced || !ours.hasPastMember && len(m.groupIDs) > 0
	clear(m.groupIDs)
	for _, w := range ours.members {
		m.groupIDs[w.id] = true
	}
}

func (m *stateMachine) foreignMessage(w *sentinelState) string {
	return fmt.Sprintf("%s does not belong to this group of Sentinels: it and the others do not know each other, so "+
		"holdfast ignores its reports about %q. Remove it from sentinel.addresses", w, m.name)
}

// reportGroupConflict handles two equally likely groups that report different masters. Only the
// operator knows which is intended, so both are ignored.
func (m *stateMachine) reportGroupConflict(a, b *peerGroup) {
	m.conflict = fmt.Sprintf("Sentinels that do not know each other report different masters: %s reports %s, %s reports %s; remove the Sentinels of the wrong group from sentinel.addresses",
		a.members[0].addr, strings.Join(a.masters(), " "), b.members[0].addr, strings.Join(b.masters(), " "))
	m.queueLog(levelWarn, "conflict", "%s", m.conflict)
	for addr := range m.sentinels {
		m.foreign[addr] = true
	}
}

// peerGroups partitions the voting Sentinels that have reported into groups.
func (m *stateMachine) peerGroups() []*peerGroup {
	var remaining []*sentinelState
	for _, addr := range slices.Sorted(maps.Keys(m.sentinels)) {
		if w := m.sentinels[addr]; !w.report.receivedAt.IsZero() && !w.report.unknownMaster && m.isVoter(w) {
			remaining = append(remaining, w)
		}
	}
	var all []*peerGroup
	for len(remaining) > 0 {
		c := &peerGroup{members: remaining[:1:1]}
		remaining = remaining[1:]
		for i := 0; i < len(c.members); i++ {
			remaining = slices.DeleteFunc(remaining, func(w *sentinelState) bool {
				if c.members[i].listsPeer(w) || w.listsPeer(c.members[i]) {
					c.members = append(c.members, w)
					return true
				}
				return false
			})
		}
		for _, w := range c.members {
			c.known += 1 + len(w.report.peers)
			c.hasPastMember = c.hasPastMember || m.groupIDs[w.id]
			if m.isRecent(w.report) {
				c.reachable++
				if w.configured {
					c.configured++
				}
			}
		}
		all = append(all, c)
	}
	return all
}

// listsPeer reports whether w lists other as a peer, or is the same Sentinel at another address.
func (w *sentinelState) listsPeer(other *sentinelState) bool {
	return w.id == other.id || slices.ContainsFunc(w.report.peers, func(p member) bool {
		return p.id == other.id || other.id == other.addr && p.addr == other.addr // old versions have no id
	})
}

// isVoter reports whether a Sentinel counts, including toward the size of a majority. It must be
// configured, reachable, or listed by enough reachable Sentinels. Any other is left over from a
// replaced set of Sentinels.
func (m *stateMachine) isVoter(w *sentinelState) bool {
	return w.configured && !m.isPresumedDuplicate(w) || m.isRecent(w.report) || isListedByEnough(m.countListings(w))
}

// isPresumedDuplicate reports whether a configured Sentinel is assumed to be one that the others
// list under a different address, where it is already counted. Nothing links the two if it has
// never replied and its name does not resolve, as with a stopped container.
func (m *stateMachine) isPresumedDuplicate(w *sentinelState) bool {
	if w.id != "" {
		return false
	}
	configured, listed := make(map[string]bool), make(map[string]bool) // keyed by id and by address
	for _, o := range m.sentinels {
		if o.configured {
			configured[o.addr], configured[cmp.Or(o.id, o.addr)] = true, true
		}
	}
	listers, unmatched := make(map[string]bool), make(map[string]int)
	for addr, o := range m.sentinels {
		if m.foreign[addr] || !m.isRecent(o.report) || len(o.report.peers) == 0 || listers[o.id] {
			continue
		}
		listers[o.id] = true
		for _, p := range o.report.peers {
			if listed[p.addr] = true; !configured[p.addr] && !configured[p.id] {
				unmatched[cmp.Or(p.id, p.addr)]++
			}
		}
	}
	unassigned := 0 // each unmatched peer accounts for one configured address, in sorted order
	for _, listings := range unmatched {
		if isListedByEnough(listings, len(listers)) {
			unassigned++
		}
	}
	for _, o := range m.sentinels {
		if o.configured && o.id == "" && !listed[o.addr] && o.addr < w.addr {
			unassigned--
		}
	}
	return unassigned > 0 && !listed[w.addr]
}

// countListings returns how many other reachable Sentinels of the group list w, and how many list
// any peer.
func (m *stateMachine) countListings(w *sentinelState) (listings, total int) {
	for addr, other := range m.sentinels {
		if other == w || other.id == w.id || m.foreign[addr] || !m.isRecent(other.report) || len(other.report.peers) == 0 {
			continue
		}
		if total++; other.listsPeer(w) {
			listings++
		}
	}
	return listings, total
}

// isListedByEnough reports whether enough Sentinels list an unreachable peer for it to count.
// Otherwise a single Sentinel could list so many peers that a majority is never reached.
func isListedByEnough(listings, total int) bool { return listings > 0 && 2*listings >= total }

// isListedByPeer reports whether another Sentinel of the group lists w, or no other reachable one
// lists any peer. That w lists the others proves nothing, because a copied sentinel.conf does the
// same.
func (m *stateMachine) isListedByPeer(w *sentinelState) bool {
	listings, total := m.countListings(w)
	return listings > 0 || total == 0
}

// clonesOf returns the Sentinels that have the same id as w but are different processes, for
// example because an image was cloned. Other Sentinels mistake them for one Sentinel whose address
// keeps changing.
func (m *stateMachine) clonesOf(w *sentinelState) (others []*sentinelState) {
	for _, addr := range slices.Sorted(maps.Keys(m.sentinels)) {
		if o := m.sentinels[addr]; o != w && o.id == w.id && o.report.runID != w.report.runID && o.report.runID != "" && w.report.runID != "" &&
			m.isRecent(o.report) && m.isRecent(w.report) {
			others = append(others, o)
		}
	}
	return others
}

func cloneMessage(a, b *sentinelState) string {
	return fmt.Sprintf("Sentinels %s and %s have the same id (a copied sentinel.conf or image?), so the other Sentinels count them as one. "+
		`Remove the line "sentinel myid" from the sentinel.conf of one of them and restart it`, min(a.addr, b.addr), max(a.addr, b.addr))
}
