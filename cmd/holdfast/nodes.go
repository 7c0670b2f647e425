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

// When the owner of a virtual address moves it to another node, its clients move, too: the old
// node takes their connections out of its kernel, and the new node puts them into its own
// before it gets the address.
//
//	old: greeting           which addresses, what is served on them, and which clients only listen
//	new: answer             that it would take them, and has subscribed for those
//	old: clients            when the address is gone from here
//	new: answer             that all have been made
//	old: true               from here on they are the new one's, whatever happens
//	new: answer             that it owns the address, and they go on
//
// Before "true" is sent, any failure makes the old node take the address back, and everything
// continues there. The new node does nothing before it receives "true", so no client ever
// continues on both.

// peerProtocolVersion is the version of this protocol.
const peerProtocolVersion = 1

// peerRequest is the first message.
type peerRequest struct {
	ProtocolVersion int               `json:"Speech"`                // version of this protocol
	SnapshotVersion int               `json:"Form"`                  // version of proxy.Client
	Addresses       []netip.Addr      `json:"Addresses"`             // of one instance, which the sender owns
	Preempt         bool              `json:"Wants"`                 // the sender does not own them and asks for them; nothing else follows
	MastersByPort   map[uint16]string `json:"Serves"`                // masters by port
	Subscribers     [][]byte          `json:"Subscribers,omitempty"` // clients that can only move after the other node has subscribed for them
}

// peerReply is the other node's message. Why is the reason for a refusal.
type peerReply struct {
	Error    string `json:"Why,omitempty"`
	Priority int    `json:"Priority,omitempty"` // in the election
	Capacity int    `json:"Room,omitempty"`     // how many clients it can take
	Clients  int    `json:"Clients,omitempty"`  // how many continue there

	Subscribed []uint64 `json:"Subscribed,omitempty"` // the clients for which it has subscribed
}

// migratingClient is a client that is being moved.
type migratingClient struct {
	Snapshot []byte          `json:"Form"`
	Socket   handover.Socket `json:"Socket"`
}

const (
	// peerRequestTimeout is how long to wait for a node that may not be there. Clients are served
	// meanwhile.
	peerRequestTimeout = 300 * time.Millisecond
	// subscribeTimeout is how long a node that answers may take to subscribe. Clients are served
	// meanwhile.
	subscribeTimeout = 400 * time.Millisecond
	// quiesceTimeout is how long clients have to finish what is in flight, while some still do. Those
	// that are ready wait.
	quiesceTimeout = time.Second
	// unownedTimeCap is how long no node may own the address, see nodes.absence.
	unownedTimeCap = time.Second
	// finalReplyTimeout is how long to wait for the new node when nothing depends on it any more.
	finalReplyTimeout = 2 * time.Second
	// migrationTimeout is more than all of these together.
	migrationTimeout = 5 * time.Second
)

// migrator talks to the other nodes that may own the same virtual addresses.
type migrator struct {
	cfg             config.Handover
	vips            []config.VIP
	proxy           *proxy.Proxy
	routers         *vip.Routers
	log             zerolog.Logger
	preemptRequests <-chan string // instances whose owner this node must ask for the addresses
	unauthenticated unauthenticatedConns
	migrationMu     sync.Mutex // held during a move, and from the moment when a successor owns the routers, so that no move begins here afterwards

	mu            sync.Mutex // guards what follows
	moves         health.Moves
	lastWarningAt time.Time // when complain last logged
}

func (m *migrator) updateStats(change func(*health.Moves)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	change(&m.moves)
}

// stats returns the moves so far.
func (m *migrator) stats() (moves health.Moves) {
	m.updateStats(func(current *health.Moves) { moves = *current })
	return moves
}

// maxUnownedTime returns how long no node may own the addresses of an instance: an election begins
// after three missing adverts.
func (m *migrator) maxUnownedTime(name string) time.Duration {
	i := slices.IndexFunc(m.vips, func(v config.VIP) bool { return v.Name == name })
	return min(unownedTimeCap, 2*time.Duration(m.vips[i].AdvertInterval))
}

// beforeElection reports whether no election can have taken place since then. This process may have
// been suspended.
func (m *migrator) beforeElection(name string, since time.Time) bool {
	return time.Since(since) < m.maxUnownedTime(name)*3/2
}

