// Package clientload adds up the load that clients cause, by name, host, user and library, in
// bounded memory. It is what holdfast top and the status page show.
package clientload

import (
	"cmp"
	"slices"
)

// Counts is the load of some clients during some time.
type Counts struct{ Commands, BytesIn, BytesOut, Errors, Connections uint64 }

func (c *Counts) add(other Counts) {
	c.Commands += other.Commands
	c.BytesIn += other.BytesIn
	c.BytesOut += other.BytesOut
	c.Errors += other.Errors
	c.Connections += other.Connections
}

// per returns the rates of c over this many seconds.
func (c Counts) per(seconds float64) Rates {
	return Rates{float64(c.Commands) / seconds, float64(c.BytesIn) / seconds, float64(c.BytesOut) / seconds, float64(c.Errors) / seconds, float64(c.Connections) / seconds}
}

// Grouping is a property by which clients are grouped.
type Grouping int

// The groupings, in the order in which they are shown.
const (
	ByName Grouping = iota
	ByHost
	ByUser
	ByLibrary
)

// GroupingNames has the name of each Grouping.
var GroupingNames = [...]string{ByName: "name", ByHost: "host", ByUser: "user", ByLibrary: "library"}

// Client has a client's value for each Grouping. A value is empty if the client has none.
type Client [len(GroupingNames)][]byte

const (
	// maxGroups is how many groups of one Grouping a report has. A Table has up to twice as many.
	maxGroups = 500
	// maxValueBytes is the length at which a value is truncated.
	maxValueBytes = 128
)

// Table adds up Counts. Each Grouping is separate, so that too many names do not affect the sums by
// host. The zero value is empty.
type Table struct {
	total     Counts
	groupings [len(GroupingNames)]groups
}

// groups are the sums of one Grouping.
type groups struct {
	list  []group
	index map[string]int // into list, by value
	other Counts         // the groups that were removed
}

type group struct {
	value string
	Counts
	share float64 // set by keepLargest
}

// Add counts load of a client. It does not retain the client's values.
func (t *Table) Add(client *Client, counts Counts) {
	t.total.add(counts)
	for by, value := range client {
		if len(value) > maxValueBytes {
			var buf [maxValueBytes + len("...")]byte
			value = append(append(buf[:0], value[:maxValueBytes]...), "..."...)
		}
		g := &t.groupings[by]
		if i, ok := g.index[string(value)]; ok {
			g.list[i].add(counts)
		} else {
			g.insert(string(value), counts, t.total)
		}
	}
}

// Merge adds all of other.
func (t *Table) Merge(other *Table) {
	t.total.add(other.total)
	for by := range t.groupings {
		g := &t.groupings[by]
		g.other.add(other.groupings[by].other)
		for _, from := range other.groupings[by].list {
			if i, ok := g.index[from.value]; ok {
				g.list[i].add(from.Counts)
			} else {
				g.insert(from.value, from.Counts, t.total)
			}
		}
	}
}

// insert adds a group. A full list first loses its smaller half, so a new value always gets a place,
// and the cost of sorting is spread over maxGroups insertions.
func (g *groups) insert(value string, counts, total Counts) {
	if len(g.list) == 2*maxGroups {
		g.keepLargest(total)
	}
	if g.index == nil {
		g.index = map[string]int{}
	}
	g.index[value] = len(g.list)
	g.list = append(g.list, group{value: value, Counts: counts})
}

// keepLargest sorts the groups, largest share first, and moves all but maxGroups into other.
func (g *groups) keepLargest(total Counts) {
	for i := range g.list {
		g.list[i].share = g.list[i].per(1).shareOf(total.per(1))
	}
	slices.SortFunc(g.list, func(a, b group) int {
		if a.share != b.share {
			return cmp.Compare(b.share, a.share)
		}
		return cmp.Compare(a.value, b.value)
	})
	kept := min(len(g.list), maxGroups)
	for _, removed := range g.list[kept:] {
		g.other.add(removed.Counts)
	}
	g.list = slices.Delete(g.list, kept, len(g.list))
	clear(g.index)
	for i := range g.list {
		g.index[g.list[i].value] = i
	}
}
