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

// Limits on HTTP connections. Redis clients have priority for file descriptors, but a health probe
// must always get through.
const (
	maxConns           = 256
	reservedLocalConns = 16 // part of maxConns that is reserved for loopback peers
	maxConnsPerPeer    = 16
)

// connLimiter tracks HTTP connections and enforces their limits. Over a limit, it closes the
// connection that has spent longest idle or sending its request. If all have a request in flight,
// it closes the one with the oldest request: responses are fast unless a client deliberately stays
// connected or does not read.
type connLimiter struct {
	mu    sync.Mutex
	conns map[net.Conn]*trackedConn
}

type trackedConn struct {
	peerIP       netip.Addr
	lastActiveAt time.Time // time of the last connect, request or response
	inFlight     bool      // a request is awaiting its response
	served       bool      // at least one response has been sent
	mutating     bool      // the request changes state, and closing would abort it
}

// evictsBefore reports whether tc should be closed before other.
func (tc *trackedConn) evictsBefore(other *trackedConn) bool {
	if tc.inFlight != other.inFlight {
		return other.inFlight
	}
	return tc.lastActiveAt.Before(other.lastActiveAt)
}

// connKey is the context key for a request's connection.
type connKey struct{}

func withConn(ctx context.Context, c net.Conn) context.Context {
	return context.WithValue(ctx, connKey{}, c)
}

// onConnState is the http.Server.ConnState hook.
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

// hasUnservedConn reports whether any connection has not received a response yet.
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

// evictIfOver closes one matching connection if more than limit match. It closes the newest only if
// there is no other candidate.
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

// markMutating protects a state-changing request from eviction until done is called.
func (l *connLimiter) markMutating(r *http.Request) (done func()) {
	l.update(r, func(tc *trackedConn) { tc.mutating = true })
	return func() { l.update(r, func(tc *trackedConn) { tc.mutating = false }) }
}

// update applies change to the entry for the request's connection.
func (l *connLimiter) update(r *http.Request, change func(*trackedConn)) {
	c, _ := r.Context().Value(connKey{}).(net.Conn)
	l.mu.Lock()
	defer l.mu.Unlock()
	if tc := l.conns[c]; tc != nil {
		change(tc)
	}
}

// wrap marks each request as in flight and passes it to handler. Only controlHandler reads a body,
// and limits its size.
func (l *connLimiter) wrap(handler http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		l.update(r, func(tc *trackedConn) { tc.inFlight, tc.lastActiveAt = true, time.Now() })
		if r.ContentLength != 0 {
			w.Header().Set("Connection", "close") // otherwise the server would read the body to find the next request
		}
		handler.ServeHTTP(w, r)
	})
}
