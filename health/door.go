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
	mostConns  = 256
	ownConns   = 16 // of these, reserved for this machine
	mostOfPeer = 16
)

// door keeps track of the connections. If there are too many, it closes the one that has been
// idle, or has been sending its request, for longest. If all are waiting for an answer, it
// closes the one that has waited longest: answers take a moment, unless a client stays on
// purpose or does not read.
type door struct {
	mu     sync.Mutex
	guests map[net.Conn]*guest
}

type guest struct {
	from   netip.Addr
	since  time.Time // when it connected, sent a request, or got its last answer
	asked  bool      // it has sent a request that is not answered
	served bool      // it has had an answer
	acting bool      // its request changes something, and would be aborted
}

// before reports whether g is closed sooner than o.
func (g *guest) before(o *guest) bool {
	if g.asked != o.asked {
		return o.asked
	}
	return g.since.Before(o.since)
}

// connKey is the key of the connection in a request's context.
type connKey struct{}

func withConn(ctx context.Context, c net.Conn) context.Context {
	return context.WithValue(ctx, connKey{}, c)
}

// watch is the server's ConnState.
func (d *door) watch(c net.Conn, state http.ConnState) {
	d.mu.Lock()
	defer d.mu.Unlock()
	switch state {
	case http.StateNew:
		from, _ := netip.ParseAddrPort(c.RemoteAddr().String())
		g := &guest{from: from.Addr().Unmap(), since: time.Now()}
		d.guests[c] = g
		d.makeRoom(c, mostOfPeer, func(other *guest) bool { return other.from == g.from })
		most := min(mostConns, proxy.HTTPFiles())
		if !g.from.IsLoopback() {
			d.makeRoom(c, most-min(ownConns, most/4), func(other *guest) bool { return !other.from.IsLoopback() })
		}
		d.makeRoom(c, most, func(*guest) bool { return true })
	case http.StateIdle:
		if g := d.guests[c]; g != nil {
			g.asked, g.served, g.since = false, true, time.Now()
		}
	case http.StateClosed, http.StateHijacked:
		delete(d.guests, c)
	}
}

// owes reports whether a connection has had no answer yet.
func (d *door) owes() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, g := range d.guests {
		if !g.served {
			return true
		}
	}
	return false
}

// makeRoom closes one of the connections selected by of if there are more than most. The newest
// is closed only if no other can be.
func (d *door) makeRoom(newest net.Conn, most int, of func(*guest) bool) {
	n, next := 0, newest
	for c, g := range d.guests {
		if !of(g) {
			continue
		}
		n++
		if c != newest && !g.acting && (next == newest || g.before(d.guests[next])) {
			next = c
		}
	}
	if n > most {
		delete(d.guests, next)
		_ = next.Close()
	}
}

// act marks a request as one that changes something, until the returned function is called.
func (d *door) act(r *http.Request) (over func()) {
	d.note(r, func(g *guest) { g.acting = true })
	return func() { d.note(r, func(g *guest) { g.acting = false }) }
}

// note updates the entry of a request's connection.
func (d *door) note(r *http.Request, change func(*guest)) {
	c, _ := r.Context().Value(connKey{}).(net.Conn)
	d.mu.Lock()
	defer d.mu.Unlock()
	if g := d.guests[c]; g != nil {
		change(g)
	}
}

// enter passes complete requests to handler, without their bodies, because a library would store
// what any client sends. Only the form of a switchover is read.
func (d *door) enter(handler http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		d.note(r, func(g *guest) { g.asked, g.since = true, time.Now() })
		if r.ContentLength != 0 {
			w.Header().Set("Connection", "close") // otherwise the server would read the body to find the next request
			moveFormToQuery(w, r)
			r.Body = http.NoBody
		}
		handler.ServeHTTP(w, r)
	})
}
