package main

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"holdfast/handover"
	"holdfast/health"
	"holdfast/proxy"
	"holdfast/vip"
)

// migrateAll moves all addresses that this node owns to other nodes, with their clients where
// possible. The rest is released as usual.
func (m *migrator) migrateAll(ctx context.Context) {
	for _, r := range m.routers.Stats() {
		if r.State != vip.Master {
			continue
		}
		if _, err := m.migrate(ctx, r, vip.Parting{}); err != nil {
			m.log.Warn().Str("vip", r.Name).Str("reason", err.Error()).Msg("clients cannot move to another node")
		}
	}
}

// yield moves the addresses of one instance (all for "") to another node, and reports each
// result through say.
func (m *migrator) yield(ctx context.Context, name string, report func(string)) error {
	var errs error
	owned := 0
	for _, r := range m.routers.Stats() {
		if r.State != vip.Master || name != "" && name != r.Name {
			continue
		}
		owned++
		move := m.releaseAddresses
		if m.cfg.On() {
			move = m.migrate
		}
		summary, err := move(ctx, r, vip.Parting{Modest: true})
		if err != nil {
			errs = errors.Join(errs, fmt.Errorf("vip %s: %w", r.Name, err))
			continue
		}
		report(fmt.Sprintf("vip %s: %s", r.Name, summary))
	}
	if owned == 0 {
		return errors.New("this node owns no such addresses")
	}
	return errs
}

// releaseAddresses releases the addresses as at the end of this process, and checks whether another node
// takes them.
func (m *migrator) releaseAddresses(ctx context.Context, r vip.Stats, opts vip.Parting) (summary string, err error) {
	start := time.Now()
	opts.Ending = true
	m.routers.Depart(r.Name, opts)
	tick := time.NewTicker(pollInterval)
	defer tick.Stop()
	for {
		for _, current := range m.routers.Stats() {
			switch {
			case current.Name != r.Name:
			case current.Peer != nil && current.Peer.Heard.After(start) && current.Peer.Priority > 0:
				return fmt.Sprintf("%v has the addresses; clients must reconnect, because handover.address is not set", current.Peer.Address), nil
			case current.State == vip.Master:
				return "", errors.New("no other node has taken the addresses, so this node has them again; clients must reconnect")
			}
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return "", ctx.Err()
		}
	}
}

// migrationTarget is a node that would take the addresses.
type migrationTarget struct {
	*handover.Channel
	peerReply
	peer string
}

var errClientsNotTaken = errors.New("the other node has not taken the clients")

// migrate moves the addresses of an instance to another node, with their clients, and describes
// the result. If it returns an error, they are still here, unless the other node was told to
// continue and no longer answers.
func (m *migrator) migrate(ctx context.Context, r vip.Stats, opts vip.Parting) (summary string, err error) {
	m.migrationMu.Lock()
	defer m.migrationMu.Unlock()
	target, err := m.chooseTarget(ctx, r)
	if err != nil {
		return "", err
	}
	defer target.Close()
	start := time.Now()
	quiesceCtx, stop := context.WithTimeout(ctx, quiesceTimeout)
	defer stop()
	quiesced := m.proxy.Gather(quiesceCtx, r.Addresses, target.Capacity, target.Subscribed)
	closed := m.proxy.Leave(r.Addresses) // clients that cannot move are closed while the address is still here to send it from
	if !m.routers.Depart(r.Name, opts) {
		m.resumeLocally(quiesced)
		return "", errors.New("the addresses have left already")
	}
	releasedAt := time.Now()
	target.Within(m.maxUnownedTime(r.Name))
	frozen, clients := freezeClients(quiesced)
	if err = target.transferClients(clients); errors.Is(err, errClientsNotTaken) {
		if m.beforeElection(r.Name, releasedAt) && m.routers.Assume(r.Name, "takes the addresses back: "+err.Error()) {
			for _, c := range frozen {
				handover.Thaw(c.Files[0])
			}
			m.resumeLocally(frozen)
		} else {
			closeClients(frozen) // another node may own the addresses by now
			closed += len(frozen)
			err = fmt.Errorf("%w; the addresses could not be taken back in time", err)
		}
		m.updateStats(func(moves *health.Moves) { moves.Failed++; moves.Ended += uint64(closed) })
		return "", err
	}
	elapsed := time.Since(start)
	closeClients(frozen)
	closed += m.proxy.Leave(r.Addresses) + len(quiesced) - target.Clients // including clients that connected at the last moment
	m.updateStats(func(moves *health.Moves) {
		moves.Gone, moves.Ended, moves.Longest = moves.Gone+uint64(target.Clients), moves.Ended+uint64(closed), max(moves.Longest, elapsed.Seconds())
	})
	if err != nil {
		return "", fmt.Errorf("%s was told to continue with %d clients, but no longer answers: %w", target.peer, len(clients), err)
	}
	m.log.Info().Str("vip", r.Name).Str("to", target.peer).Int("clients", target.Clients).Int("ended", closed).
		Str("within", elapsed.Round(time.Millisecond).String()).Msg("clients have gone to another node, with their address")
	return fmt.Sprintf("%s has the addresses and %d clients, which waited for %v; %d could not move and must reconnect",
		target.peer, target.Clients, elapsed.Round(time.Millisecond), closed), nil
}

