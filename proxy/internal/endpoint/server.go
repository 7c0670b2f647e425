// Package endpoint serves the Sentinel protocol for listeners with role: sentinel. It names
// holdfast's own listeners as master and replicas.
//
// Replies depend only on the configuration. The package has no access to real nodes or Sentinels,
// because clients would remember their addresses and bypass holdfast.
//
// Commands are served with redcon, whose parser has no size limits and panics or spins on some
// lengths. It therefore reads only from a checkedConn, and never sees a client's own bytes.
package endpoint

import (
	"context"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tidwall/redcon"
)

// Config is the source of a Server's replies. Its functions must be safe for concurrent use.
type Config struct {
	Master string // the master's name
	// Topology returns the addresses to give to a client that is connected to the local address.
	Topology func(local netip.Addr) (Topology, error)
	// CheckPassword is nil if clients need no password.
	CheckPassword func(user, pass []byte) bool
	// OnProxyHeader reports a client that is closed because its input begins with a PROXY header.
	OnProxyHeader func(peer netip.AddrPort)
}

// Server is the Sentinel endpoint of one listener. The caller accepts connections, does any TLS
// handshake, and passes them to Add.
type Server struct {
	cfg      Config
	listener *checkedListener
	shared   sharedState

	mu    sync.Mutex // guards conns
	conns map[*checkedConn]struct{}
	open  sync.WaitGroup // counts conns
}

// sharedState is the part of a Server that its connections use.
type sharedState struct {
	onProxyHeader func(peer netip.AddrPort)

	connections, commands, bytesIn, bytesOut atomic.Uint64

	largeBytes atomic.Int64              // see checkedConn.reserve
	drainStart atomic.Pointer[time.Time] // nil until Drain
	stopping   atomic.Bool               // the drain waits for no further command
}

// New returns a Server. It serves no client until Run is called.
func New(cfg Config) *Server {
	return &Server{cfg: cfg, listener: newCheckedListener(), shared: sharedState{onProxyHeader: cfg.OnProxyHeader}, conns: map[*checkedConn]struct{}{}}
}

// Run serves clients until ctx is done. It then closes each after its current command, and
// returns. Add must not be called after ctx is done.
func (s *Server) Run(ctx context.Context) {
	context.AfterFunc(ctx, func() {
		s.shared.stopping.Store(true)
		s.Drain()
		s.open.Wait()
		s.listener.Close()
	})
	_ = redcon.Serve(s.listener, s.handle, nil, s.onClosed) // the listener only fails by being closed
}

// Add serves a client. peer is its real address, and release is called once it is closed.
func (s *Server) Add(nc net.Conn, id uint64, peer netip.AddrPort, release func()) {
	c := newCheckedConn(nc, &s.shared)
	c.client = &client{id: id, peer: peer, since: time.Now(), authenticated: s.cfg.CheckPassword == nil}
	c.release = release
	s.shared.connections.Add(1)
	s.open.Add(1)
	s.mu.Lock()
	s.conns[c] = struct{}{}
	s.mu.Unlock()
	s.listener.conns <- c
}

func (s *Server) onClosed(rc redcon.Conn, _ error) {
	c := rc.NetConn().(*checkedConn)
	s.mu.Lock()
	delete(s.conns, c)
	s.mu.Unlock()
	s.shared.largeBytes.Add(-c.largeBytes)
	c.release()
	s.open.Done()
}

// A draining server closes a client once it has been silent for quietPeriod between two commands,
// and at the latest after drainTimeout. A new client gets setupTime regardless: libraries send
// several commands on a new connection, pause between them under load, and may fail if it is closed
// there.
const (
	quietPeriod  = 250 * time.Millisecond
	drainTimeout = time.Second
	setupTime    = 3 * time.Second
)

// Drain starts closing current and future clients, each between two commands. It does not wait.
func (s *Server) Drain() {
	s.shared.drainStart.CompareAndSwap(nil, new(time.Now()))
	for _, c := range s.snapshot() {
		c.applyDrainDeadlines()
	}
}

// CloseIf immediately closes the clients for which match is true, and returns their number.
func (s *Server) CloseIf(match func(Client) bool) (closed int) {
	for _, c := range s.snapshot() {
		if match(c.describe()) {
			c.abort()
			closed++
		}
	}
	return closed
}

func (s *Server) snapshot() []*checkedConn {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Collect(maps.Keys(s.conns))
}

// Stats are the counters of a Server.
type Stats struct {
	Clients                                  int
	Connections, Commands, BytesIn, BytesOut uint64
}

// Stats returns the current counters.
func (s *Server) Stats() Stats {
	s.mu.Lock()
	defer s.mu.Unlock()
	return Stats{len(s.conns), s.shared.connections.Load(), s.shared.commands.Load(), s.shared.bytesIn.Load(), s.shared.bytesOut.Load()}
}

// Client describes a connected client.
type Client struct {
	ID                          uint64
	Peer                        netip.AddrPort
	Local                       netip.Addr
	Name, Library               string
	Subscribed                  bool
	Since, LastCommand          time.Time
	Commands, BytesIn, BytesOut uint64
}

// Clients returns the connected clients, in no particular order.
func (s *Server) Clients() (all []Client) {
	for _, c := range s.snapshot() {
		all = append(all, c.describe())
	}
	return all
}

func (c *checkedConn) describe() Client {
	cl := c.client
	cl.mu.Lock()
	defer cl.mu.Unlock()
	return Client{
		ID: cl.id, Peer: cl.peer, Local: c.localIP(), Name: cl.name, Library: cl.library, Subscribed: cl.numSubscriptions() > 0,
		Since: cl.since, LastCommand: cl.lastCommand, Commands: cl.commands, BytesIn: c.bytesIn.Load(), BytesOut: c.bytesOut.Load(),
	}
}
