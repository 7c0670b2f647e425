package proxy

import (
	"context"
	"errors"
	"os"
	"slices"
	"strings"
	"time"

	"holdfast/config"
	"holdfast/handover"
)

var (
	errShuttingDown = errors.New("the process ends")
	// errNoListener is returned for a client whose listener no longer exists or has another
	// master.
	errNoListener            = errors.New("the listener no longer exists, or has another master")
	errUnauthenticatedClient = errors.New("the client has given no password, and would get holdfast's login")
)

const (
	// handoverBatchSize is how many clients of a loop are called at a time. They wait while they move; the
	// others do not.
	handoverBatchSize = 64
	// quiesceTimeout is how long a called client is not read. If it is still busy after
	// that, it continues and is called again later.
	quiesceTimeout       = 200 * time.Millisecond
	quiesceRetryInterval = 5 * quiesceTimeout
)

// isQuiescing reports whether the client is to move to a successor as soon as nothing of it is in
// flight. Until then it is not read: what it sends is for the successor.
func (s *session) isQuiescing(now time.Time) bool {
	return !s.closure.quiesceStartedAt.IsZero() && s.in.partial != partialStreamed && s.in.partial != partialDiscarded && now.Sub(s.closure.quiesceStartedAt) < quiesceTimeout
}

// ListenerFiles returns a copy of each listening socket, by its configured address. The caller must
// close them.
func (p *Proxy) ListenerFiles() map[string]*os.File {
	all := map[string]*os.File{}
	for _, lis := range p.listeners {
		if f := handover.Copy(lis.socket.Load()); f != nil {
			all[lis.cfg.Address] = f
		}
	}
	return all
}

// Inherit makes listeners use these sockets instead of binding their addresses. It removes the
// sockets that it takes from the map. It must be called before Run.
func (p *Proxy) Inherit(sockets map[string]*os.File) {
	for _, lis := range p.listeners {
		if lis.inherited = sockets[lis.cfg.Address]; lis.inherited != nil {
			lis.registerAddress(lis.cfg.Address)
		}
		delete(sockets, lis.cfg.Address)
	}
}

// Bind binds the addresses for which Inherit had no socket, so that a conflict shows before
// Run. A port that a predecessor is about to release is left to Run.
func (p *Proxy) Bind(ctx context.Context, releasedAddrs []string) error {
	for _, lis := range p.listeners {
		if lis.inherited != nil || slices.ContainsFunc(releasedAddrs, func(a string) bool { return portOf(a) == portOf(lis.cfg.Address) }) {
			continue
		}
		ln, err := lis.listen(ctx)
		if err != nil {
			return err
		}
		lis.inherited, err = ln.File()
		ln.Close()
		if err != nil {
			return err
		}
	}
	return nil
}

func portOf(address string) string { return address[strings.LastIndexByte(address, ':')+1:] }

// Ready waits until each loop knows the current View, or ctx ends. A client that is adopted
// earlier would be treated as in a failover.
func (p *Proxy) Ready(ctx context.Context) {
	for _, l := range p.loops {
		for current := false; !current && ctx.Err() == nil; {
			current = true
			l.runSync(func(l *loop) {
				for _, backend := range l.backends {
					current = current && backend.view == backend.master.tracker.View()
				}
			})
			if !current {
				time.Sleep(time.Millisecond)
			}
		}
	}
}

// StopAccepting stops accepting clients and closes none.
func (p *Proxy) StopAccepting() { p.cancelAccept() }

// HandOver gives clients to a successor, each as soon as nothing of it is in flight, until none
// is left that can move or ctx ends. take reports for each client whether the successor has it; if
// not, the client continues here, as do clients that can never move. It returns nil if the
// successor takes none any more. The TLS connection of a client stays here, and its content is
// relayed.
func (p *Proxy) HandOver(ctx context.Context, send func([]Client) []bool) (result HandoverResult) {
	if p.acceptCtx.Err() != nil {
		p.acceptors.Wait() // so that clients accepted at the last moment are counted
	}
	defer p.runOnAllLoops(func(l *loop) { l.cancelQuiescing() })
	for ctx.Err() == nil {
		remaining := 0
		for _, l := range p.loops {
			var detached []Client
			l.runSync(func(l *loop) { detached, remaining = l.detachForHandover(remaining) })
			if len(detached) == 0 {
				continue
			}
			accepted := send(detached)
			for i, c := range detached {
				if (accepted == nil || !accepted[i]) && p.readopt(c, accepted != nil) == nil {
					continue
				}
				result.Add(HandoverResult{1, time.Since(c.lastServedAt)})
				for _, fd := range c.Files {
					closeFD(fd)
				}
			}
			if accepted == nil {
				return result
			}
		}
		if remaining == 0 {
			return result
		}
		select {
		case <-ctx.Done():
		case <-time.After(time.Millisecond):
		}
	}
	return result
}

// HandoverResult is what a handover meant to the clients that moved.
type HandoverResult struct {
	Clients int
	Longest time.Duration // the longest time that one of them was not served
}

// Add counts more clients.
func (p *HandoverResult) Add(other HandoverResult) {
	p.Clients += other.Clients
	p.Longest = max(p.Longest, other.Longest)
}

// readopt continues a client that the successor did not take, or even refused (unwanted).
func (p *Proxy) readopt(c Client, handoverRefused bool) error {
	resume, err := p.acceptSnapshot(c, handoverRefused)
	if err != nil {
		return err
	}
	return resume()
}

// Scripts returns the scripts that each master's clients have used, so that a successor can
// load them into the next master.
func (p *Proxy) Scripts() map[string][]string {
	all := map[string][]string{}
	for _, m := range p.masters {
		m.scripts.mu.Lock()
		all[m.name] = slices.Clone(m.scripts.order)
		m.scripts.mu.Unlock()
	}
	return all
}

// InheritScripts adds a predecessor's scripts.
func (p *Proxy) InheritScripts(scripts map[string][]string) {
	for _, m := range p.masters {
		for _, body := range scripts[m.name] {
			m.scripts.add([]byte(body))
		}
	}
}

// detachForHandover packs the sessions that can move, and calls others so that they become movable. It adds
// to waiting the number of sessions that can move at all.
func (l *loop) detachForHandover(movable int) (detached []Client, _ int) {
	quiescing, budget := 0, l.proxy.fds.budget()
	for s := range l.allSessions() {
		if s.cannotHandOver() || s.tls != nil && !l.proxy.fds.canRelay(budget, len(detached)) {
			continue
		}
		if movable++; len(detached) == handoverBatchSize {
			break
		}
		if s.isQuiescent() {
			if c, err := l.detachSession(s); err == nil {
				detached = append(detached, c)
				continue
			}
		}
		switch elapsed := l.now.Sub(s.closure.quiesceStartedAt); {
		case elapsed <= quiesceTimeout:
			quiescing++
		case elapsed <= quiesceRetryInterval:
			l.scheduleRead(s) // it was not read for a while
		case quiescing < handoverBatchSize:
			s.closure.quiesceStartedAt = l.now
			quiescing++
		}
	}
	return detached, movable
}

func (p *Proxy) findListener(address, master string) *listener {
	for _, lis := range p.listeners {
		if lis.cfg.Address == address && lis.master.name == master && lis.cfg.Mode != config.Tunnel {
			return lis
		}
	}
	return nil
}
