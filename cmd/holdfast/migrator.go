package main

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/rs/zerolog"

	"holdfast/config"
	"holdfast/handover"
	"holdfast/health"
	"holdfast/proxy"
	"holdfast/vip"
)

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

// peerProtocolVersion is the version of the protocol between nodes. The JSON keys of its messages
// must never change.
const peerProtocolVersion = 1

// peerRequest is the first message on a connection between nodes.
type peerRequest struct {
	ProtocolVersion int               `json:"Speech"`                // the sender's peerProtocolVersion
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
	// peerRequestTimeout is how long to wait for a peer, which may be down. Clients are still
	// served during this time.
	peerRequestTimeout = 300 * time.Millisecond
	// subscribeTimeout is how long a peer may take to create shadow subscribers. Clients are still
	// served during this time.
	subscribeTimeout = 400 * time.Millisecond
	// quiesceTimeout is how long clients may take to finish their commands in flight. Clients that
	// are already quiescent wait for the others.
	quiesceTimeout = time.Second
	// unownedTimeCap is the upper limit of migrator.maxUnownedTime.
	unownedTimeCap = time.Second
	// finalReplyTimeout limits the wait for the last reply, which comes after the commit.
	finalReplyTimeout = 2 * time.Second
	// migrationTimeout is longer than the sum of the timeouts above.
	migrationTimeout = 5 * time.Second
)

// migrator migrates clients to and from the other nodes that share the virtual addresses.
type migrator struct {
	cfg             config.Handover
	vips            []config.VIP
	proxy           *proxy.Proxy
	routers         *vip.Routers
	log             zerolog.Logger
	preemptRequests <-chan string // VRRP instances whose addresses this node must request from their owner
	unauthenticated unauthenticatedConns
	migrationMu     sync.Mutex // locked during a migration; stays locked once a successor owns the routers, so that no migration starts here afterwards

	mu            sync.Mutex // guards the fields below
	moves         health.Moves
	lastWarningAt time.Time // when warnRateLimited last logged
}

// newMigrator returns a migrator for the clients of p. The routers must not be running yet.
func newMigrator(cfg *config.Config, p *proxy.Proxy, routers *vip.Routers, log zerolog.Logger) *migrator {
	m := &migrator{cfg: cfg.Handover, vips: cfg.VIP, proxy: p, routers: routers, log: log}
	if cfg.Handover.On() {
		m.preemptRequests = routers.EnableYieldRequests()
	}
	return m
}

func (m *migrator) updateStats(change func(*health.Moves)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	change(&m.moves)
}

// stats returns the migration counters.
func (m *migrator) stats() (moves health.Moves) {
	m.updateStats(func(current *health.Moves) { moves = *current })
	return moves
}

// maxUnownedTime returns how long the addresses of a VRRP instance may be without an owner during a
// migration. An election begins after three missed adverts.
func (m *migrator) maxUnownedTime(name string) time.Duration {
	i := slices.IndexFunc(m.vips, func(v config.VIP) bool { return v.Name == name })
	return min(unownedTimeCap, 2*time.Duration(m.vips[i].AdvertInterval))
}

// beforeElection reports whether since is so recent that no VRRP election can have taken place
// after it. The check is needed because this process may have been suspended.
func (m *migrator) beforeElection(name string, since time.Time) bool {
	return time.Since(since) < m.maxUnownedTime(name)*3/2
}

// unauthenticatedConns tracks connections that have not completed the TLS handshake and sent a
// request yet. A real peer needs only milliseconds for that, so the oldest connection is closed
// when there are too many. Idle connections therefore cannot lock out a peer.
type unauthenticatedConns struct {
	mu    sync.Mutex // guards conns
	conns []net.Conn // oldest first
}

const maxUnauthenticatedConns = 16

func (u *unauthenticatedConns) add(conn net.Conn) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if len(u.conns) == maxUnauthenticatedConns {
		u.conns[0].Close()
		u.conns = u.conns[1:]
	}
	u.conns = append(u.conns, conn)
}

// remove stops tracking a connection that has authenticated or failed.
func (u *unauthenticatedConns) remove(conn net.Conn) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.conns = slices.DeleteFunc(u.conns, func(c net.Conn) bool { return c == conn })
}

