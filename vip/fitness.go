package vip

import (
	"fmt"
	"net/netip"
	"slices"
	"time"
)

// Standing is how well this node could serve the clients of the addresses, compared with other
// nodes.
type Standing uint8

// The standings, from worst to best.
const (
	Barred   Standing = iota // must not be master: the other side of a partition may have a Redis master of its own
	Closed                   // accepts no clients
	Helpless                 // cannot attach clients to the Redis master, which other nodes may be able to
	Lesser                   // serves, but perhaps not every client, or not through a failover
	Able
)

var standings = [...]string{"barred", "closed", "helpless", "lesser", "able"}

// String returns the standing as shown in status and metrics.
func (s Standing) String() string { return standings[s] }

// MarshalText returns the text of String, for JSON.
func (s Standing) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

// UnmarshalText is the inverse of MarshalText.
func (s *Standing) UnmarshalText(text []byte) error {
	i := slices.Index(standings[:], string(text))
	if i < 0 {
		return fmt.Errorf("%q is no standing", text)
	}
	*s = Standing(i)
	return nil
}

// Fitness is what this node could do for the clients of the addresses.
type Fitness struct {
	Standing    Standing
	Why         string    // reason if the standing is not Able
	Waits       bool      // if Helpless: clients wait instead of being refused, and moving the addresses would close their connections
	Proved      time.Time // when this node last reached every Redis master
	LocalMaster bool      // the Redis master runs on this node

	// Fit says that this node could serve the clients. It stands for Able if Standing, Waits and
	// Proved are all unset, and has no effect otherwise.
	//
	// Deprecated: use Standing.
	Fit bool
}

// VRRP does not tell a master whether another node could serve better, and giving up the
// addresses helps only if one can. So a Helpless master asks: it stays master, but sends a plea,
// an advertisement of the lowest priority, right before each regular one. A holdfast backup that
// receives pleas takes over once it has proved that it reaches the Redis master itself,
// regardless of preempt. During a failover no node can prove that. keepalived ignores a plea,
// because the regular advertisement follows at once; when clients are refused instead of
// waiting, the regular one is left out.

// pleading is the priority of a plea.
const pleading = 1

// reprieve is how long pleas must continue after a backup has proved that it can serve better.
// At the end of a failover, nodes reach the new Redis master some milliseconds apart.
const reprieve = 500 * time.Millisecond

// together is how far apart a plea and the regular advertisement that belongs to it may be
// processed. Any other regular one means that the master has recovered.
const together = 50 * time.Millisecond

// plea is a master's request for a better one, as a backup receives it.
type plea struct {
	from        netip.Addr // invalid: there is no plea
	since, last time.Time
	paired      bool      // the regular advertisement that belongs to the last one has arrived
	better      time.Time // when this node was proved to serve better; zero: it was not
}

// proclaim sends a master's advertisements.
func (m *machine) proclaim() {
	if m.fitness.Standing <= Helpless {
		m.say(pleading)
	}
	if m.fitness.Standing > Helpless || m.fitness.Standing == Helpless && m.fitness.Waits {
		m.say(m.full())
	}
}

// heed records a plea, or that the pleas have ended.
func (m *machine) heed(from netip.Addr, priority int) {
	switch {
	case priority == pleading && m.plea.from != from:
		m.plea = plea{from: from, since: m.now, last: m.now}
		m.do(inquire)
	case priority == pleading:
		m.plea.last, m.plea.paired = m.now, false
		m.weigh()
	case m.plea.from == from && !m.plea.paired && m.now.Sub(m.plea.last) <= together:
		m.plea.paired = true
	default:
		m.plea = plea{} // another router is master, or the master has recovered
	}
}

// weigh determines whether this node can serve better than the master that sends pleas.
func (m *machine) weigh() {
	switch {
	case m.fitness.Standing < Lesser || !m.fitness.Proved.After(m.plea.since) || m.priority() <= pleading:
		m.plea.better = time.Time{}
	case m.plea.better.IsZero():
		m.plea.better = m.now
	}
}

// rescueAt returns when a backup takes over because of a plea; zero if it does not.
func (m *machine) rescueAt() time.Time {
	if m.plea.better.IsZero() {
		return time.Time{}
	}
	return m.plea.better.Add(max(reprieve, m.skew()))
}

func (m *machine) rescue() {
	m.becomeMaster(fmt.Sprintf("%v owned the addresses and cannot serve", m.plea.from))
}
