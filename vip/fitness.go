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

var standingNames = [...]string{"barred", "closed", "helpless", "lesser", "able"}

// String returns the standing as shown in status and metrics.
func (s Standing) String() string { return standingNames[s] }

// MarshalText returns the text of String, for JSON.
func (s Standing) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

// UnmarshalText is the inverse of MarshalText.
func (s *Standing) UnmarshalText(text []byte) error {
	i := slices.Index(standingNames[:], string(text))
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

// priorityTakeoverRequest is the priority of a plea.
const priorityTakeoverRequest = 1

// takeoverRequestDelay is how long pleas must continue after a backup has proved that it can serve better.
// At the end of a failover, nodes reach the new Redis master some milliseconds apart.
const takeoverRequestDelay = 500 * time.Millisecond

// advertPairWindow is how far apart a plea and the regular advertisement that belongs to it may be
// processed. Any other regular one means that the master has recovered.
const advertPairWindow = 50 * time.Millisecond

// takeoverRequest is a master's request for a better one, as a backup receives it.
type takeoverRequest struct {
	from            netip.Addr // invalid: there is no plea
	firstAt, lastAt time.Time
	paired          bool      // the regular advertisement that belongs to the last one has arrived
	eligibleSince   time.Time // when this node was proved to serve better; zero: it was not
}

// sendMasterAdverts sends a master's advertisements.
func (m *machine) sendMasterAdverts() {
	if m.fitness.Standing <= Helpless {
		m.sendAdvert(priorityTakeoverRequest)
	}
	if m.fitness.Standing > Helpless || m.fitness.Standing == Helpless && m.fitness.Waits {
		m.sendAdvert(m.healthyPriority())
	}
}

// trackTakeoverRequest records a plea, or that the pleas have ended.
func (m *machine) trackTakeoverRequest(from netip.Addr, priority int) {
	switch {
	case priority == priorityTakeoverRequest && m.takeoverRequest.from != from:
		m.takeoverRequest = takeoverRequest{from: from, firstAt: m.now, lastAt: m.now}
		m.emit(actionCheckFitness)
	case priority == priorityTakeoverRequest:
		m.takeoverRequest.lastAt, m.takeoverRequest.paired = m.now, false
		m.evaluateTakeoverRequest()
	case m.takeoverRequest.from == from && !m.takeoverRequest.paired && m.now.Sub(m.takeoverRequest.lastAt) <= advertPairWindow:
		m.takeoverRequest.paired = true
	default:
		m.takeoverRequest = takeoverRequest{} // another router is master, or the master has recovered
	}
}

// evaluateTakeoverRequest determines whether this node can serve better than the master that sends pleas.
func (m *machine) evaluateTakeoverRequest() {
	switch {
	case m.fitness.Standing < Lesser || !m.fitness.Proved.After(m.takeoverRequest.firstAt) || m.priority() <= priorityTakeoverRequest:
		m.takeoverRequest.eligibleSince = time.Time{}
	case m.takeoverRequest.eligibleSince.IsZero():
		m.takeoverRequest.eligibleSince = m.now
	}
}

// requestedTakeoverAt returns when a backup takes over because of a plea; zero if it does not.
func (m *machine) requestedTakeoverAt() time.Time {
	if m.takeoverRequest.eligibleSince.IsZero() {
		return time.Time{}
	}
	return m.takeoverRequest.eligibleSince.Add(max(takeoverRequestDelay, m.skewTime()))
}

func (m *machine) takeOverOnRequest() {
	m.becomeMaster(fmt.Sprintf("%v owned the addresses and cannot serve", m.takeoverRequest.from))
}
