package sentinel

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// Which Sentinels count. Epochs can only be compared within one group of Sentinels, and the
// name of a master does not identify a group: most are called mymaster. A configured address
// may by now belong to a Sentinel of another group.
//
// Sentinels of a group know each other by id. A Sentinel belongs to the group if a member names
// its id, or if it names a member's. Any other is a stranger, whatever it says, unless no
// Sentinel in sight knows another.

// member is a Sentinel: an address to reach it, and its id, "" if unknown.
type member struct {
	addr, id string
	given    bool // it is configured

	announced string // host:port as another Sentinel lists it; "" if none does
}

// circle is a set of Sentinels that know each other.
type circle struct {
	of       []*witness
	known    int // number of Sentinels in it or named by it
	sighted  int
	given    int  // how many of those in sight are configured
	familiar bool // one of them has belonged to the group before
}

// before compares two circles by how likely they are to be the group. The result is negative if
// c is more likely than o, and 0 if that cannot be decided.
func (c *circle) before(o *circle) int {
	order := cmp.Or(first(c.known > 1, o.known > 1), first(c.familiar, o.familiar), o.given-c.given)
	if order == 0 && c.familiar {
		order = o.sighted - c.sighted
	}
	return order
}

func first(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return -1
	}
	return 1
}

// masters returns the addresses that the circle names.
func (c *circle) masters() []string {
	var named []string
	for _, w := range c.of {
		if w.report.addr != "" && !slices.Contains(named, w.report.addr) {
			named = append(named, w.report.addr)
		}
	}
	return named
}

// regroup determines which Sentinels belong to the group, from the last report of each.
func (m *machine) regroup() {
	clear(m.strangers)
	circles := m.circles()
	if len(circles) == 0 {
		return
	}
	slices.SortStableFunc(circles, (*circle).before)
	ours := circles[0]
	for _, other := range circles[1:] {
		agree := slices.Equal(ours.masters(), other.masters())
		switch tie := ours.before(other) == 0; {
		case tie && agree: // they were just started, and will discover each other through the master
			ours.of, ours.familiar = append(ours.of, other.of...), ours.familiar || other.familiar
			continue
		case tie:
			m.undecided(ours, other)
			return
		}
		for _, w := range other.of {
			m.strangers[w.addr] = true
			if !agree {
				m.say(loud, "stranger "+w.addr, "%s", m.estranged(w))
			}
		}
	}
	if m.addr == "" {
		return
	}
	m.replaced = m.replaced || !ours.familiar && len(m.familiar) > 0
	clear(m.familiar)
	for _, w := range ours.of {
		m.familiar[w.id] = true
	}
}

func (m *machine) estranged(w *witness) string {
	return fmt.Sprintf("%s does not belong to this group of Sentinels: none of the others knows it, nor does it know any of them; "+
		"holdfast ignores its reports about %q. Remove it from sentinel.addresses", w, m.name)
}

// undecided handles two groups that name different masters. Only the operator knows which one
// is meant, so neither is believed.
func (m *machine) undecided(a, b *circle) {
	m.conflict = fmt.Sprintf("Sentinels that know nothing of each other name different masters: %s says %s, %s says %s; remove those of another group from sentinel.addresses",
		a.of[0].addr, strings.Join(a.masters(), " "), b.of[0].addr, strings.Join(b.masters(), " "))
	m.say(loud, "conflict", "%s", m.conflict)
	for addr := range m.witnesses {
		m.strangers[addr] = true
	}
}

// circles divides the Sentinels that have reported and count into circles.
func (m *machine) circles() []*circle {
	var left []*witness
	for _, addr := range slices.Sorted(maps.Keys(m.witnesses)) {
		if w := m.witnesses[addr]; !w.report.heard.IsZero() && !w.report.unknown && m.hasSay(w) {
			left = append(left, w)
		}
	}
	var all []*circle
	for len(left) > 0 {
		c := &circle{of: left[:1:1]}
		left = left[1:]
		for i := 0; i < len(c.of); i++ {
			left = slices.DeleteFunc(left, func(w *witness) bool {
				if c.of[i].knows(w) || w.knows(c.of[i]) {
					c.of = append(c.of, w)
					return true
				}
				return false
			})
		}
		for _, w := range c.of {
			c.known += 1 + len(w.report.peers)
			c.familiar = c.familiar || m.familiar[w.id]
			if m.inSight(w.report) {
				c.sighted++
				if w.given {
					c.given++
				}
			}
		}
		all = append(all, c)
	}
	return all
}

