package health

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"holdfast/doctor"
	"holdfast/legible"
	"holdfast/sentinel"
)

// Time limits of a switchover that is requested here.
const (
	defaultSwitchoverTimeout = 30 * time.Second
	maxSwitchoverTimeout     = 5 * time.Minute
	cleanupTimeout           = 20 * time.Second // to restore what was changed, and to report
	clientSummaryTimeout     = 2 * time.Second  // for the proxy to complete its account of the failover
)

// OutcomeTrailer is the HTTP trailer that contains the outcome of a switchover.
const OutcomeTrailer = "Holdfast-Outcome"

// The outcomes.
const (
	OutcomeDone   = "done"
	OutcomeFailed = "failed"
)

// allowedHeaders are the headers that a program on this machine may send.
var allowedHeaders = []string{"Accept", "Accept-Encoding", "Connection", "Content-Length", "Content-Type", "User-Agent"}

// nonLocalReason returns why a request does not come from a program on this machine; "" if it does.
// Requests that a proxy or a sidecar forwards also come from this machine. Most of these can be
// recognised: they have additional headers, ask for another host name, use an older protocol,
// or come from an unusual loopback address. Browsers can be recognised in the same way.
func nonLocalReason(r *http.Request) (reason string) {
	host := r.Host
	if name, _, err := net.SplitHostPort(host); err == nil {
		host = name
	}
	peer, _ := netip.ParseAddrPort(r.RemoteAddr)
	from := peer.Addr().Unmap()
	to, _ := netip.ParseAddr(strings.Trim(host, "[]"))
	if from != netip.AddrFrom4([4]byte{127, 0, 0, 1}) && from != netip.IPv6Loopback() ||
		!to.Unmap().IsLoopback() && !strings.EqualFold(host, "localhost") {
		return "what changes something is asked for on the machine that holdfast runs on, through its loopback address"
	}
	for name := range r.Header {
		if !slices.Contains(allowedHeaders, name) {
			return "what changes something is for programs on this machine, not for browsers, and not passed on for others: there is a header " + legible.Line(name)
		}
	}
	if r.URL.Host != "" || !r.ProtoAtLeast(1, 1) {
		return "what changes something is not passed on for others: the question is one of a proxy"
	}
	return ""
}

// handleSwitchover runs a switchover. If the reader disconnects, it ends and restores what it
// changed.
func (s *Server) handleSwitchover(w http.ResponseWriter, r *http.Request) {
	if reason := nonLocalReason(r); reason != "" {
		textResponse(http.StatusForbidden, reason).write(w)
		return
	}
	opts, ifLocal, err := parseSwitchover(r)
	if err != nil {
		textResponse(http.StatusBadRequest, err.Error()).write(w)
		return
	}
	s.runAction(w, r, opts.Timeout+cleanupTimeout, func(report func(string)) error {
		opts.Say = report
		if master, remote := s.masterIsRemote(opts.Master); remote && ifLocal {
			report("nothing to do: the master " + master + " does not run on this machine")
			return nil
		}
		if opts.DryRun {
			s.reportTroubles(opts.Master, report)
		}
		if err := s.sources.Switchover(r.Context(), opts); err != nil {
			return fmt.Errorf("not switched over: %w", err)
		}
		if !opts.DryRun {
			report(s.awaitClientSummary(r.Context(), opts.Master))
		}
		return nil
	})
}

// reportTroubles reports other troubles of a master: the switchover may succeed, but the next crash would
// cost more.
func (s *Server) reportTroubles(master string, report func(string)) {
	for _, t := range s.status().Troubles {
		if t.Concerns(master) && t.Severity != doctor.Info {
			report("trouble: " + t.Text)
		}
	}
}

// handleYield moves virtual addresses to another node; ?vip=NAME selects one instance.
func (s *Server) handleYield(w http.ResponseWriter, r *http.Request) {
	if reason := nonLocalReason(r); reason != "" {
		textResponse(http.StatusForbidden, reason).write(w)
		return
	}
	s.runAction(w, r, cleanupTimeout, func(report func(string)) error { return s.sources.Yield(r.Context(), r.URL.Query().Get("vip"), report) })
}