// unauthenticatedConns are callers that have not said yet who they are. That takes a node some milliseconds, so the
// oldest gives way if there are too many: those who say nothing keep no node out.
type unauthenticatedConns struct {
	mu    sync.Mutex // guards all
	conns []net.Conn // the oldest first
}

// maxUnauthenticatedConns is how many there may be.
const maxUnauthenticatedConns = 16

func (s *unauthenticatedConns) add(conn net.Conn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.conns) == maxUnauthenticatedConns {
		s.conns[0].Close()
		s.conns = s.conns[1:]
	}
	s.conns = append(s.conns, conn)
}

// remove is for a caller that has said who it is, or has gone.
func (s *unauthenticatedConns) remove(conn net.Conn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.conns = slices.DeleteFunc(s.conns, func(c net.Conn) bool { return c == conn })
}

// run serves other nodes until ctx ends.
func (m *migrator) run(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { m.cfg.Keys().Follow(ctx, m.log) })
	wg.Go(func() { m.sendPreemptRequests(ctx) })
	for ctx.Err() == nil {
		err := m.listen(ctx, func(conn net.Conn) {
			m.unauthenticated.add(conn)
			wg.Go(func() { m.handlePeer(ctx, conn) })
		})
		if ctx.Err() == nil { // a predecessor may be about to release the port
			m.warnRateLimited(err, "cannot listen to other nodes (trying again)")
		}
		select {
		case <-ctx.Done():
		case <-time.After(pollInterval):
		}
	}
}

func (m *migrator) listen(ctx context.Context, handle func(net.Conn)) error {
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
		handle(conn)
	}
}

// warnRateLimited logs at most once a minute, because any host that reaches the port can cause these
// messages.
func (m *migrator) warnRateLimited(err error, msg string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if time.Since(m.lastWarningAt) > time.Minute {
		m.lastWarningAt = time.Now()
		m.log.Warn().Str("address", m.cfg.Address).Str("reason", err.Error()).Msg(msg)
	}
}

// handlePeer answers one node.
func (m *migrator) handlePeer(ctx context.Context, conn net.Conn) {
	c := handover.Over(tls.Server(conn, m.cfg.From()))
	defer c.Close()
	c.Within(peerRequestTimeout)
	var req peerRequest
	err := c.Hear(&req)
	if m.unauthenticated.remove(conn); err != nil {
		m.warnRateLimited(fmt.Errorf("%v: %w", conn.RemoteAddr(), err), "a message that is not from another node, or cannot be understood (logged once a minute)")
		return
	}
	if req.Preempt {
		m.handlePreemptRequest(ctx, c, req, conn.RemoteAddr().String())
		return
	}
	if !m.migrationMu.TryLock() {
		c.Say(peerReply{Error: "is in the middle of another move"})
		return
	}
	defer m.migrationMu.Unlock()
	name, reply := m.evaluateRequest(req)
	if reply.Error != "" {
		c.Say(reply)
		return
	}
	subscribeCtx, stop := context.WithTimeout(ctx, subscribeTimeout)
	defer stop()
	shadows := m.proxy.StandIn(subscribeCtx, req.Subscribers)
	defer shadows.Close()
	reply.Subscribed = shadows.Ready()
	c.Within(peerRequestTimeout)
	if c.Say(reply) != nil {
		return
	}
	if err := m.receiveClients(c, name, conn.RemoteAddr().String(), shadows); err != nil {
		m.log.Warn().Str("vip", name).Str("from", conn.RemoteAddr().String()).Str("reason", err.Error()).Msg("the clients of another node could not be taken over")
	}
}

// handlePreemptRequest moves addresses that this node owns to a node of higher priority that asks for them.
func (m *migrator) handlePreemptRequest(ctx context.Context, c *handover.Channel, req peerRequest, from string) {
	routers := m.routers.Stats()
	i := slices.IndexFunc(routers, func(r vip.Stats) bool { return slices.Equal(r.Addresses, req.Addresses) && r.State == vip.Master })
	if i < 0 {
		c.Say(peerReply{Error: "does not own the addresses"})
		return
	}
	c.Say(peerReply{})
	if _, err := m.migrate(ctx, routers[i], vip.Parting{}); err != nil {
		m.log.Warn().Str("vip", routers[i].Name).Str("from", from).Str("reason", err.Error()).Msg("clients cannot move to the node of higher priority")
	}
}