// knows reports whether w names other, or is the same Sentinel at another address.
func (w *witness) knows(other *witness) bool {
	return w.id == other.id || slices.ContainsFunc(w.report.peers, func(p member) bool {
		return p.id == other.id || other.id == other.addr && p.addr == other.addr // an old version without an id
	})
}

// hasSay reports whether a Sentinel counts, also for a majority: it is configured, in sight, or
// listed by enough of those in sight. The others belong to a set that was replaced.
func (m *machine) hasSay(w *witness) bool {
	return w.given && !m.presumedListed(w) || m.inSight(w.report) || enough(m.listed(w))
}

// presumedListed reports whether a configured Sentinel is taken for one that the others list
// under another address, and that is counted there. Nothing connects the two if it has never
// answered and its name does not resolve, as with a stopped container.
func (m *machine) presumedListed(w *witness) bool {
	if w.id != "" {
		return false
	}
	configured, listed := make(map[string]bool), make(map[string]bool) // ids and addresses
	for _, o := range m.witnesses {
		if o.given {
			configured[o.addr], configured[cmp.Or(o.id, o.addr)] = true, true
		}
	}
	telling, unmatched := make(map[string]bool), make(map[string]int)
	for addr, o := range m.witnesses {
		if m.strangers[addr] || !m.inSight(o.report) || len(o.report.peers) == 0 || telling[o.id] {
			continue
		}
		telling[o.id] = true
		for _, p := range o.report.peers {
			if listed[p.addr] = true; !configured[p.addr] && !configured[p.id] {
				unmatched[cmp.Or(p.id, p.addr)]++
			}
		}
	}
	left := 0 // each of the unmatched stands for one configured address, in their order
	for _, by := range unmatched {
		if enough(by, len(telling)) {
			left++
		}
	}
	for _, o := range m.witnesses {
		if o.given && o.id == "" && !listed[o.addr] && o.addr < w.addr {
			left--
		}
	}
	return left > 0 && !listed[w.addr]
}

// listed returns how many Sentinels of the group in sight list this one, and how many list any.
func (m *machine) listed(w *witness) (by, of int) {
	for addr, other := range m.witnesses {
		if other == w || other.id == w.id || m.strangers[addr] || !m.inSight(other.report) || len(other.report.peers) == 0 {
			continue
		}
		if of++; other.knows(w) {
			by++
		}
	}
	return by, of
}

// enough reports whether a Sentinel that does not answer counts. One alone could list any number,
// and no majority would ever be reached.
func enough(by, of int) bool { return by > 0 && 2*by >= of }

// vouched reports whether another Sentinel of the group lists this one, if any of those in sight
// lists others at all. That w lists them proves nothing: a copy of a sentinel.conf does that too.
func (m *machine) vouched(w *witness) bool {
	by, of := m.listed(w)
	return by > 0 || of == 0
}

// twins returns Sentinels at other addresses with the same id that are different processes, for
// instance because an image was cloned. Other Sentinels take them for one that changes its
// address.
func (m *machine) twins(w *witness) (others []*witness) {
	for _, addr := range slices.Sorted(maps.Keys(m.witnesses)) {
		if o := m.witnesses[addr]; o != w && o.id == w.id && o.report.run != w.report.run && o.report.run != "" && w.report.run != "" &&
			m.inSight(o.report) && m.inSight(w.report) {
			others = append(others, o)
		}
	}
	return others
}

func twinned(a, b *witness) string {
	return fmt.Sprintf("the Sentinels %s and %s are two processes with one id (a copied sentinel.conf or image?): the others take them for one. "+
		`Remove the line "sentinel myid" from the file of one of them and restart it`, min(a.addr, b.addr), max(a.addr, b.addr))
}
