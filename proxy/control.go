package proxy

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"time"

	"holdfast/config"
	"holdfast/node"
	"holdfast/proxy/internal/endpoint"
	"holdfast/sentinel"
)

// This file contains the requests that other packages make of the loops: checking liveness, and
// closing the clients of an address.

// runOnAllLoops runs fn in each loop, after all previously posted tasks, and waits for it. It skips
// stopped loops, which have no clients. It must not be called from a loop.
func (p *Proxy) runOnAllLoops(fn func(*loop)) {
	for _, l := range p.loops {
		l.runSync(fn)
	}
}

// runSync runs fn in the loop and waits for it. It returns false without running fn if the loop has
// stopped. During a drain, each loop stops when its last client is gone.
func (l *loop) runSync(fn func(*loop)) (ran bool) {
	done := make(chan struct{})
	if !l.post(func(l *loop) { fn(l); close(done) }) {
		return false
	}
	<-done
	return true
}

// Alive returns nil once every loop has completed a round. If ctx is done first, the error
// identifies the loop that has not. A loop that has drained and stopped counts as alive. Alive is
// safe for concurrent use.
func (p *Proxy) Alive(ctx context.Context) error {
	_, err := p.sumOverLoops(ctx, func(*loop) int { return 0 })
	return err
}

// sumOverLoops is like runOnAllLoops, but adds up the results, and gives up when ctx is done.
func (p *Proxy) sumOverLoops(ctx context.Context, fn func(*loop) int) (sum int, err error) {
	for i, l := range p.loops {
		result := make(chan int, 1)
		if !l.post(func(l *loop) { result <- fn(l) }) {
			continue
		}
		select {
		case n := <-result:
			sum += n
		case <-ctx.Done():
			return sum, fmt.Errorf("event loop %d of %d is not responding", i+1, len(p.loops))
		}
	}
	return sum, nil
}

// poll calls done every interval until it returns true. It returns false if ctx is done first.
func poll(ctx context.Context, interval time.Duration, done func() bool) bool {
	for !done() {
		select {
		case <-ctx.Done():
			return false
		case <-time.After(interval):
		}
	}
	return true
}

// CloseClientsAt closes the clients connected to any of these local addresses. Call it before the
// addresses are removed, which a client that only receives messages would never notice. It returns
// the number of clients closed, after every loop has run a round. CloseClientsAt is safe for
// concurrent use.
func (p *Proxy) CloseClientsAt(addrs []netip.Addr) (closed int) {
	p.runOnAllLoops(func(l *loop) { closed += l.closeClientsAt(addrs) })
	return closed + p.closeEndpointClients(func(c endpoint.Client) bool { return slices.Contains(addrs, c.Local) })
}

// closeClientsAt is CloseClientsAt for one loop. It also closes upstreams on which writes are
// stuck.
func (l *loop) closeClientsAt(addrs []netip.Addr) (closed int) {
	for s := range l.allSessions() {
		if slices.Contains(addrs, s.endpoints().Local.Addr()) {
			l.closeSession(s, closeAddressRemoved)
			closed++
		}
	}
	for fd := range l.slots {
		if u := l.slots[fd].upstream; u != nil && u.isStuck(l.now) {
			l.onUpstreamLost(u, "writes to the master are stuck, and the virtual address is moving to another holdfast node")
		}
	}
	return closed
}

// When the process stops or clients migrate to another machine, clients blocked in a command such
// as BLPOP must be unblocked first. If holdfast simply closed their upstreams, an element that
// Redis pops at that moment would be lost. After CLIENT UNBLOCK, either the element arrives or none
// was popped.

// textUnblocked is the reply to a command that was unblocked without a result (unblockClientOnError
// in blocked.c).
const textUnblocked = "-UNBLOCKED client unblocked via CLIENT UNBLOCK\r\n"

// unblockState is the state of the CLIENT UNBLOCK for a client that is about to migrate. While it
// is unblockRequested, a textUnblocked reply is not forwarded to the client.
type unblockState uint8

// The numbers are part of the handover format.
const (
	unblockNone      unblockState = 0
	unblockRequested unblockState = 1
	unblockRefused   unblockState = 2 // CLIENT UNBLOCK failed, so the client cannot migrate while it is blocked
)

// unblockTarget is a master and the logins for sending it CLIENT UNBLOCK.
type unblockTarget struct {
	view        *sentinel.View
	own, client config.Login
}

// unblockBatch contains the CLIENT UNBLOCK commands for one unblockTarget.
type unblockBatch struct {
	upstreams []*upstream
	commands  [][]string
}

// unblockClients sends CLIENT UNBLOCK for the sessions in l.toUnblock. If a blocking command was
// still on its way to the node, the next tick finds its session again. The goroutine ends when the
// node replies, or after sentinel.timeout.
func (l *loop) unblockClients() {
	blocked := slices.DeleteFunc(l.toUnblock, func(s *session) bool { return s.upstream == nil }) // the same tick may have closed or detached them
	if l.toUnblock = nil; l.unblocking || len(blocked) == 0 {
		return
	}
	batches := map[unblockTarget]*unblockBatch{}
	for _, s := range blocked {
		target := unblockTarget{s.upstream.view, config.CurrentLogin(s.listener.ownLogin), s.listener.newReplayPlan(s.state.Identity(), nil).Login}
		if batches[target] == nil {
			batches[target] = &unblockBatch{}
		}
		batches[target].upstreams = append(batches[target].upstreams, s.upstream)
		batches[target].commands = append(batches[target].commands, []string{"CLIENT", "UNBLOCK", strconv.FormatUint(s.upstream.id, 10), "ERROR"})
	}
	l.unblocking = true
	l.proxy.running.Go(func() {
		var refused, notBlocked []*upstream
		for target, batch := range batches {
			replies, err := l.proxy.sendUnblock(target.view, target.own, batch.commands)
			if err != nil && target.client != target.own {
				replies, err = l.proxy.sendUnblock(target.view, target.client, batch.commands)
			}
			if err != nil {
				refused = append(refused, batch.upstreams...)
			}
			for i, reply := range replies {
				if string(reply) == ":0\r\n" {
					notBlocked = append(notBlocked, batch.upstreams[i])
				}
			}
		}
		l.post(func(l *loop) {
			l.unblocking = false
			for _, u := range notBlocked {
				u.unblock = unblockNone
			}
			for _, u := range refused {
				u.unblock = unblockRefused
				if l.ownsUpstream(u) && u.session != nil && l.shouldCloseWhenIdle(u.session) && !u.writeShutdown {
					u.closeWrite()
				}
			}
		})
	})
}

// sendUnblock sends the commands to a master and returns the replies. It also returns an error if
// the first command was refused.
func (p *Proxy) sendUnblock(v *sentinel.View, login config.Login, commands [][]string) ([]node.Reply, error) {
	conn, err := p.nodes.Connect(context.Background(), v.Master, login, p.nodeTimeout)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	replies, err := conn.Pipeline(commands...)
	if err != nil {
		return nil, err
	}
	return replies, replies[0].Err()
}