// chooseTarget returns the node that would win the election among those that can take clients.
func (m *migrator) chooseTarget(ctx context.Context, r vip.Stats) (*migrationTarget, error) {
	req := peerRequest{ProtocolVersion: peerProtocolVersion, SnapshotVersion: proxy.Form, Addresses: r.Addresses, MastersByPort: m.proxy.Serves(r.Addresses[0]), Subscribers: m.proxy.Subscribers(r.Addresses)}
	peers := m.otherPeers()
	targets, errs := make([]*migrationTarget, len(peers)), make([]error, len(peers))
	var wg sync.WaitGroup
	for i, peer := range peers {
		wg.Go(func() { targets[i], errs[i] = m.requestPeer(ctx, peer, req) })
	}
	wg.Wait()
	targets = slices.DeleteFunc(targets, func(t *migrationTarget) bool { return t == nil })
	if len(targets) == 0 {
		return nil, cmp.Or(errors.Join(errs...), errors.New("handover.peers has no other node"))
	}
	slices.SortFunc(targets, func(a, b *migrationTarget) int { return b.Priority - a.Priority })
	for _, t := range targets[1:] {
		t.Close()
	}
	return targets[0], nil
}

// otherPeers returns the peers without this node. Unless it listens on one address, all those of the
// machine are its own.
func (m *migrator) otherPeers() []string {
	host, port, _ := net.SplitHostPort(m.cfg.Address)
	var localAddrs []net.Addr
	if ip, err := netip.ParseAddr(host); err != nil || ip.IsUnspecified() {
		localAddrs, _ = net.InterfaceAddrs() // without them, it is only asked in vain
	}
	return slices.DeleteFunc(slices.Clone(m.cfg.Peers), func(peer string) bool {
		return peer == m.cfg.Address || slices.ContainsFunc(localAddrs, func(a net.Addr) bool {
			ip, _, _ := strings.Cut(a.String(), "/")
			return peer == net.JoinHostPort(ip, port)
		})
	})
}

// requestPeer asks a peer whether it would take clients and their addresses.
func (m *migrator) requestPeer(ctx context.Context, peer string, req peerRequest) (*migrationTarget, error) {
	ctx, stop := context.WithTimeout(ctx, peerRequestTimeout)
	defer stop()
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", peer)
	if err != nil {
		return nil, err
	}
	target := &migrationTarget{Channel: handover.Over(tls.Client(conn, m.cfg.To(peer))), peer: peer}
	target.Within(peerRequestTimeout)
	if err = target.Say(req); err == nil {
		if len(req.Subscribers) > 0 {
			target.Within(peerRequestTimeout + subscribeTimeout)
		}
		err = target.Hear(&target.peerReply)
	}
	if err == nil && target.Error != "" {
		err = errors.New(target.Error)
	}
	if err != nil {
		target.Close()
		return nil, fmt.Errorf("%s: %w", peer, err)
	}
	return target, nil
}

// transferClients gives clients to the other node. After errClientsNotTaken they still belong to this one. After
// any other error it is unknown whether they continue there, and they must not continue here.
func (t *migrationTarget) transferClients(clients []migratingClient) error {
	err := t.Say(clients)
	var prepared, committed peerReply
	if err == nil {
		err = t.Hear(&prepared)
	}
	if err == nil && prepared.Error != "" {
		err = errors.New(prepared.Error)
	}
	if err == nil {
		err = t.Say(true)
	}
	if err != nil {
		return fmt.Errorf("%w: %w", errClientsNotTaken, err)
	}
	t.Within(finalReplyTimeout)
	if err := t.Hear(&committed); err != nil {
		return err
	}
	if committed.Error != "" {
		return fmt.Errorf("%w: it %s", errClientsNotTaken, committed.Error)
	}
	t.Clients = committed.Clients
	return nil
}

// freezeClients takes the connections of clients out of the kernel. Clients that are just closing are
// dropped.
func freezeClients(quiesced []proxy.Client) (frozen []proxy.Client, clients []migratingClient) {
	for _, c := range quiesced {
		socket, err := handover.Freeze(c.Files[0])
		if err != nil {
			closeClients([]proxy.Client{c})
			continue
		}
		frozen, clients = append(frozen, c), append(clients, migratingClient{c.Form, socket})
	}
	return frozen, clients
}

// resumeLocally continues clients in this process.
func (m *migrator) resumeLocally(clients []proxy.Client) {
	for _, c := range clients {
		if m.proxy.Adopt(c) != nil {
			closeClients([]proxy.Client{c})
		}
	}
}

func closeClients(clients []proxy.Client) {
	for _, c := range clients {
		for _, fd := range c.Files {
			syscall.Close(fd)
		}
	}
}
