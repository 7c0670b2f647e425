// Package peer implements the protocol between holdfast nodes. peer.go has the messages, outgoing.go
// the side of the old node, and incoming.go the side of the new node.
//
// When a virtual address moves to another node, its clients migrate with it. The old node captures
// the kernel state of their TCP connections, and the new node restores the connections before it
// takes the address. The messages are:
//
//	old: peerRequest        the addresses, the masters served on them, and the subscribers
//	new: peerReply          it can take the addresses and has created shadow subscribers
//	old: []migratingClient  sent after the old node has released the addresses
//	new: peerReply          all sockets are restored
//	old: true               commit: the clients now belong to the new node
//	new: peerReply          it owns the addresses and has resumed the clients
//
// After any failure before the commit, the old node takes the addresses back and resumes the
// clients. The new node resumes no client before the commit, so a client is never served by both.
package peer

import (
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"holdfast/config"
	"holdfast/handover"
	"holdfast/health"
	"holdfast/proxy"
	"holdfast/vip"
)

// protocolVersion is the version of the protocol between nodes. The JSON keys of its messages
// must never change.
const protocolVersion = 1

// peerRequest is the first message on a connection between nodes.
type peerRequest struct {
	ProtocolVersion int               `json:"Speech"`                // the sender's protocolVersion
	SnapshotVersion int               `json:"Form"`                  // encoding version of proxy.Client
	Addresses       []netip.Addr      `json:"Addresses"`             // the addresses of one VRRP instance
	Preempt         bool              `json:"Wants"`                 // the sender asks the owner for the addresses; no more messages follow
	MastersByPort   map[uint16]string `json:"Serves"`                // the master served on each port
	Subscribers     [][]byte          `json:"Subscribers,omitempty"` // clients that need a shadow subscriber before they can migrate
}

// peerReply is the reply to each message. A non-empty Error is the reason for a refusal.
type peerReply struct {
	Error    string `json:"Why,omitempty"`
	Priority int    `json:"Priority,omitempty"` // effective VRRP priority
	Capacity int    `json:"Room,omitempty"`     // number of clients the node can accept
	Clients  int    `json:"Clients,omitempty"`  // number of clients it has resumed

	Subscribed []uint64 `json:"Subscribed,omitempty"` // the clients that have a shadow subscriber
}

// migratingClient is the session snapshot and TCP state of a client that migrates.
type migratingClient struct {
	Snapshot []byte          `json:"Form"`
	Socket   handover.Socket `json:"Socket"`
}

const (
	// requestTimeout is how long to wait for a peer, which may be down. Clients are still
	// served during this time.
	requestTimeout = 300 * time.Millisecond
	// subscribeTimeout is how long a peer may take to create shadow subscribers. Clients are still
	// served during this time.
	subscribeTimeout = 400 * time.Millisecond
	// quiesceTimeout is how long clients may take to finish their commands in flight. Clients that
	// are already quiescent wait for the others.
	quiesceTimeout = time.Second
	// unownedTimeCap is the upper limit of Migrator.maxUnownedTime.
	unownedTimeCap = time.Second
	// finalReplyTimeout limits the wait for the last reply, which comes after the commit.
	finalReplyTimeout = 2 * time.Second
	// pollInterval is the time between attempts to listen, and between checks of the routers.
	pollInterval = 100 * time.Millisecond
	// MigrationTimeout is longer than the sum of the timeouts above.
	MigrationTimeout = 5 * time.Second
)

// Migrator migrates clients to and from the other nodes that share the virtual addresses.
type Migrator struct {
	cfg             config.Handover
	vips            []config.VIP
	proxy           *proxy.Proxy
	routers         *vip.Routers
	log             zerolog.Logger
	preemptRequests <-chan string // VRRP instances whose addresses this node must request from their owner
	unauthenticated unauthenticatedConns
	migrationMu     sync.Mutex // locked during a migration, and by Pause

	mu            sync.Mutex // guards the fields below
	moves         health.Moves
	lastWarningAt time.Time // when warnRateLimited last logged
}

// New returns a migrator for the clients of p. The routers must not be running yet.
func New(cfg *config.Config, p *proxy.Proxy, routers *vip.Routers, log zerolog.Logger) *Migrator {
	m := &Migrator{cfg: cfg.Handover, vips: cfg.VIP, proxy: p, routers: routers, log: log}
	if cfg.Handover.On() {
		m.preemptRequests = routers.EnableYieldRequests()
	}
	return m
}

func (m *Migrator) updateStats(change func(*health.Moves)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	change(&m.moves)
}

// Pause waits for the current migration to end, and blocks further ones until Resume.
func (m *Migrator) Pause() { m.migrationMu.Lock() }

// Resume allows migrations again.
func (m *Migrator) Resume() { m.migrationMu.Unlock() }

// Stats returns the migration counters.
func (m *Migrator) Stats() (moves health.Moves) {
	m.updateStats(func(current *health.Moves) { moves = *current })
	return moves
}

// maxUnownedTime returns how long the addresses of a VRRP instance may be without an owner during a
// migration. An election begins after three missed adverts.
func (m *Migrator) maxUnownedTime(name string) time.Duration {
	i := slices.IndexFunc(m.vips, func(v config.VIP) bool { return v.Name == name })
	return min(unownedTimeCap, 2*time.Duration(m.vips[i].AdvertInterval))
}

// beforeElection reports whether since is so recent that no VRRP election can have taken place
// after it. The check is needed because this process may have been suspended.
func (m *Migrator) beforeElection(name string, since time.Time) bool {
	return time.Since(since) < m.maxUnownedTime(name)*3/2
}

// FormatClients formats a number of clients: "1 client", "2 clients".
func FormatClients(n int) string {
	if n == 1 {
		return "1 client"
	}
	return fmt.Sprintf("%d clients", n)
}
