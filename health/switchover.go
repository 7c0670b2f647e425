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
	usualSwitchover   = 30 * time.Second
	longestSwitchover = 5 * time.Minute
	afterwards        = 20 * time.Second // to restore what was changed, and to report
	accountTime       = 2 * time.Second  // for the proxy to complete its account of the failover
)

// OutcomeTrailer is the HTTP trailer that contains the outcome of a switchover.
const OutcomeTrailer = "Holdfast-Outcome"

// The outcomes.
const (
	OutcomeDone   = "done"
	OutcomeFailed = "failed"
)

// plainHeaders are the headers that a program on this machine may send.
var plainHeaders = []string{"Accept", "Accept-Encoding", "Connection", "Content-Length", "Content-Type", "User-Agent"}

// local returns why a request does not come from a program on this machine; "" if it does.
// Requests that a proxy or a sidecar forwards also come from this machine. Most of these can be
// recognised: they have additional headers, ask for another host name, use an older protocol,
// or come from an unusual loopback address. Browsers can be recognised in the same way.
func local(r *http.Request) (why string) {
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
		if !slices.Contains(plainHeaders, name) {
			return "what changes something is for programs on this machine, not for browsers, and not passed on for others: there is a header " + legible.Line(name)
		}
	}
	if r.URL.Host != "" || !r.ProtoAtLeast(1, 1) {
		return "what changes something is not passed on for others: the question is one of a proxy"
	}
	return ""
}

// switchover runs a switchover. If the reader disconnects, it ends and restores what it
// changed.
func (s *Server) switchover(w http.ResponseWriter, r *http.Request) {
	if why := local(r); why != "" {
		text(http.StatusForbidden, why).write(w)
		return
	}
	o, ifLocal, err := wanted(r)
	if err != nil {
		text(http.StatusBadRequest, err.Error()).write(w)
		return
	}
	s.tell(w, r, o.Timeout+afterwards, func(say func(string)) error {
		o.Say = say
		if master, elsewhere := s.elsewhere(o.Master); elsewhere && ifLocal {
			say("nothing to do: the master " + master + " does not run on this machine")
			return nil
		}
		if o.DryRun {
			s.warn(o.Master, say)
		}
		if err := s.below.Switchover(r.Context(), o); err != nil {
			return fmt.Errorf("not switched over: %w", err)
		}
		if !o.DryRun {
			say(s.account(r.Context(), o.Master))
		}
		return nil
	})
}

// warn reports other troubles of a master: the switchover may succeed, but the next crash would
// cost more.
func (s *Server) warn(master string, say func(string)) {
	for _, t := range s.status().Troubles {
		if t.Concerns(master) && t.Severity != doctor.Info {
			say("trouble: " + t.Text)
		}
	}
}

// yield moves virtual addresses to another node; ?vip=NAME selects one instance.
func (s *Server) yield(w http.ResponseWriter, r *http.Request) {
	if why := local(r); why != "" {
		text(http.StatusForbidden, why).write(w)
		return
	}
	s.tell(w, r, afterwards, func(say func(string)) error { return s.below.Yield(r.Context(), r.URL.Query().Get("vip"), say) })
}

// tell performs an action and reports its steps as they happen, one per line. Only such actions
// change anything, so they are limited to programs on this machine.
func (s *Server) tell(w http.ResponseWriter, r *http.Request, within time.Duration, do func(say func(string)) error) {
	s.switching.Add(1)
	defer s.switching.Done()
	defer s.door.act(r)()
	out := http.NewResponseController(w)
	deadline := time.Now().Add(within)
	_ = out.SetReadDeadline(deadline) // otherwise the server's own limit applies
	_ = out.SetWriteDeadline(deadline)
	plain(w, "text/plain; charset=utf-8")
	w.Header().Set("Trailer", OutcomeTrailer)
	say := func(line string) {
		fmt.Fprintln(w, legible.Line(line))
		_ = out.Flush() // if the reader has gone, the context ends
	}
	outcome := OutcomeDone
	if err := do(say); err != nil {
		outcome = OutcomeFailed
		say(err.Error())
	}
	w.Header().Set(OutcomeTrailer, outcome)
}

// elsewhere reports whether the master runs on another machine.
func (s *Server) elsewhere(name string) (master string, yes bool) {
	for _, m := range s.below.Sentinel().Masters {
		if at, err := netip.ParseAddrPort(m.View.Master); err == nil && m.View.Name == name {
			return m.View.Master, !ownAddresses()[at.Addr().Unmap()]
		}
	}
	return "", false
}

// mostForm is the largest form of a switchover, in bytes.
const mostForm = 4 << 10

// moveFormToQuery adds the parameters that a local request for a switchover has in its body
// (curl -d or -F) to its query, unless that has them already.
func moveFormToQuery(w http.ResponseWriter, r *http.Request) {
	if r.Method != http.MethodPost || r.URL.Path != "/switchover" || r.ContentLength > mostForm || local(r) != "" {
		return
	}
	r.Body = http.MaxBytesReader(w, r.Body, mostForm)
	_ = r.ParseMultipartForm(mostForm) // also parses a URL-encoded form; any other body is ignored
	query := r.URL.Query()
	for name, values := range r.PostForm {
		if !query.Has(name) {
			query[name] = values
		}
	}
	r.URL.RawQuery = query.Encode()
}

// wanted parses the request.
func wanted(r *http.Request) (o sentinel.Switchover, ifLocal bool, err error) {
	question := r.URL.Query()
	o.Master, o.To = question.Get("master"), question.Get("to")
	if o.Master == "" {
		return o, false, fmt.Errorf("which master? /switchover?master=NAME")
	}
	for name, to := range map[string]*bool{"dry_run": &o.DryRun, "fence_writers": &o.FenceWriters, "if_local": &ifLocal} {
		if value := question.Get(name); value != "" {
			if *to, err = strconv.ParseBool(value); err != nil {
				return o, false, fmt.Errorf("%s is true or false, not %q", name, value)
			}
		}
	}
	o.Timeout = usualSwitchover
	if value := question.Get("timeout"); value != "" {
		if o.Timeout, err = time.ParseDuration(value); err != nil || o.Timeout < time.Second || o.Timeout > longestSwitchover {
			return o, false, fmt.Errorf("timeout is 1s to %v, not %q", longestSwitchover, value)
		}
	}
	return o, ifLocal, nil
}

// account returns what the last switchover meant to the clients, as soon as the proxy knows.
func (s *Server) account(ctx context.Context, master string) string {
	ctx, cancel := context.WithTimeout(ctx, accountTime)
	defer cancel()
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for {
		for _, m := range s.status().Masters {
			if n := len(m.Failovers); m.Name == master && n > 0 && m.Failovers[n-1].Clients != nil {
				c := m.Failovers[n-1].Clients
				return fmt.Sprintf("clients: %d waited, %d cut, the last was carried over after %d ms; commands: %d sent again, %d uncertain, %d expired",
					c.Held, c.Cut, int64(c.Took*1000), c.Resent, c.Uncertain, c.Expired)
			}
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return "clients: some still wait; see holdfast status"
		}
	}
}

// within makes ctx the base context of all requests.
func within(ctx context.Context) func(net.Listener) context.Context {
	return func(net.Listener) context.Context { return ctx }
}
