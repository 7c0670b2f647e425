package machine

import (
	"cmp"
	"slices"
	"time"

	"holdfast/config"
)

// MaxSilence is how long a replica that acknowledges nothing stays usable.
const MaxSilence = maxAttachedLag

// ReplicaAck is a replica as its master lists it in ROLE.
type ReplicaAck struct {
	Name   string // host:port as it announces itself
	Offset int64  // the offset that it has acknowledged; 0 until it has loaded its data
}

// ReplicaSet says which of a master's replicas can confirm a write, and which must. It is immutable.
type ReplicaSet struct {
	ObservedAt time.Time // start of the probe that Usable comes from; zero if the master refuses INFO
	Usable     int       // usable replicas that could take over, including hidden ones
	Expected   int       // replicas that are connected or, just after a promotion, are about to connect
	Preferred  string    // address of a replica that is not usable, but that Sentinel would promote first; "" if none

	PromotedAt  time.Time // when this master was first served; zero if that was long before holdfast started
	Peak        int       // the most usable replicas that it has had
	LostAt      time.Time // when it last lost a usable replica; zero if holdfast has not seen that
	PreferredAt time.Time // when a replica last joined or returned as Preferred

	// BelowMinReplicas is set from PromotedAt until the master first satisfies min-replicas-to-write.
	BelowMinReplicas bool

	canTakeOver map[string]bool // by name; nil if all replicas count
	older       []string        // names of the replicas that may skip the master's commands
	silent      []ReplicaAck    // replicas that have acknowledged nothing recently; the offset is anyOffset if unknown
	required    []string        // names of the replicas without which "all" is not satisfied
}

const anyOffset = -1

// noReplicas is the ReplicaSet of a master about which nothing is known.
var noReplicas = &ReplicaSet{}

// ReplicaSet returns the current ReplicaSet of Master or, for a superseded View, the last one known.
// It is never nil, and costs an atomic load.
func (v *View) ReplicaSet() *ReplicaSet {
	if s := v.stats.Load(); s != nil && s.ReplicaSet != nil {
		return s.ReplicaSet
	}
	return noReplicas
}

// Lacks reports whether the master is known to lack the replicas that must confirm a write.
func (s *ReplicaSet) Lacks(n config.Replicas) bool {
	return !s.ObservedAt.IsZero() && s.Usable < max(1, int(n)) || n == config.AckAll && s.Preferred != ""
}

// Confirmation is what a master's list of replicas proves.
type Confirmation struct {
	Offset   int64  // everything up to this offset is on enough replicas; 0 if nothing is
	Usable   int    // number of usable replicas that count
	Required int    // number of usable replicas that must confirm
	Missing  string // name of a replica that must confirm, but is not usable; "" if none
	WaitFor  int    // the count for a WAIT that ends once they have; WAIT also counts older replicas
}

// Lacks reports whether nothing can be confirmed until a replica becomes usable, or is left out.
func (c Confirmation) Lacks() bool { return c.Usable < c.Required || c.Missing != "" }

// Confirm returns how far n replicas, or all, have confirmed the master's writes. acks comes from
// the master's reply to ROLE, and is newer than the set. A replica that has reached target is not
// silent, whatever the set says. "All" waits for every usable replica, but like a number it is
// satisfied only by those that could take over.
func (s *ReplicaSet) Confirm(acks []ReplicaAck, n config.Replicas, target int64) Confirmation {
	c := Confirmation{Required: max(1, int(n))}
	usable := make([]ReplicaAck, 0, 8)
	for _, ack := range acks {
		switch {
		case ack.Offset == 0:
		case ack.Offset < target && (slices.Contains(s.silent, ack) || slices.Contains(s.silent, ReplicaAck{ack.Name, anyOffset})):
		case slices.Contains(s.older, ack.Name):
			c.WaitFor++
		default:
			usable = append(usable, ack)
		}
	}
	counts := func(ack ReplicaAck) bool { return s.canTakeOver == nil || s.canTakeOver[ack.Name] }
	if n != config.AckAll || !slices.ContainsFunc(usable, counts) {
		usable = slices.DeleteFunc(usable, func(ack ReplicaAck) bool { return !counts(ack) })
	}
	if c.Usable = len(usable); n == config.AckAll {
		c.Required = max(1, c.Usable)
		for _, name := range s.required {
			if !slices.ContainsFunc(usable, func(ack ReplicaAck) bool { return ack.Name == name }) {
				c.Missing, c.Required = name, c.Usable+1
				break
			}
		}
	}
	c.WaitFor += c.Required
	if !c.Lacks() {
		slices.SortFunc(usable, func(a, b ReplicaAck) int { return cmp.Compare(b.Offset, a.Offset) })
		c.Offset = usable[c.Required-1].Offset
	}
	return c
}