// runAction performs an action and reports its steps as they happen, one per line. Only such actions
// change anything, so they are limited to programs on this machine.
func (s *Server) runAction(w http.ResponseWriter, r *http.Request, timeout time.Duration, action func(report func(string)) error) {
	s.actions.Add(1)
	defer s.actions.Done()
	defer s.limiter.markMutating(r)()
	rc := http.NewResponseController(w)
	deadline := time.Now().Add(timeout)
	_ = rc.SetReadDeadline(deadline) // otherwise the server's own limit applies
	_ = rc.SetWriteDeadline(deadline)
	setContentHeaders(w, "text/plain; charset=utf-8")
	w.Header().Set("Trailer", OutcomeTrailer)
	report := func(line string) {
		fmt.Fprintln(w, legible.Line(line))
		_ = rc.Flush() // if the reader has gone, the context ends
	}
	outcome := OutcomeDone
	if err := action(report); err != nil {
		outcome = OutcomeFailed
		report(err.Error())
	}
	w.Header().Set(OutcomeTrailer, outcome)
}

// masterIsRemote reports whether the master runs on another machine.
func (s *Server) masterIsRemote(name string) (master string, remote bool) {
	for _, m := range s.sources.Sentinel().Masters {
		if addr, err := netip.ParseAddrPort(m.View.Master); err == nil && m.View.Name == name {
			return m.View.Master, !localAddresses()[addr.Addr().Unmap()]
		}
	}
	return "", false
}

// maxFormBytes is the largest form of a switchover, in bytes.
const maxFormBytes = 4 << 10

// moveFormToQuery adds the parameters that a local request for a switchover has in its body
// (curl -d or -F) to its query, unless that has them already.
func moveFormToQuery(w http.ResponseWriter, r *http.Request) {
	if r.Method != http.MethodPost || r.URL.Path != "/switchover" || r.ContentLength > maxFormBytes || nonLocalReason(r) != "" {
		return
	}
	r.Body = http.MaxBytesReader(w, r.Body, maxFormBytes)
	_ = r.ParseMultipartForm(maxFormBytes) // also parses a URL-encoded form; any other body is ignored
	query := r.URL.Query()
	for name, values := range r.PostForm {
		if !query.Has(name) {
			query[name] = values
		}
	}
	r.URL.RawQuery = query.Encode()
}

// parseSwitchover parses the request.
func parseSwitchover(r *http.Request) (opts sentinel.Switchover, ifLocal bool, err error) {
	query := r.URL.Query()
	opts.Master, opts.To = query.Get("master"), query.Get("to")
	if opts.Master == "" {
		return opts, false, fmt.Errorf("which master? /switchover?master=NAME")
	}
	for name, dest := range map[string]*bool{"dry_run": &opts.DryRun, "fence_writers": &opts.FenceWriters, "if_local": &ifLocal} {
		if value := query.Get(name); value != "" {
			if *dest, err = strconv.ParseBool(value); err != nil {
				return opts, false, fmt.Errorf("%s is true or false, not %q", name, value)
			}
		}
	}
	opts.Timeout = defaultSwitchoverTimeout
	if value := query.Get("timeout"); value != "" {
		if opts.Timeout, err = time.ParseDuration(value); err != nil || opts.Timeout < time.Second || opts.Timeout > maxSwitchoverTimeout {
			return opts, false, fmt.Errorf("timeout is 1s to %v, not %q", maxSwitchoverTimeout, value)
		}
	}
	return opts, ifLocal, nil
}

// awaitClientSummary returns what the last switchover meant to the clients, as soon as the proxy knows.
func (s *Server) awaitClientSummary(ctx context.Context, master string) string {
	ctx, cancel := context.WithTimeout(ctx, clientSummaryTimeout)
	defer cancel()
	ticker := time.NewTicker(10 * time.Millisecond)
	defer ticker.Stop()
	for {
		for _, m := range s.status().Masters {
			if n := len(m.Failovers); m.Name == master && n > 0 && m.Failovers[n-1].Clients != nil {
				c := m.Failovers[n-1].Clients
				return fmt.Sprintf("clients: %d waited, %d cut, the last was carried over after %d ms; commands: %d sent again, %d uncertain, %d expired",
					c.Held, c.Cut, int64(c.Took*1000), c.Resent, c.Uncertain, c.Expired)
			}
		}
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return "clients: some still wait; see holdfast status"
		}
	}
}

// baseContext makes ctx the base context of all requests.
func baseContext(ctx context.Context) func(net.Listener) context.Context {
	return func(net.Listener) context.Context { return ctx }
}
