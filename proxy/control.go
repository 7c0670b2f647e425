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
	"holdfast/sentinel"
)

// What the rest of the program asks of the loops: whether they are alive, to let a master come
// to rest, and to end the clients of an address.

// runOnAllLoops runs do in each loop, after everything that was posted before, and returns when all
// have run. It skips loops that have ended, which have no clients. A loop must not call it.
func (p *Proxy) runOnAllLoops(fn func(*loop)) {
	for _, l := range p.loops {
		l.runSync(fn)
	}
}

// runSync runs do in the loop and returns when it has run. It returns false, without running do, if
// the loop has ended: in a drain, each loop ends with its last client.
func (l *loop) runSync(fn func(*loop)) (ran bool) {
	done := make(chan struct{})
	if !l.post(func(l *loop) { fn(l); close(done) }) {
		return false
	}
	<-done
	return true
}

// Alive returns nil once every loop has completed a round. If a loop has not when ctx ends, the
// error names it. A loop that has drained and ended counts as alive. Alive is safe for
// concurrent use.
func (p *Proxy) Alive(ctx context.Context) error {
	for i, l := range p.loops {
		done := make(chan struct{})
		if !l.post(func(*loop) { close(done) }) {
			continue
		}
		select {
		case <-done:
		case <-ctx.Done():
			return fmt.Errorf("loop %d of %d does not answer", i+1, len(p.loops))
		}
	}
	return nil
}

// blockedThreshold is how long a blocking command must have been in flight to count as waiting. If
// it finds data, it is answered at once.
const blockedThreshold = 10 * time.Millisecond

// WaitIdle waits, under a View that does not serve, until every command sent to this master is
// answered. Blocking commands that wait with nothing behind them do not count. If ctx ends
// first, the error says how many clients still have answers due. Rest is safe for concurrent
// use.
func (p *Proxy) WaitIdle(ctx context.Context, name string) error {
	ticker := time.NewTicker(time.Millisecond)
	defer ticker.Stop()
	for last := 0; ; {
		inFlight, err := p.countInFlight(ctx, name)
		switch {
		case err != nil && last > 0: // ctx ended during another count
			inFlight = last
		case err != nil || inFlight == 0:
			return err
		}
		last = inFlight
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return fmt.Errorf("%d clients still wait for answers", inFlight)
		}
	}
}

// countInFlight counts the sessions of this master that have something in flight.
func (p *Proxy) countInFlight(ctx context.Context, name string) (inFlight int, err error) {
	for i, l := range p.loops {
		result := make(chan int, 1)
		if !l.post(func(l *loop) { result <- l.countInFlight(name) }) {
			continue // the loop has ended, and its sessions with it
		}
		select {
		case n := <-result:
			inFlight += n
		case <-ctx.Done():
			return inFlight, fmt.Errorf("loop %d of %d does not answer", i+1, len(p.loops))
		}
	}
	return inFlight, nil
}

func (l *loop) countInFlight(name string) (n int) {
	for s := range l.allSessions() {
		if s.backend.master.name == name && s.hasCommandInFlight(l.now) {
			n++
		}
	}
	return n
}

// hasCommandInFlight reports whether the node may still execute something for a client. Of a tunnel this
// is unknown.
func (s *session) hasCommandInFlight(now time.Time) bool {
	p := s.pending
	if s.upstream == nil || p == nil || !p.currentFullySent() {
		return false
	}
	blocked := p.len() == 1 && now.Sub(s.lastSend.at) > blockedThreshold && s.backend.master.route(p.currentCommand()).Blocks
	return !blocked
}

// CloseClientsAt closes the clients that are connected to one of these local addresses, because the
// addresses are about to be removed: a client that only listens would never notice. It returns
// how many, after a round of every loop. Leave is safe for concurrent use.
func (p *Proxy) CloseClientsAt(addrs []netip.Addr) (closed int) {
	p.runOnAllLoops(func(l *loop) { closed += l.closeClientsAt(addrs) })
	return closed
}

