package peer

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

	"holdfast/config"
	"holdfast/handover"
	"holdfast/health"
	"holdfast/internal/localaddr"
	"holdfast/proxy"
	"holdfast/vip"
)

// MigrateAll moves all virtual addresses that this node owns to other nodes, and migrates their
// clients. If that fails for an address, the shutdown that follows releases it and closes its
// clients.
func (m *Migrator) MigrateAll(ctx context.Context) {
	for _, r := range m.routers.Stats() {
		if r.State != vip.Master {
			continue
		}
		if _, err := m.migrate(ctx, r, vip.YieldOptions{}); err != nil {
			m.log.Warn().Str("vip", r.Name).Str("reason", err.Error()).Msg("cannot migrate clients to another node")
		}
	}
}

// Yield moves the addresses of the named VRRP instance, or of all instances if name is empty, to
// another node. It calls report for each instance that has moved.
func (m *Migrator) Yield(ctx context.Context, name string, report func(string)) error {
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
		summary, err := move(ctx, r, vip.YieldOptions{Modest: true})
		if err != nil {
			errs = errors.Join(errs, fmt.Errorf("cannot yield vip %s: %w", r.Name, err))
			continue
		}
		report(fmt.Sprintf("vip %s: %s", r.Name, summary))
	}
	if owned == 0 {
		return nothingToYieldError(m.vips, name)
	}
	return errs
}

// nothingToYieldError explains why this node owns no addresses of the named VRRP instance, or of any
// instance if name is empty.
func nothingToYieldError(vips []config.VIP, name string) error {
	var names []string
	for _, v := range vips {
		names = append(names, v.Name)
	}
	switch {
	case len(names) == 0:
		return errors.New("cannot yield: the configuration has no virtual addresses (vip)")
	case name == "":
		return errors.New("cannot yield: this node owns no virtual address; run the command on the owner")
	case slices.Contains(names, name):
		return fmt.Errorf("cannot yield: this node does not own the addresses of vip %s; run the command on the owner", name)
	}
	return fmt.Errorf("cannot yield: unknown vip %q (configured: %s)", name, strings.Join(names, ", "))
}

// releaseAddresses releases the addresses without migrating clients, as on shutdown, and waits to
// see whether another node takes them.
func (m *Migrator) releaseAddresses(ctx context.Context, r vip.Stats, opts vip.YieldOptions) (summary string, err error) {
	start := time.Now()
	opts.Ending = true
	m.routers.Yield(r.Name, opts)
	tick := time.Tick(pollInterval)
	for {
		for _, current := range m.routers.Stats() {
			switch {
			case current.Name != r.Name:
			case current.Peer != nil && current.Peer.Heard.After(start) && current.Peer.Priority > 0:
				return fmt.Sprintf("%v now owns the addresses; clients must reconnect because handover.address is not set", current.Peer.Address), nil
			case current.State == vip.Master:
				return "", errors.New("no other node took the addresses, so this node owns them again; clients must reconnect")
			}
		}
		select {
		case <-tick:
		case <-ctx.Done():
			return "", ctx.Err()
		}
	}
}

// migrationTarget is a connection to a peer that has agreed to take over the addresses.
type migrationTarget struct {
	*handover.Channel
	peerReply
	peer string
}

var errClientsNotTaken = errors.New("the other node did not take the clients")

