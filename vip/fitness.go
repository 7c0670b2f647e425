package vip

import (
	"fmt"
	"net/netip"
	"slices"
	"time"
)

// Standing ranks how well this node could serve the clients of the virtual addresses.
type Standing uint8

// The standings, from worst to best.
const (
	Barred   Standing = iota // must not be master: clients would reach another program, or the minority side of a partition
	Closed                   // accepts no clients
	Helpless                 // cannot connect clients to the Redis master, although other nodes may be able to
	Lesser                   // degraded: serves, but perhaps not every client, or not through a failover
	Able                     // fully healthy
)

var standingNames = [...]string{"barred", "closed", "helpless", "lesser", "able"}

// String returns the standing as shown in status and metrics.
func (s Standing) String() string { return standingNames[s] }

// MarshalText implements encoding.TextMarshaler with the text of String.
func (s Standing) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

// UnmarshalText is the inverse of MarshalText.
func (s *Standing) UnmarshalText(text []byte) error {
	i := slices.Index(standingNames[:], string(text))
	if i < 0 {
		return fmt.Errorf("unknown standing %q", text)
	}
	*s = Standing(i)
	return nil
}

// Fitness describes this node's ability to serve the clients of the virtual addresses.
type Fitness struct {
	Standing Standing
	// Why is the reason for a Standing other than Able.
	Why string
	// Waits means that a Helpless node is holding its clients rather than refusing them. Moving the
	// addresses would close their connections, so a master keeps sending its regular adverts.
	Waits bool
	// Proved is when this node last verified that it can reach every Redis master.
	Proved time.Time
	// LocalMaster means that the Redis master runs on this node.
	LocalMaster bool

	// Fit reports that this node could serve the clients. It means Able if Standing, Waits and
	// Proved are all unset, and has no effect otherwise.
	//
	// Deprecated: use Standing.
	Fit bool
}

// Takeover requests
//
// VRRP does not tell a master whether another node could serve better, and giving up the addresses
// helps only if one can. So a Helpless master stays master, but sends a takeover request, an advert
// with the lowest priority, right before each regular advert. A holdfast backup that receives such
// requests takes over, regardless of preempt, once it has verified that it can reach the Redis
// master. During a failover no node can. keepalived ignores the request, because the regular advert
// follows immediately. If clients are refused rather than held, the regular advert is omitted.

// priorityTakeoverRequest is the priority that marks an advert as a takeover request.
const priorityTakeoverRequest = 1

// takeoverRequestDelay is how long a backup that can serve must keep receiving the VRRP master's
// takeover requests before it takes over. Without it, the addresses could move at the end of a
// failover, when nodes reach the new Redis master a few milliseconds apart.
const takeoverRequestDelay = 500 * time.Millisecond

// advertPairWindow is the maximum time between processing a takeover request and the regular advert
// sent with it. Any other regular advert means that the master has recovered.
const advertPairWindow = 50 * time.Millisecond

// takeoverRequest is a backup's record of the takeover requests from one master.
type takeoverRequest struct {
	from            netip.Addr // invalid if there is no request
	firstAt, lastAt time.Time
	paired          bool      // the regular advert sent with the last request has arrived
	eligibleSince   time.Time // when this node was found to serve better; zero if it does not
}

// sendMasterAdverts emits a master's adverts: a takeover request, a regular advert, or both,
// depending on the fitness.
func (m *machine) sendMasterAdverts() {
	if m.fitness.Standing <= Helpless {
		m.sendAdvert(priorityTakeoverRequest)
	}
	if m.fitness.Standing > Helpless || m.fitness.Standing == Helpless && m.fitness.Waits {
		m.sendAdvert(m.healthyPriority())
	}
}

// trackTakeoverRequest records a takeover request, or that the requests have stopped.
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

// evaluateTakeoverRequest determines whether this node can serve better than the requesting master.
func (m *machine) evaluateTakeoverRequest() {
	switch {
	case m.fitness.Standing < Lesser || !m.fitness.Proved.After(m.takeoverRequest.firstAt) || m.priority() <= priorityTakeoverRequest:
		m.takeoverRequest.eligibleSince = time.Time{}
	case m.takeoverRequest.eligibleSince.IsZero():
		m.takeoverRequest.eligibleSince = m.now
	}
}

// requestedTakeoverAt returns when a backup acts on a takeover request, or zero if it will not.
func (m *machine) requestedTakeoverAt() time.Time {
	if m.takeoverRequest.eligibleSince.IsZero() {
		return time.Time{}
	}
	return m.takeoverRequest.eligibleSince.Add(max(takeoverRequestDelay, m.skewTime()))
}

func (m *machine) takeOverOnRequest() {
	m.becomeMaster(fmt.Sprintf("took over the virtual addresses: %v cannot serve clients", m.takeoverRequest.from))
}
