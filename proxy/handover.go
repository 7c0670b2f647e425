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
	errEnding = errors.New("the process ends")
	// errNoListener is returned for a client whose listener no longer exists or has another
	// master.
	errNoListener = errors.New("the listener no longer exists, or has another master")
	errUnchecked  = errors.New("the client has given no password, and would get holdfast's login")
)

const (
	// atOnce is how many clients of a loop are called at a time. They wait while they move; the
	// others do not.
	atOnce = 64
	// patienceWithCalled is how long a called client is not read. If it is still busy after
	// that, it continues and is called again later.
	patienceWithCalled = 200 * time.Millisecond
	nextCall           = 5 * patienceWithCalled
)

// summoned reports whether the client is to move to a successor as soon as nothing of it is in
// flight. Until then it is not read: what it sends is for the successor.
func (s *session) summoned(now time.Time) bool {
	return !s.end.called.IsZero() && s.in.part != partPassed && s.in.part != partDropped && now.Sub(s.end.called) < patienceWithCalled
}

// Listening returns a copy of each listening socket, by its configured address. The caller must
// close them.
func (p *Proxy) Listening() map[string]*os.File {
	all := map[string]*os.File{}
	for _, on := range p.listeners {
		if f := handover.Copy(on.open.Load()); f != nil {
			all[on.cfg.Address] = f
		}
	}
	return all
}

// Inherit makes listeners use these sockets instead of binding their addresses. It removes the
// sockets that it takes from the map. It must be called before Run.
func (p *Proxy) Inherit(sockets map[string]*os.File) {
	for _, on := range p.listeners {
		if on.inherited = sockets[on.cfg.Address]; on.inherited != nil {
			on.occupy(on.cfg.Address)
		}
		delete(sockets, on.cfg.Address)
	}
}

// Bind binds the addresses for which Inherit had no socket, so that a conflict shows before
// Run. A port that a predecessor is about to release is left to Run.
func (p *Proxy) Bind(ctx context.Context, leaving []string) error {
	for _, on := range p.listeners {
		if on.inherited != nil || slices.ContainsFunc(leaving, func(a string) bool { return portOf(a) == portOf(on.cfg.Address) }) {
			continue
		}
		ln, err := on.listen(ctx)
		if err != nil {
			return err
		}
		on.inherited, err = ln.File()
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
		for known := false; !known && ctx.Err() == nil; {
			known = true
			l.ask(func(l *loop) {
				for _, site := range l.sites {
					known = known && site.view == site.m.tracker.View()
				}
			})
			if !known {
				time.Sleep(time.Millisecond)
			}
		}
	}
}

// Shut stops accepting clients and closes none.
func (p *Proxy) Shut() { p.shut() }

// HandOver gives clients to a successor, each as soon as nothing of it is in flight, until none
// is left that can move or ctx ends. take reports for each client whether the successor has it; if
// not, the client continues here, as do clients that can never move. It returns nil if the
// successor takes none any more. The TLS connection of a client stays here, and its content is
// relayed.
func (p *Proxy) HandOver(ctx context.Context, take func([]Client) []bool) (gone Passage) {
	if p.doors.Err() != nil {
		p.entrances.Wait() // so that clients accepted at the last moment are counted
	}
	defer p.everyLoop(func(l *loop) { l.dismissCalled() })
	for ctx.Err() == nil {
		left := 0
		for _, l := range p.loops {
			var going []Client
			l.ask(func(l *loop) { going, left = l.call(left) })
			if len(going) == 0 {
				continue
			}
			taken := take(going)
			for i, c := range going {
				if (taken == nil || !taken[i]) && p.keep(c, taken != nil) == nil {
					continue
				}
				gone.Add(Passage{1, time.Since(c.since)})
				for _, fd := range c.Files {
					closeFD(fd)
				}
			}
			if taken == nil {
				return gone
			}
		}
		if left == 0 {
			return gone
		}
		select {
		case <-ctx.Done():
		case <-time.After(time.Millisecond):
		}
	}
	return gone
}

// Passage is what a handover meant to the clients that moved.
type Passage struct {
	Clients int
	Longest time.Duration // the longest time that one of them was not served
}

// Add counts more clients.
func (p *Passage) Add(more Passage) {
	p.Clients += more.Clients
	p.Longest = max(p.Longest, more.Longest)
}

// keep continues a client that the successor did not take, or even refused (unwanted).
func (p *Proxy) keep(c Client, unwanted bool) error {
	goOn, err := p.accept(c, unwanted)
	if err != nil {
		return err
	}
	return goOn()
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

// Learn adds a predecessor's scripts.
func (p *Proxy) Learn(scripts map[string][]string) {
	for _, m := range p.masters {
		for _, body := range scripts[m.name] {
			m.scripts.keep([]byte(body))
		}
	}
}

// call packs the sessions that can move, and calls others so that they become movable. It adds
// to waiting the number of sessions that can move at all.
func (l *loop) call(waiting int) (going []Client, _ int) {
	called, files := 0, l.p.files.budget()
	for s := range l.clients() {
		if s.remains() || s.tls != nil && !l.p.files.canRelay(files, len(going)) {
			continue
		}
		if waiting++; len(going) == atOnce {
			break
		}
		if s.whole() {
			if c, err := l.pack(s); err == nil {
				going = append(going, c)
				continue
			}
		}
		switch since := l.now.Sub(s.end.called); {
		case since <= patienceWithCalled:
			called++
		case since <= nextCall:
			l.again(s) // it was not read for a while
		case called < atOnce:
			s.end.called = l.now
			called++
		}
	}
	return going, waiting
}

func (p *Proxy) listenerOf(address, master string) *listener {
	for _, on := range p.listeners {
		if on.cfg.Address == address && on.master.name == master && on.cfg.Mode != config.Tunnel {
			return on
		}
	}
	return nil
}
