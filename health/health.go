// Package health shows what the lower packages know: probes for machines, metrics for graphs,
// a status for scripts and a page for people.
//
// Reading changes nothing. Four requests do: to switch over, to reload, to yield virtual
// addresses and to close a client; health passes them on. Everything shown comes from
// snapshots, so readers cost the data path nothing, and their number, rate, time and data are
// limited. The server answers from the first moment of the process to the last, and never
// ends it: if its address is in use, it tries again.
//
// One decision is made here, because only this package has all the information for it: whether
// this node is fit to own the virtual addresses (Fitness).
package health

import (
	"context"
	"errors"
	"log"
	"net"
	"net/http"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/rs/zerolog"

	"holdfast/config"
	"holdfast/doctor"
	"holdfast/handover"
	"holdfast/loglimit"
	"holdfast/proxy"
	"holdfast/sentinel"
	"holdfast/vip"
)

// Build describes this program.
type Build struct {
	Version string `json:"version"`
	Commit  string `json:"commit"`
	Go      string `json:"go"`
}

// Below provides the snapshots of the lower packages. The functions must be safe for concurrent
// use.
type Below struct {
	Sentinel func() sentinel.Stats
	Proxy    func() proxy.Stats
	Routers  func() []vip.Stats
	// Alive returns once every loop has answered. It returns an error if one has not when the
	// context ends.
	Alive func(context.Context) error
	// Reload returns what is known about the last reload; nil: there are no reloads.
	Reload func() Reload
	// Nodes returns what nodes say about themselves; nil: they are not asked.
	Nodes func() []doctor.Node
	// Listeners are the configured listeners; nil: open ones are not reported.
	Listeners []config.Listener
	// LostLines returns how many log lines were dropped since the start; nil: none.
	LostLines func() uint64
	Clients   func() []proxy.ClientStats
	Slow      func() []proxy.Slow
	// Kill closes the client with this id, and reports whether there was one.
	Kill func(id uint64) bool
	// Switchover runs a planned failover, and returns when it is over and everything changed is
	// restored. It supplies Drain itself.
	Switchover func(context.Context, sentinel.Switchover) error
	// Yield moves the addresses of a vip, or of all for "", to another node, and reports the
	// steps.
	Yield func(ctx context.Context, name string, say func(string)) error
	// Moves returns the moves of clients between nodes; nil: there are none.
	Moves func() Moves
	// Occupant returns the process of a holdfast that answers at the address, or 0; nil: nobody is asked.
	Occupant func(context.Context) (pid int)
}

// Moves are the moves of virtual addresses between this node and others, with their clients.
type Moves struct {
	Gone    uint64  `json:"gone"`            // clients that moved to another node
	Come    uint64  `json:"come"`            // clients that came from another node
	Ended   uint64  `json:"ended"`           // clients that could not move
	Failed  uint64  `json:"failed"`          // moves that were cancelled; their clients stayed here
	Longest float64 `json:"longest_seconds"` // the longest time that clients waited
}

func (b Below) nodes() []doctor.Node {
	if b.Nodes == nil {
		return nil
	}
	return b.Nodes()
}

func (b Below) lostLines() uint64 {
	if b.LostLines == nil {
		return 0
	}
	return b.LostLines()
}

func (b Below) reload() Reload {
	if b.Reload == nil {
		return Reload{}
	}
	return b.Reload()
}

func (b Below) moves() (m Moves) {
	if b.Moves != nil {
		m = b.Moves()
	}
	return m
}

// Server answers HTTP requests on health.address.
type Server struct {
	address string
	build   Build
	below   Below
	log     zerolog.Logger
	routes  http.Handler
	door    door
	chart   doctor.Chart
	history history

	open atomic.Pointer[net.TCPListener] // while there is a socket, of a predecessor or of its own

	switching sync.WaitGroup         // requests that change something; Run waits for them
	bound     atomic.Pointer[string] // the address while it listens
}

