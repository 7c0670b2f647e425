package proxy

import (
	"container/list"
	"context"
	"errors"
	"net"
	"os"
	"slices"
	"sync"
	"time"

	"holdfast/proxy/internal/snapshot"
	"holdfast/proxy/internal/sys"
)

// Some load balancers send the PROXY header only with the client's first bytes, so a connection may
// stay silent for as long as any idle client. It counts towards limits.max_clients. Its client may be
// outside the listener's networks, so at that limit it makes room for a new connection.

// silentConns are a listener's connections from load balancers that have sent nothing yet.
type silentConns struct {
	ctx    context.Context // of those that were handed over to this process
	cancel context.CancelFunc

	mu      sync.Mutex
	waiting list.List // of *silentConn, oldest first
}

type silentConn struct {
	net.Conn
	handoverRefused bool
	taken           chan bool // set by take; receives whether the connection was still silent
	released        chan struct{}
}

func newSilentConns() *silentConns {
	ctx, cancel := context.WithCancel(context.Background())
	return &silentConns{ctx: ctx, cancel: cancel}
}

// close ends the setup of adopted connections, and refuses further ones.
func (all *silentConns) close() {
	all.mu.Lock()
	defer all.mu.Unlock()
	all.cancel()
}

// awaitInput returns the first byte of nc, or nil if the caller must close nc.
func (all *silentConns) awaitInput(nc net.Conn, handoverRefused bool) []byte {
	c := &silentConn{Conn: nc, handoverRefused: handoverRefused}
	all.mu.Lock()
	element := all.waiting.PushBack(c)
	all.mu.Unlock()
	first := make([]byte, 1)
	n, err := nc.Read(first)
	all.mu.Lock()
	all.waiting.Remove(element)
	all.mu.Unlock()
	if c.taken != nil {
		c.taken <- errors.Is(err, os.ErrDeadlineExceeded)
		<-c.released
	}
	if n == 0 {
		return nil
	}
	return first
}

// take ends the wait of the oldest connection that matches, and reports whether there was one. It
// calls use before that connection is closed.
func (all *silentConns) take(match func(*silentConn) bool, use func(net.Conn)) bool {
	for c := all.interrupt(match); c != nil; c = all.interrupt(match) {
		silent := <-c.taken
		if silent {
			use(c.Conn)
		}
		if close(c.released); silent {
			return true
		}
	}
	return false
}

func (all *silentConns) interrupt(match func(*silentConn) bool) *silentConn {
	all.mu.Lock()
	defer all.mu.Unlock()
	for e := all.waiting.Front(); e != nil; e = e.Next() {
		if c := e.Value.(*silentConn); match(c) {
			all.waiting.Remove(e)
			c.taken, c.released = make(chan bool), make(chan struct{})
			_ = c.SetReadDeadline(time.Now()) // fails only if the read has ended anyway
			return c
		}
	}
	return nil
}

// evictSilent closes a silent connection, and reports whether there was one.
func (p *Proxy) evictSilent() bool {
	return slices.ContainsFunc(p.listeners, func(lis *listener) bool {
		return lis.silent.take(func(*silentConn) bool { return true }, func(net.Conn) { p.rejectedClients.Add(1) })
	})
}

// detachSilent detaches one batch of silent connections for a handover.
func (p *Proxy) detachSilent() (detached []Client) {
	for _, lis := range p.listeners {
		detach := func(nc net.Conn) {
			fd, err := sys.DupConn(nc)
			if err != nil {
				lis.logSetupError(nc.RemoteAddr().(*net.TCPAddr).AddrPort(), err)
				return
			}
			form, _ := snapshot.Session{SilentOn: lis.cfg.Address, Master: lis.master.name}.Encode() // strings cannot fail
			detached = append(detached, Client{Files: []int{fd}, Form: form, lastServedAt: readClock()})
		}
		for more := true; more && len(detached) < handoverBatchSize; {
			more = lis.silent.take(func(c *silentConn) bool { return !c.handoverRefused }, detach)
		}
	}
	return detached
}

// acceptSilent is acceptSnapshot for a silent connection.
func (p *Proxy) acceptSilent(fd int, snap *snapshot.Session, handoverRefused bool) (resume func() error, err error) {
	i := slices.IndexFunc(p.listeners, func(lis *listener) bool { return lis.cfg.Address == snap.SilentOn && lis.master.name == snap.Master })
	if i < 0 {
		return nil, errNoListener
	}
	lis := p.listeners[i]
	return func() error {
		lis.silent.mu.Lock()
		defer lis.silent.mu.Unlock()
		if lis.silent.ctx.Err() != nil {
			return errShuttingDown
		}
		expectHeader, ok := lis.checkPeer(fd) // proxy_protocol may have changed
		if !ok {
			sys.Close(fd)
			return nil
		}
		lis.unassigned.Add(1)
		p.clients.Add(1)
		lis.setups.Go(func() { lis.setUp(lis.silent.ctx, fd, expectHeader, handoverRefused) })
		return nil
	}, nil
}