// run accepts connections from peers and sends preempt requests until ctx is done.
func (m *migrator) run(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { m.cfg.Keys().Follow(ctx, m.log) })
	wg.Go(func() { m.sendPreemptRequests(ctx) })
	for ctx.Err() == nil {
		err := m.listen(ctx, &wg)
		if ctx.Err() == nil { // a predecessor may be about to release the port
			m.warnRateLimited(err, "cannot listen on handover.address; retrying")
		}
		select {
		case <-ctx.Done():
		case <-time.After(pollInterval):
		}
	}
}

func (m *migrator) listen(ctx context.Context, handlers *sync.WaitGroup) error {
	ln, err := new(net.ListenConfig).Listen(ctx, "tcp", m.cfg.Address)
	if err != nil {
		return err
	}
	defer ln.Close()
	defer context.AfterFunc(ctx, func() { ln.Close() })()
	m.log.Info().Str("address", m.cfg.Address).Msg("listening for other nodes")
	for {
		conn, err := ln.Accept()
		if err != nil {
			return err
		}
		m.unauthenticated.add(conn)
		handlers.Go(func() { m.handlePeer(ctx, conn) })
	}
}

// warnRateLimited logs at most one warning per minute, because any host that can reach the port can
// trigger these warnings.
func (m *migrator) warnRateLimited(err error, msg string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if time.Since(m.lastWarningAt) > time.Minute {
		m.lastWarningAt = time.Now()
		m.log.Warn().Str("address", m.cfg.Address).Str("reason", err.Error()).Msg(msg)
	}
}

// handlePeer handles one incoming connection.
func (m *migrator) handlePeer(ctx context.Context, conn net.Conn) {
	c := handover.NewChannel(tls.Server(conn, m.cfg.ServerTLSConfig()))
	defer c.Close()
	c.SetTimeout(peerRequestTimeout)
	var req peerRequest
	err := c.Receive(&req)
	m.unauthenticated.remove(conn)
	if err != nil {
		m.warnRateLimited(fmt.Errorf("%v: %w", conn.RemoteAddr(), err), "rejected a connection to handover.address: not from a peer, or malformed (logged once a minute)")
		return
	}
	if req.Preempt {
		m.handlePreemptRequest(ctx, c, req, conn.RemoteAddr().String())
		return
	}
	if !m.migrationMu.TryLock() {
		c.Send(peerReply{Error: "is busy with another migration"})
		return
	}
	defer m.migrationMu.Unlock()
	name, reply := m.evaluateRequest(req)
	if reply.Error != "" {
		c.Send(reply)
		return
	}
	subscribeCtx, stop := context.WithTimeout(ctx, subscribeTimeout)
	defer stop()
	shadows := m.proxy.StartShadowSubscribers(subscribeCtx, req.Subscribers)
	defer shadows.Close()
	reply.Subscribed = shadows.Ready()
	c.SetTimeout(peerRequestTimeout)
	if c.Send(reply) != nil {
		return
	}
	if err := m.receiveClients(c, name, conn.RemoteAddr().String(), shadows); err != nil {
		m.log.Warn().Str("vip", name).Str("from", conn.RemoteAddr().String()).Str("reason", err.Error()).Msg("cannot take over the clients of another node")
	}
}

// handlePreemptRequest moves addresses that this node owns after a node with a higher priority has
// requested them.
func (m *migrator) handlePreemptRequest(ctx context.Context, c *handover.Channel, req peerRequest, from string) {
	routers := m.routers.Stats()
	i := slices.IndexFunc(routers, func(r vip.Stats) bool { return slices.Equal(r.Addresses, req.Addresses) && r.State == vip.Master })
	if i < 0 {
		c.Send(peerReply{Error: "does not own the addresses"})
		return
	}
	c.Send(peerReply{})
	if _, err := m.migrate(ctx, routers[i], vip.YieldOptions{}); err != nil {
		m.log.Warn().Str("vip", routers[i].Name).Str("from", from).Str("reason", err.Error()).Msg("cannot migrate clients to the node with a higher priority")
	}
}

// sendPreemptRequests asks the current owner for addresses that this node is about to preempt.
func (m *migrator) sendPreemptRequests(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case name := <-m.preemptRequests:
			i := slices.IndexFunc(m.vips, func(v config.VIP) bool { return v.Name == name })
			for _, peer := range m.otherPeers() {
				if target, err := m.requestPeer(ctx, peer, peerRequest{Addresses: m.vips[i].Addresses, Preempt: true}); err == nil {
					target.Close()
					break
				}
			}
		}
	}
}