// closeClientsAt is Leave for one loop. It also gives up connections on which writes are stuck.
func (l *loop) closeClientsAt(addrs []netip.Addr) (closed int) {
	for s := range l.allSessions() {
		if slices.Contains(addrs, s.endpoints().Local.Addr()) {
			l.closeSession(s, closeAddressRemoved)
			closed++
		}
	}
	for fd := range l.slots {
		if u := l.slots[fd].upstream; u != nil && u.isStuck(l.now) {
			l.replies.onUpstreamLost(u, "the node accepts no data, and the clients whose writes wait there continue on another node")
		}
	}
	return closed
}

// When the process stops, or clients move to another node, those that wait in a blocking command
// (such as BLPOP) must be let go. If holdfast just closed their connections, an element that Redis
// gives away at that moment would be lost. So the master is asked to unblock them: then either an
// element arrives, or none was taken.

// textUnblocked is the reply to a command that was unblocked without a result (unblockClientOnError
// in blocked.c).
const textUnblocked = "-UNBLOCKED client unblocked via CLIENT UNBLOCK\r\n"

// unblockState is what is known of a request to let go of a client that is to move. While it is
// unblockRequested, an answer that says so is not for the client.
type unblockState uint8

// The numbers are part of the handover format.
const (
	unblockNone      unblockState = 0
	unblockRequested unblockState = 1
	unblockRefused   unblockState = 2
)

// unblockTarget is the login with which a master is asked to unblock clients: holdfast's own, if it has
// one, else the client's.
type unblockTarget struct {
	view  *sentinel.View
	login config.Login
}

// unblockBatch is what one asker asks for.
type unblockBatch struct {
	upstreams []*upstream
	commands  [][]string
}

// unblockClients asks masters to unblock the clients that the last beat has found. A command that was
// just being sent is found by the next beat.
func (l *loop) unblockClients() {
	blocked := slices.DeleteFunc(l.toUnblock, func(s *session) bool { return s.upstream == nil }) // the same beat may have closed or detached them
	if l.toUnblock = nil; l.unblocking || len(blocked) == 0 {
		return
	}
	batches := map[unblockTarget]*unblockBatch{}
	for _, s := range blocked {
		target := unblockTarget{s.upstream.view, config.CurrentLogin(s.listener.redisLogin)}
		if target.login.Password == "" {
			target.login = s.listener.newReplayPlan(s.state.Identity(), nil).login
		}
		if batches[target] == nil {
			batches[target] = &unblockBatch{}
		}
		batches[target].upstreams = append(batches[target].upstreams, s.upstream)
		batches[target].commands = append(batches[target].commands, []string{"CLIENT", "UNBLOCK", strconv.FormatUint(s.upstream.id, 10), "ERROR"})
	}
	l.unblocking = true
	l.proxy.running.Go(func() {
		var refused, answered []*upstream
		for target, batch := range batches {
			replies, err := l.proxy.sendUnblock(target, batch.commands)
			if err != nil {
				refused = append(refused, batch.upstreams...)
			}
			for i, reply := range replies {
				if string(reply) == ":0\r\n" {
					answered = append(answered, batch.upstreams[i])
				}
			}
		}
		l.post(func(l *loop) {
			l.unblocking = false
			for _, u := range answered {
				u.unblock = unblockNone
			}
			for _, u := range refused {
				u.unblock = unblockRefused
				if l.slots[u.fd].upstream == u && u.session != nil && l.shouldCloseWhenIdle(u.session) && !u.writeShutdown {
					u.closeWrite()
				}
			}
		})
	})
}

// sendUnblock sends these commands to a master and returns the replies, with an error if the first one
// was refused.
func (p *Proxy) sendUnblock(target unblockTarget, commands [][]string) ([]node.Reply, error) {
	conn, err := p.nodes.Connect(context.Background(), target.view.Master, target.login, p.nodeTimeout)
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
