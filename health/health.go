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
	Yield func(ctx context.Context, name string, report func(string)) error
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
	address        string
	build          Build
	sources        Below
	log            zerolog.Logger
	routes         http.Handler
	limiter        connLimiter
	troubleHistory doctor.Chart
	history        history

	listener atomic.Pointer[net.TCPListener] // while there is a socket, of a predecessor or of its own

	actions   sync.WaitGroup         // requests that change something; Run waits for them
	boundAddr atomic.Pointer[string] // the address while it listens
}

// New creates a server for address. It opens nothing yet.
func New(address string, build Build, sources Below, log zerolog.Logger) *Server {
	s := &Server{address: address, build: build, sources: sources, log: log, limiter: connLimiter{conns: make(map[net.Conn]*trackedConn)}}
	mux := http.NewServeMux()
	mux.Handle("GET /healthz", throttledHandler(s.healthz))
	mux.Handle("GET /readyz", s.readyzHandler())
	mux.Handle("GET /status", throttledHandler(s.statusJSON))
	mux.Handle("GET /metrics", s.metricsHandler())
	mux.Handle("GET /{$}", throttledHandler(s.page))
	mux.Handle("GET /live", s.liveHandler())
	mux.Handle("GET /clients", throttledHandler(func() response { return jsonResponse(s.sources.Clients()) }))
	mux.Handle("GET /slowlog", throttledHandler(func() response { return jsonResponse(s.sources.Slow()) }))
	mux.HandleFunc("POST /kill", s.handleKill)
	mux.HandleFunc("POST /switchover", s.handleSwitchover)
	mux.HandleFunc("POST /yield", s.handleYield)
	mux.HandleFunc("POST /reload", s.handleReload)
	s.routes = s.limiter.wrap(mux)
	return s
}

// What one reader may use. A scrape or a probe takes milliseconds and comes every few seconds
// on the same connection.
const (
	maxHeaderBytes      = 16 << 10 // bytes
	readHeaderTimeout   = 2 * time.Second
	requestTimeout      = 10 * time.Second
	idleTimeout         = 2 * time.Minute
	firstRequestGrace   = 250 * time.Millisecond // for new connections, when the server ends
	shutdownTimeout     = time.Second
	listenRetryInterval = time.Second
)

// Run answers requests until ctx ends, and returns when everything that it started has ended.
func (s *Server) Run(ctx context.Context) {
	defer s.actions.Wait()
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { s.history.run(ctx, s.sources.Proxy) })
	var logLimit loglimit.Limit
	for first := true; ; first = false {
		err := s.listenAndServe(ctx)
		if ctx.Err() != nil {
			return
		}
		logLimit.Event(time.Now(), "listen", err.Error(), s.log.Error()).Str("address", s.address).Str("reason", err.Error()).Str("why", err.Error()).
			Msg("cannot listen for probes, metrics and status; choose another health.address or free this one (trying again)")
		if first && s.sources.Occupant != nil && errors.Is(err, syscall.EADDRINUSE) {
			if pid := s.sources.Occupant(ctx); pid != 0 {
				s.log.Error().Int("pid", pid).Str("address", s.address).
					Msg("another holdfast runs here already; if it was started twice, end this one: holdfast reload applies a change")
			}
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(listenRetryInterval):
		}
	}
}

// Inherit makes the server use this socket instead of binding its address; nil has no effect.
// It must be called before Run.
func (s *Server) Inherit(f *os.File) {
	if f != nil {
		ln, _ := handover.Listen(context.Background(), f, nil, "") // nil if it is of no use: Run binds the address
		s.listener.Store(ln)
	}
}

// Listening returns a copy of the listening socket, which the caller must close; nil if there
// is none.
func (s *Server) Listening() *os.File { return handover.Copy(s.listener.Load()) }

// listenAndServe serves until ctx ends or the listener fails.
func (s *Server) listenAndServe(ctx context.Context) error {
	ln := s.listener.Load()
	if ln == nil {
		var err error
		if ln, err = handover.Listen(ctx, nil, new(net.ListenConfig), s.address); err != nil {
			return err
		}
		s.listener.Store(ln)
	}
	defer s.listener.Store(nil)
	addr := ln.Addr().String()
	s.boundAddr.Store(&addr)
	defer s.boundAddr.Store(nil)
	s.log.Info().Str("address", addr).Msg("serving probes, metrics and status")
	requestCtx, cancelRequests := context.WithCancel(context.WithoutCancel(ctx))
	defer cancelRequests()
	server := &http.Server{
		Handler:           s.routes,
		BaseContext:       baseContext(requestCtx),
		ConnContext:       withConn,
		ReadHeaderTimeout: readHeaderTimeout,
		ReadTimeout:       requestTimeout,
		WriteTimeout:      requestTimeout,
		IdleTimeout:       idleTimeout,
		MaxHeaderBytes:    maxHeaderBytes,
		ConnState:         s.limiter.onConnState,
		ErrorLog:          log.New(s.log, "", 0),
	}
	stop := context.AfterFunc(ctx, func() { ln.Close() })
	err := server.Serve(ln)
	if stop() {
		return errors.Join(err, server.Close())
	}
	// Shutdown drops a request that it has not read yet, and a successor cannot answer that either.
	for deadline := time.Now().Add(firstRequestGrace); s.limiter.hasUnservedConn() && time.Now().Before(deadline); {
		time.Sleep(time.Millisecond)
	}
	cancelRequests()
	shutdown(server)
	return err
}

// shutdown lets the current answers finish.
func shutdown(server *http.Server) {
	ctx, cancel := context.WithTimeout(context.Background(), shutdownTimeout)
	defer cancel()
	if server.Shutdown(ctx) != nil {
		_ = server.Close() // the remaining requests had their time
	}
}