// evaluateRequest finds the VRRP instance that req refers to and checks whether this node can take
// over its addresses.
func (m *migrator) evaluateRequest(req peerRequest) (name string, reply peerReply) {
	i := slices.IndexFunc(m.routers.Stats(), func(r vip.Stats) bool { return slices.Equal(r.Addresses, req.Addresses) })
	switch {
	case req.ProtocolVersion != peerProtocolVersion || req.SnapshotVersion != proxy.SnapshotVersion:
		return "", peerReply{Error: fmt.Sprintf("uses migration protocol version %d.%d instead of %d.%d", peerProtocolVersion, proxy.SnapshotVersion, req.ProtocolVersion, req.SnapshotVersion)}
	case i < 0:
		return "", peerReply{Error: fmt.Sprintf("has no vip with the addresses %v", req.Addresses)}
	}
	r := m.routers.Stats()[i]
	if r.State != vip.Backup || r.Standing < vip.Lesser {
		return "", peerReply{Error: fmt.Sprintf("cannot take the addresses (VRRP state %s): %s", r.State, cmp.Or(r.Shortcoming, r.Why))}
	}
	if masters := m.proxy.MastersByPort(r.Addresses[0]); !maps.Equal(masters, req.MastersByPort) {
		return "", peerReply{Error: fmt.Sprintf("serves different Redis masters on these addresses (by port): %v instead of %v", masters, req.MastersByPort)}
	}
	return r.Name, peerReply{Priority: r.Priority.Effective, Capacity: m.proxy.FreeClientSlots()}
}

// receiveClients receives the clients of the current owner, takes over its addresses and resumes
// the clients.
func (m *migrator) receiveClients(c *handover.Channel, name, from string, shadows *proxy.ShadowSubscribers) error {
	c.SetTimeout(peerRequestTimeout + quiesceTimeout + unownedTimeCap)
	var clients []migratingClient
	if err := c.Receive(&clients); errors.Is(err, io.EOF) {
		return nil // the owner has chosen another peer
	} else if err != nil {
		return err
	}
	var fds []int
	defer func() { closeFiles(fds) }() // sends nothing if the connections still belong to the other node
	for i := range clients {
		fd, err := clients[i].Socket.Restore()
		if err != nil {
			c.Send(peerReply{Error: err.Error()})
			return err
		}
		fds = append(fds, fd)
	}
	preparedAt, committed := time.Now(), false
	if err := c.Send(peerReply{}); err != nil {
		return err
	}
	if err := c.Receive(&committed); err != nil || !committed {
		return fmt.Errorf("the migration was not committed, so the clients stay on the other node: %w", cmp.Or(err, errClientsNotTaken))
	}
	if !m.beforeElection(name, preparedAt) || !m.routers.TakeOver(name, from+" moved the addresses and their clients to this node") {
		c.Send(peerReply{Error: "cannot own the addresses"})
		return errors.New("this node cannot own the addresses")
	}
	c.SetTimeout(finalReplyTimeout)
	resumed := m.resumeClients(clients, fds, shadows)
	fds = nil
	m.updateStats(func(moves *health.Moves) { moves.Come += uint64(resumed) })
	m.log.Info().Str("vip", name).Str("from", from).Int("clients", resumed).Msg("took over clients and their virtual address from another node")
	return c.Send(peerReply{Clients: resumed})
}

// resumeClients resumes the clients once this node owns their address. It resets the connection of
// any client that cannot be resumed.
func (m *migrator) resumeClients(clients []migratingClient, fds []int, shadows *proxy.ShadowSubscribers) (resumed int) {
	for i, fd := range fds {
		s := &clients[i].Socket
		err := handover.Thaw(fd)
		if err == nil {
			var resume func(int, []byte) error
			if resume, err = m.proxy.Receive(clients[i].Snapshot, s.Local, shadows); err == nil {
				err = resume(fd, s.Unsent)
			}
		}
		if err != nil {
			m.log.Warn().Str("client", s.Peer.String()).Str("reason", err.Error()).Msg("cannot resume a client that migrated from another node")
			syscall.SetsockoptLinger(fd, syscall.SOL_SOCKET, syscall.SO_LINGER, &syscall.Linger{Onoff: 1})
			syscall.Close(fd)
			continue
		}
		resumed++
	}
	return resumed
}
