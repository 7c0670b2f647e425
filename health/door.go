package health

import (
	"context"
	"net"
	"net/http"
	"net/netip"
	"sync"
	"time"

	"holdfast/proxy"
)

// How many connections there may be. Clients of Redis need the file descriptors first, and a
// probe must always get through.
const (
	maxConns           = 256
	reservedLocalConns = 16 // of these, reserved for this machine
	maxConnsPerPeer    = 16
)

// connLimiter keeps track of the connections. If there are too many, it closes the one that has been
// idle, or has been sending its request, for longest. If all are waiting for an answer, it
// closes the one that has waited longest: answers take a moment, unless a client stays on
// purpose or does not read.
type connLimiter struct {
	mu    sync.Mutex
	conns map[net.Conn]*trackedConn
}

type trackedConn struct {
	peerIP       netip.Addr
	lastActiveAt time.Time // when it connected, sent a request, or got its last answer
	inFlight     bool      // it has sent a request that is not answered
	served       bool      // it has had an answer
	mutating     bool      // its request changes something, and would be aborted
}

// evictsBefore reports whether g is closed sooner than o.
func (tc *trackedConn) evictsBefore(other *trackedConn) bool {
	if tc.inFlight != other.inFlight {
		return other.inFlight
	}
	return tc.lastActiveAt.Before(other.lastActiveAt)
}

// connKey is the key of the connection in a request's context.
type connKey struct{}

func withConn(ctx context.Context, c net.Conn) context.Context {
	return context.WithValue(ctx, connKey{}, c)
}

// onConnState is the server's ConnState.
func (l *connLimiter) onConnState(c net.Conn, state http.ConnState) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch state {
	case http.StateNew:
		peerAddr, _ := netip.ParseAddrPort(c.RemoteAddr().String())
		tc := &trackedConn{peerIP: peerAddr.Addr().Unmap(), lastActiveAt: time.Now()}
		l.conns[c] = tc
		l.evictIfOver(c, maxConnsPerPeer, func(other *trackedConn) bool { return other.peerIP == tc.peerIP })
		limit := min(maxConns, proxy.HTTPFiles())
		if !tc.peerIP.IsLoopback() {
			l.evictIfOver(c, limit-min(reservedLocalConns, limit/4), func(other *trackedConn) bool { return !other.peerIP.IsLoopback() })
		}
		l.evictIfOver(c, limit, func(*trackedConn) bool { return true })
	case http.StateIdle:
		if tc := l.conns[c]; tc != nil {
			tc.inFlight, tc.served, tc.lastActiveAt = false, true, time.Now()
		}
	case http.StateClosed, http.StateHijacked:
		delete(l.conns, c)
	}
}

// hasUnservedConn reports whether a connection has had no answer yet.
func (l *connLimiter) hasUnservedConn() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, tc := range l.conns {
		if !tc.served {
			return true
		}
	}
	return false
}

// evictIfOver closes one of the connections selected by of if there are more than most. The newest
// is closed only if no other can be.
func (l *connLimiter) evictIfOver(newest net.Conn, limit int, match func(*trackedConn) bool) {
	n, victim := 0, newest
	for c, tc := range l.conns {
		if !match(tc) {
			continue
		}
		n++
		if c != newest && !tc.mutating && (victim == newest || tc.evictsBefore(l.conns[victim])) {
			victim = c
		}
	}
	if n > limit {
		delete(l.conns, victim)
		_ = victim.Close()
	}
}

// markMutating marks a request as one that changes something, until the returned function is called.
func (l *connLimiter) markMutating(r *http.Request) (done func()) {
	l.update(r, func(tc *trackedConn) { tc.mutating = true })
	return func() { l.update(r, func(tc *trackedConn) { tc.mutating = false }) }
}

// update updates the entry of a request's connection.
func (l *connLimiter) update(r *http.Request, change func(*trackedConn)) {
	c, _ := r.Context().Value(connKey{}).(net.Conn)
	l.mu.Lock()
	defer l.mu.Unlock()
	if tc := l.conns[c]; tc != nil {
		change(tc)
	}
}

// wrap passes complete requests to handler, without their bodies, because a library would store
// what any client sends. Only the form of a switchover is read.
func (l *connLimiter) wrap(handler http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		l.update(r, func(tc *trackedConn) { tc.inFlight, tc.lastActiveAt = true, time.Now() })
		if r.ContentLength != 0 {
			w.Header().Set("Connection", "close") // otherwise the server would read the body to find the next request
			moveFormToQuery(w, r)
			r.Body = http.NoBody
		}
		handler.ServeHTTP(w, r)
	})
}
