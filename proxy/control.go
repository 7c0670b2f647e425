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

// everyLoop runs do in each loop, after everything that was posted before, and returns when all
// have run. It skips loops that have ended, which have no clients. A loop must not call it.
func (p *Proxy) everyLoop(do func(*loop)) {
	for _, l := range p.loops {
		l.ask(do)
	}
}

// ask runs do in the loop and returns when it has run. It returns false, without running do, if
// the loop has ended: in a drain, each loop ends with its last client.
func (l *loop) ask(do func(*loop)) (ran bool) {
	done := make(chan struct{})
	if !l.post(func(l *loop) { do(l); close(done) }) {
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
		read := make(chan struct{})
		if !l.post(func(*loop) { close(read) }) {
			continue
		}
		select {
		case <-read:
		case <-ctx.Done():
			return fmt.Errorf("loop %d of %d does not answer", i+1, len(p.loops))
		}
	}
	return nil
}

// blockedAfter is how long a blocking command must have been in flight to count as waiting. If
// it finds data, it is answered at once.
const blockedAfter = 10 * time.Millisecond

// Rest waits, under a View that does not serve, until every command sent to this master is
// answered. Blocking commands that wait with nothing behind them do not count. If ctx ends
// first, the error says how many clients still have answers due. Rest is safe for concurrent
// use.
func (p *Proxy) Rest(ctx context.Context, name string) error {
	tick := time.NewTicker(time.Millisecond)
	defer tick.Stop()
	for last := 0; ; {
		busy, err := p.busy(ctx, name)
		switch {
		case err != nil && last > 0: // ctx ended during another count
			busy = last
		case err != nil || busy == 0:
			return err
		}
		last = busy
		select {
		case <-tick.C:
		case <-ctx.Done():
			return fmt.Errorf("%d clients still wait for answers", busy)
		}
	}
}

// busy counts the sessions of this master that have something in flight.
func (p *Proxy) busy(ctx context.Context, name string) (busy int, err error) {
	for i, l := range p.loops {
		counted := make(chan int, 1)
		if !l.post(func(l *loop) { counted <- l.busy(name) }) {
			continue // the loop has ended, and its sessions with it
		}
		select {
		case n := <-counted:
			busy += n
		case <-ctx.Done():
			return busy, fmt.Errorf("loop %d of %d does not answer", i+1, len(p.loops))
		}
	}
	return busy, nil
}

func (l *loop) busy(name string) (n int) {
	for s := range l.clients() {
		if s.site.m.name == name && s.underWay(l.now) {
			n++
		}
	}
	return n
}

// underWay reports whether the node may still execute something for a client. Of a tunnel this
// is unknown.
func (s *session) underWay(now time.Time) bool {
	p := s.pend
	if s.up == nil || p == nil || !p.sentWhole() {
		return false
	}
	waits := p.len() == 1 && now.Sub(s.sent.at) > blockedAfter && s.site.m.route(p.command()).Blocks
	return !waits
}

// Leave closes the clients that are connected to one of these local addresses, because the
// addresses are about to be removed: a client that only listens would never notice. It returns
// how many, after a round of every loop. Leave is safe for concurrent use.
func (p *Proxy) Leave(addrs []netip.Addr) (ended int) {
	p.everyLoop(func(l *loop) { ended += l.leaveAddresses(addrs) })
	return ended
}

// leaveAddresses is Leave for one loop. It also gives up connections on which writes are stuck.
func (l *loop) leaveAddresses(addrs []netip.Addr) (ended int) {
	for s := range l.clients() {
		if slices.Contains(addrs, s.ends().Local.Addr()) {
			l.close(s, cutAddress)
			ended++
		}
	}
	for fd := range l.slots {
		if u := l.slots[fd].u; u != nil && u.stuck(l.now) {
			l.answers.lost(u, "the node accepts no data, and the clients whose writes wait there continue on another node")
		}
	}
	return ended
}

// When the process stops, or clients move to another node, those that wait in a blocking command
// (such as BLPOP) must be let go. If holdfast just closed their connections, an element that Redis
// gives away at that moment would be lost. So the master is asked to unblock them: then either an
// element arrives, or none was taken.

// unblocked is the reply to a command that was unblocked without a result (unblockClientOnError
// in blocked.c).
const unblocked = "-UNBLOCKED client unblocked via CLIENT UNBLOCK\r\n"

// letGo is what is known of a request to let go of a client that is to move. While it is
// letGoAsked, an answer that says so is not for the client.
type letGo uint8

// The numbers are part of the handover format.
const (
	letGoUnasked letGo = 0
	letGoAsked   letGo = 1
	letGoRefused letGo = 2
)

// asker is the login with which a master is asked to unblock clients: holdfast's own, if it has
// one, else the client's.
type asker struct {
	view  *sentinel.View
	login config.Login
}

// letting is what one asker asks for.
type letting struct {
	ups      []*upstream
	commands [][]string
}

// unblockIdlers asks masters to unblock the clients that the last beat has found. A command that was
// just being sent is found by the next beat.
func (l *loop) unblockIdlers() {
	idlers := slices.DeleteFunc(l.idlers, func(s *session) bool { return s.up == nil }) // the same beat may have closed or detached them
	if l.idlers = nil; l.releasing || len(idlers) == 0 {
		return
	}
	all := map[asker]*letting{}
	for _, s := range idlers {
		who := asker{s.up.view, config.Renewed(s.on.redis)}
		if who.login.Password == "" {
			who.login = s.on.way(s.state.Who(), nil).login
		}
		if all[who] == nil {
			all[who] = &letting{}
		}
		all[who].ups = append(all[who].ups, s.up)
		all[who].commands = append(all[who].commands, []string{"CLIENT", "UNBLOCK", strconv.FormatUint(s.up.id, 10), "ERROR"})
	}
	l.releasing = true
	l.p.running.Go(func() {
		var refused, answered []*upstream
		for who, let := range all {
			replies, err := l.p.unblock(who, let.commands)
			if err != nil {
				refused = append(refused, let.ups...)
			}
			for i, reply := range replies {
				if string(reply) == ":0\r\n" {
					answered = append(answered, let.ups[i])
				}
			}
		}
		l.post(func(l *loop) {
			l.releasing = false
			for _, u := range answered {
				u.letGo = letGoUnasked
			}
			for _, u := range refused {
				u.letGo = letGoRefused
				if l.slots[u.fd].u == u && u.s != nil && l.dismisses(u.s) && !u.ended {
					u.endWrites()
				}
			}
		})
	})
}

// unblock sends these commands to a master and returns the replies, with an error if the first one
// was refused.
func (p *Proxy) unblock(who asker, commands [][]string) ([]node.Reply, error) {
	conn, err := p.nodes.Connect(context.Background(), who.view.Master, who.login, p.timeout)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	replies, err := conn.AskAll(commands...)
	if err != nil {
		return nil, err
	}
	return replies, replies[0].Err()
}
