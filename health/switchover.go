package health

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"strconv"
	"time"

	"holdfast/doctor"
	"holdfast/internal/localaddr"
	"holdfast/legible"
	"holdfast/sentinel"
)

// Timeouts for a switchover or yield requested over HTTP.
const (
	defaultSwitchoverTimeout = 30 * time.Second
	maxSwitchoverTimeout     = 5 * time.Minute
	yieldTimeout             = 20 * time.Second
	resultTimeout            = time.Minute     // after its timeout, a switchover may still finish the failover and check the result
	clientSummaryTimeout     = 2 * time.Second // for the proxy to finish its statistics of the failover
)

// OutcomeTrailer is the HTTP trailer that contains the outcome of a switchover, yield or kill
// request.
const OutcomeTrailer = "Holdfast-Outcome"

// Values of OutcomeTrailer.
const (
	OutcomeDone   = "done"
	OutcomeFailed = "failed"
)

// handleSwitchover runs a switchover. If the HTTP client disconnects, the switchover is aborted and
// its changes are undone.
func (s *Server) handleSwitchover(w http.ResponseWriter, r *http.Request) {
	opts, ifLocal, err := parseSwitchover(r)
	if err != nil {
		textResponse(http.StatusBadRequest, err.Error()).write(w)
		return
	}
	s.runAction(w, r, opts.Timeout+resultTimeout, func(report func(string)) error {
		opts.Say = report
		deadline := time.Now().Add(opts.Timeout)
		if reason := s.unmetCondition(opts.Master, ifLocal); reason != "" {
			report("nothing to do: " + reason)
			return nil
		}
		if opts.DryRun {
			s.reportTroubles(opts.Master, report)
		}
		if err := s.sources.Switchover(r.Context(), opts); err != nil {
			return fmt.Errorf("switchover failed: %w", err)
		}
		if ifLocal.Enabled && !opts.DryRun {
			report(s.awaitSentinels(r.Context(), opts.Master, deadline))
		}
		if !opts.DryRun {
			report(s.awaitClientSummary(r.Context(), opts.Master))
		}
		return nil
	})
}

// reportTroubles reports the master's existing troubles. The switchover may succeed despite them,
// but they would make the next crash worse.
func (s *Server) reportTroubles(master string, report func(string)) {
	for _, t := range s.status().Troubles {
		if t.Concerns(master) && t.Severity != doctor.Info {
			report("trouble: " + t.Text)
		}
	}
}

// handleYield moves virtual addresses to another node. ?vip=NAME selects one instance.
func (s *Server) handleYield(w http.ResponseWriter, r *http.Request) {
	s.runAction(w, r, yieldTimeout, func(report func(string)) error { return s.sources.Yield(r.Context(), r.URL.Query().Get("vip"), report) })
}

// runAction runs a state-changing action and streams its progress, one step per line. The caller
// must be guarded by controlHandler.
func (s *Server) runAction(w http.ResponseWriter, r *http.Request, timeout time.Duration, action func(report func(string)) error) {
	s.actions.Add(1)
	defer s.actions.Done()
	defer s.limiter.markMutating(r)()
	rc := http.NewResponseController(w)
	deadline := time.Now().Add(timeout)
	_ = rc.SetReadDeadline(deadline) // override the server's default timeouts
	_ = rc.SetWriteDeadline(deadline)
	setContentHeaders(w, "text/plain; charset=utf-8")
	w.Header().Set("Trailer", OutcomeTrailer)
	report := func(line string) {
		fmt.Fprintln(w, legible.Line(line))
		_ = rc.Flush() // a disconnect cancels the request's context
	}
	outcome := OutcomeDone
	if err := action(report); err != nil {
		outcome = OutcomeFailed
		report(err.Error())
	}
	w.Header().Set(OutcomeTrailer, outcome)
}

// unmetCondition says why if_local excludes the named master, or returns "".
func (s *Server) unmetCondition(name string, ifLocal localaddr.Condition) string {
	if !ifLocal.Enabled {
		return ""
	}
	for _, m := range s.sources.Sentinel().Masters {
		switch addr, err := netip.ParseAddrPort(m.View.Master); {
		case err != nil || m.View.Name != name:
		case !localaddr.Read().Assigned(addr.Addr()):
			return fmt.Sprintf("the master %s does not run on this machine", addr)
		case ifLocal.Port != 0 && ifLocal.Port != addr.Port():
			return fmt.Sprintf("the master %s runs on this machine, but not on port %d", addr, ifLocal.Port)
		}
	}
	return ""
}

// parseSwitchover reads the switchover options from the query.
func parseSwitchover(r *http.Request) (opts sentinel.Switchover, ifLocal localaddr.Condition, err error) {
	query := r.URL.Query()
	opts.Master, opts.To = query.Get("master"), query.Get("to")
	if opts.Master == "" {
		return opts, ifLocal, errors.New("missing parameter master; use /switchover?master=NAME")
	}
	for name, dest := range map[string]*bool{"dry_run": &opts.DryRun, "fence_writers": &opts.FenceWriters, "late_demotion": &opts.LateDemotion, "force": &opts.Force} {
		if value := query.Get(name); value != "" {
			if *dest, err = strconv.ParseBool(value); err != nil {
				return opts, ifLocal, fmt.Errorf("%s must be true or false, not %q", name, value)
			}
		}
	}
	if value := query.Get("if_local"); value != "" {
		if err := ifLocal.Set(value); err != nil {
			return opts, ifLocal, fmt.Errorf("if_local %w, not %q", err, value)
		}
	}
	opts.Force = opts.Force || ifLocal.Enabled // the master stops even if its hook fails
	opts.Timeout = defaultSwitchoverTimeout
	if value := query.Get("timeout"); value != "" {
		if opts.Timeout, err = time.ParseDuration(value); err != nil || opts.Timeout < time.Second || opts.Timeout > maxSwitchoverTimeout {
			return opts, ifLocal, fmt.Errorf("timeout must be a duration from 1s to %v, not %q", maxSwitchoverTimeout, value)
		}
	}
	return opts, ifLocal, nil
}

// awaitClientSummary waits for the proxy's statistics of the last failover and describes its effect
// on clients.
func (s *Server) awaitClientSummary(ctx context.Context, master string) string {
	ctx, cancel := context.WithTimeout(ctx, clientSummaryTimeout)
	defer cancel()
	ticker := time.NewTicker(10 * time.Millisecond)
	defer ticker.Stop()
	for {
		for _, m := range s.status().Masters {
			if n := len(m.Failovers); m.Name == master && n > 0 && m.Failovers[n-1].Clients != nil {
				c := m.Failovers[n-1].Clients
				return fmt.Sprintf("clients: %d held, %d closed, the last resumed after %d ms; commands: %d resent, %d uncertain, %d expired",
					c.Held, c.Cut, int64(c.Took*1000), c.Resent, c.Uncertain, c.Expired)
			}
		}
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return "clients: some are still waiting; see holdfast status"
		}
	}
}

// baseContext returns an http.Server.BaseContext function that always returns ctx.
func baseContext(ctx context.Context) func(net.Listener) context.Context {
	return func(net.Listener) context.Context { return ctx }
}