// New creates a server for address. It opens nothing yet.
func New(address string, build Build, below Below, log zerolog.Logger) *Server {
	s := &Server{address: address, build: build, below: below, log: log, door: door{guests: make(map[net.Conn]*guest)}}
	mux := http.NewServeMux()
	mux.Handle("GET /healthz", paged(s.healthz))
	mux.Handle("GET /readyz", s.readyz())
	mux.Handle("GET /status", paged(s.statusJSON))
	mux.Handle("GET /metrics", s.metrics())
	mux.Handle("GET /{$}", paged(s.page))
	mux.Handle("GET /live", s.live())
	mux.Handle("GET /clients", paged(func() answer { return document(s.below.Clients()) }))
	mux.Handle("GET /slowlog", paged(func() answer { return document(s.below.Slow()) }))
	mux.HandleFunc("POST /kill", s.kill)
	mux.HandleFunc("POST /switchover", s.switchover)
	mux.HandleFunc("POST /yield", s.yield)
	mux.HandleFunc("POST /reload", s.reload)
	s.routes = s.door.enter(mux)
	return s
}

// What one reader may use. A scrape or a probe takes milliseconds and comes every few seconds
// on the same connection.
const (
	mostHeader   = 16 << 10 // bytes
	headerTime   = 2 * time.Second
	exchangeTime = 10 * time.Second
	idleTime     = 2 * time.Minute
	lastCall     = 250 * time.Millisecond // for new connections, when the server ends
	goodbye      = time.Second
	relisten     = time.Second
)

// Run answers requests until ctx ends, and returns when everything that it started has ended.
func (s *Server) Run(ctx context.Context) {
	defer s.switching.Wait()
	var watching sync.WaitGroup
	defer watching.Wait()
	watching.Go(func() { s.history.follow(ctx, s.below.Proxy) })
	var complaints loglimit.Limit
	for first := true; ; first = false {
		err := s.listen(ctx)
		if ctx.Err() != nil {
			return
		}
		complaints.Event(time.Now(), "listen", err.Error(), s.log.Error()).Str("address", s.address).Str("reason", err.Error()).Str("why", err.Error()).
			Msg("cannot listen for probes, metrics and status; choose another health.address or free this one (trying again)")
		if first && s.below.Occupant != nil && errors.Is(err, syscall.EADDRINUSE) {
			if pid := s.below.Occupant(ctx); pid != 0 {
				s.log.Error().Int("pid", pid).Str("address", s.address).
					Msg("another holdfast runs here already; if it was started twice, end this one: holdfast reload applies a change")
			}
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(relisten):
		}
	}
}

// Inherit makes the server use this socket instead of binding its address; nil has no effect.
// It must be called before Run.
func (s *Server) Inherit(f *os.File) {
	if f != nil {
		ln, _ := handover.Listen(context.Background(), f, nil, "") // nil if it is of no use: Run binds the address
		s.open.Store(ln)
	}
}

// Listening returns a copy of the listening socket, which the caller must close; nil if there
// is none.
func (s *Server) Listening() *os.File { return handover.Copy(s.open.Load()) }

// listen serves until ctx ends or the listener fails.
func (s *Server) listen(ctx context.Context) error {
	ln := s.open.Load()
	if ln == nil {
		var err error
		if ln, err = handover.Listen(ctx, nil, new(net.ListenConfig), s.address); err != nil {
			return err
		}
		s.open.Store(ln)
	}
	defer s.open.Store(nil)
	addr := ln.Addr().String()
	s.bound.Store(&addr)
	defer s.bound.Store(nil)
	s.log.Info().Str("address", addr).Msg("serving probes, metrics and status")
	asking, endRequests := context.WithCancel(context.WithoutCancel(ctx))
	defer endRequests()
	server := &http.Server{
		Handler:           s.routes,
		BaseContext:       within(asking),
		ConnContext:       withConn,
		ReadHeaderTimeout: headerTime,
		ReadTimeout:       exchangeTime,
		WriteTimeout:      exchangeTime,
		IdleTimeout:       idleTime,
		MaxHeaderBytes:    mostHeader,
		ConnState:         s.door.watch,
		ErrorLog:          log.New(s.log, "", 0),
	}
	stop := context.AfterFunc(ctx, func() { ln.Close() })
	err := server.Serve(ln)
	if stop() {
		return errors.Join(err, server.Close())
	}
	// Shutdown drops a request that it has not read yet, and a successor cannot answer that either.
	for until := time.Now().Add(lastCall); s.door.owes() && time.Now().Before(until); {
		time.Sleep(time.Millisecond)
	}
	endRequests()
	end(server)
	return err
}

// end lets the current answers finish.
func end(server *http.Server) {
	ctx, cancel := context.WithTimeout(context.Background(), goodbye)
	defer cancel()
	if server.Shutdown(ctx) != nil {
		_ = server.Close() // the remaining requests had their time
	}
}