// sendPreemptRequests asks the owners for addresses that this node is about to take over.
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

// evaluateRequest finds the instance that the greeting is about, and checks whether this node could own its
// addresses.
func (m *migrator) evaluateRequest(req peerRequest) (name string, reply peerReply) {
	i := slices.IndexFunc(m.routers.Stats(), func(r vip.Stats) bool { return slices.Equal(r.Addresses, req.Addresses) })
	switch {
	case req.ProtocolVersion != peerProtocolVersion || req.SnapshotVersion != proxy.Form:
		return "", peerReply{Error: fmt.Sprintf("speaks version %d.%d, and not %d.%d", peerProtocolVersion, proxy.Form, req.ProtocolVersion, req.SnapshotVersion)}
	case i < 0:
		return "", peerReply{Error: fmt.Sprintf("has no vip with the addresses %v", req.Addresses)}
	}
	r := m.routers.Stats()[i]
	if r.State != vip.Backup || r.Standing < vip.Lesser {
		return "", peerReply{Error: fmt.Sprintf("could not own the addresses: it is %s, %s", r.State, r.Why)}
	}
	if masters := m.proxy.Serves(r.Addresses[0]); !maps.Equal(masters, req.MastersByPort) {
		return "", peerReply{Error: fmt.Sprintf("serves other masters on these addresses: %v, and not %v", masters, req.MastersByPort)}
	}
	return r.Name, peerReply{Priority: r.Priority.Effective, Capacity: m.proxy.Room()}
}

// receiveClients continues the clients of an owner, and takes over its addresses.
func (m *migrator) receiveClients(c *handover.Channel, name, from string, shadows *proxy.StandIns) error {
	c.Within(peerRequestTimeout + quiesceTimeout + unownedTimeCap)
	var clients []migratingClient
	if err := c.Hear(&clients); errors.Is(err, io.EOF) {
		return nil // the owner has chosen a third node
	} else if err != nil {
		return err
	}
	fds, err := restoreSockets(clients)
	defer func() {
		for _, fd := range fds {
			syscall.Close(fd) // sends nothing if the connection still belongs to the other node
		}
	}()
	if err != nil {
		c.Say(peerReply{Error: err.Error()})
		return err
	}
	preparedAt, committed := time.Now(), false
	if err := c.Say(peerReply{}); err != nil {
		return err
	}
	if err := c.Hear(&committed); err != nil || !committed {
		return fmt.Errorf("the other node keeps them: %w", cmp.Or(err, errClientsNotTaken))
	}
	if !m.beforeElection(name, preparedAt) || !m.routers.Assume(name, from+" has left it the addresses, with their clients") {
		c.Say(peerReply{Error: "cannot own the addresses"})
		return errors.New("this node cannot own the addresses")
	}
	c.Within(finalReplyTimeout)
	resumed := m.resumeClients(clients, fds, shadows)
	fds = nil
	m.updateStats(func(moves *health.Moves) { moves.Come += uint64(resumed) })
	m.log.Info().Str("vip", name).Str("from", from).Int("clients", resumed).Msg("clients have come from another node, with their address")
	return c.Say(peerReply{Clients: resumed})
}

// restoreSockets creates all connections, or returns an error.
func restoreSockets(clients []migratingClient) (fds []int, err error) {
	for i := range clients {
		fd, err := clients[i].Socket.Make()
		if err != nil {
			return fds, err
		}
		fds = append(fds, fd)
	}
	return fds, nil
}

// resumeClients continues clients once their address is here. A client that cannot continue gets a
// reset.
func (m *migrator) resumeClients(clients []migratingClient, fds []int, shadows *proxy.StandIns) (resumed int) {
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
			m.log.Warn().Str("client", s.Peer.String()).Str("reason", err.Error()).Msg("cannot continue a client of another node")
			syscall.SetsockoptLinger(fd, syscall.SOL_SOCKET, syscall.SO_LINGER, &syscall.Linger{Onoff: 1})
			syscall.Close(fd)
			continue
		}
		resumed++
	}
	return resumed
}