// migrate moves the addresses of a VRRP instance to another node, migrates their clients, and
// returns a summary. After an error they normally stay on this node. The exceptions are a target
// that stops replying after the commit, and addresses that cannot be taken back in time.
func (m *Migrator) migrate(ctx context.Context, r vip.Stats, opts vip.YieldOptions) (summary string, err error) {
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
	quiesced := m.proxy.DetachClientsAt(quiesceCtx, r.Addresses, target.Capacity, target.Subscribed)
	closed := m.proxy.CloseClientsAt(r.Addresses) // close the clients that cannot migrate while the address can still send packets
	if !m.routers.Yield(r.Name, opts) {
		m.resumeLocally(quiesced)
		return "", errors.New("this node no longer owns the addresses")
	}
	releasedAt := time.Now()
	target.SetTimeout(m.maxUnownedTime(r.Name))
	frozen, clients := freezeClients(quiesced)
	if err = target.transferClients(clients); errors.Is(err, errClientsNotTaken) {
		if m.beforeElection(r.Name, releasedAt) && m.routers.TakeOver(r.Name, "took the addresses back after a failed migration: "+err.Error()) {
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
	closed += m.proxy.CloseClientsAt(r.Addresses) + len(quiesced) - target.Clients // including clients that connected at the last moment
	m.updateStats(func(moves *health.Moves) {
		moves.Gone, moves.Ended, moves.Longest = moves.Gone+uint64(target.Clients), moves.Ended+uint64(closed), max(moves.Longest, elapsed.Seconds())
	})
	if err != nil {
		return "", fmt.Errorf("%s stopped responding after it was told to resume %s: %w", target.peer, FormatClients(len(clients)), err)
	}
	m.log.Info().Str("vip", r.Name).Str("to", target.peer).Int("clients", target.Clients).Int("ended", closed).
		Dur("elapsed_ms", elapsed).Str("within", elapsed.Round(time.Millisecond).String()).Msg("migrated clients and their virtual address to another node")
	return fmt.Sprintf("%s now owns the addresses; %s migrated in %v, %d could not migrate and must reconnect",
		target.peer, FormatClients(target.Clients), elapsed.Round(time.Millisecond), closed), nil
}

// chooseTarget returns the peer with the highest VRRP priority among those that can take clients.
func (m *Migrator) chooseTarget(ctx context.Context, r vip.Stats) (*migrationTarget, error) {
	req := peerRequest{ProtocolVersion: protocolVersion, SnapshotVersion: proxy.SnapshotVersion, Addresses: r.Addresses, MastersByPort: m.proxy.MastersByPort(r.Addresses[0]), Subscribers: m.proxy.Subscribers(r.Addresses)}
	peers := m.otherPeers()
	targets, errs := make([]*migrationTarget, len(peers)), make([]error, len(peers))
	var wg sync.WaitGroup
	for i, peer := range peers {
		wg.Go(func() { targets[i], errs[i] = m.requestPeer(ctx, peer, req) })
	}
	wg.Wait()
	targets = slices.DeleteFunc(targets, func(t *migrationTarget) bool { return t == nil })
	if len(targets) == 0 {
		return nil, cmp.Or(errors.Join(errs...), errors.New("handover.peers lists no other node"))
	}
	slices.SortFunc(targets, func(a, b *migrationTarget) int { return b.Priority - a.Priority })
	for _, t := range targets[1:] {
		t.Close()
	}
	return targets[0], nil
}

// otherPeers returns the configured peers except this node. Unless this node listens on a specific
// IP address, every address of the machine counts as its own.
func (m *Migrator) otherPeers() []string {
	host, port, _ := net.SplitHostPort(m.cfg.Address)
	var localAddrs localaddr.List
	if ip, err := netip.ParseAddr(host); err != nil || ip.IsUnspecified() {
		localAddrs = localaddr.Read() // on error, this node just sends itself a useless request
	}
	return slices.DeleteFunc(slices.Clone(m.cfg.Peers), func(peer string) bool {
		addr, _ := netip.ParseAddrPort(peer)
		return peer == m.cfg.Address || localAddrs.Assigned(addr.Addr()) && fmt.Sprint(addr.Port()) == port
	})
}

// requestPeer connects to a peer, sends req and reads the reply. A refusal is returned as an error.
func (m *Migrator) requestPeer(ctx context.Context, peer string, req peerRequest) (*migrationTarget, error) {
	ctx, stop := context.WithTimeout(ctx, requestTimeout)
	defer stop()
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", peer)
	if err != nil {
		return nil, err
	}
	target := &migrationTarget{Channel: handover.NewChannel(tls.Client(conn, m.cfg.ClientTLSConfig(peer))), peer: peer}
	target.SetTimeout(requestTimeout)
	if err = target.Send(req); err == nil {
		if len(req.Subscribers) > 0 {
			target.SetTimeout(requestTimeout + subscribeTimeout)
		}
		err = target.Receive(&target.peerReply)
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

// transferClients sends the clients to the target and commits the migration. After
// errClientsNotTaken they still belong to this node. After any other error the target may have
// resumed them, so they must not be resumed here.
func (t *migrationTarget) transferClients(clients []migratingClient) error {
	err := t.Send(clients)
	var prepared, committed peerReply
	if err == nil {
		err = t.Receive(&prepared)
	}
	if err == nil && prepared.Error != "" {
		err = errors.New(prepared.Error)
	}
	if err == nil {
		err = t.Send(true)
	}
	if err != nil {
		return fmt.Errorf("%w: %w", errClientsNotTaken, err)
	}
	t.SetTimeout(finalReplyTimeout)
	if err := t.Receive(&committed); err != nil {
		return err
	}
	if committed.Error != "" {
		return fmt.Errorf("%w: it %s", errClientsNotTaken, committed.Error)
	}
	t.Clients = committed.Clients
	return nil
}

// freezeClients freezes the TCP connections of the clients and captures their kernel state. Clients
// whose connection is already closing are dropped.
func freezeClients(quiesced []proxy.Client) (frozen []proxy.Client, clients []migratingClient) {
	for _, c := range quiesced {
		socket, err := handover.Freeze(c.Files[0])
		if err != nil {
			closeFiles(c.Files)
			continue
		}
		frozen, clients = append(frozen, c), append(clients, migratingClient{c.Form, socket})
	}
	return frozen, clients
}

// resumeLocally resumes clients in this process after a failed migration.
func (m *Migrator) resumeLocally(clients []proxy.Client) {
	for _, c := range clients {
		if m.proxy.Adopt(c) != nil {
			closeFiles(c.Files)
		}
	}
}

func closeClients(clients []proxy.Client) {
	for _, c := range clients {
		closeFiles(c.Files)
	}
}

func closeFiles(fds []int) {
	for _, fd := range fds {
		syscall.Close(fd)
	}
}
