package health

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"reflect"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"holdfast/legible"
	"holdfast/proxy"
	"holdfast/sentinel"
)

// WriteText writes the status as plain text without colors, for a terminal or an email.
func (st *Status) WriteText(w io.Writer) error {
	out := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	printf := func(format string, args ...any) {
		sanitizeArgs(args, legible.Line)
		fmt.Fprintf(out, format+"\n", args...)
	}
	printf("holdfast %s on %s, up %s: %s", st.Version, orDash(st.Host), formatSeconds(st.Uptime), st.Summary())
	if !st.isLegacy() {
		printf("%s", st.Process())
	}
	for _, t := range st.Troubles {
		if t.ID == "" { // release 18176ed has only the text
			printf("trouble   %s", t)
			continue
		}
		printf("%-8s  %s  [%s, for %s]", t.Severity, t, t.ID, formatElapsed(st.Now, t.Since))
		if t.Command != "" {
			printf("          $ %s", t.Command)
		}
	}
	printf("\nmaster\tstate\tnode\tepoch\tsince\tSentinels\treplicas\tclients waiting")
	for _, m := range st.Masters {
		printf("%s\t%s\t%s\t%s\t%s\t%s\t%s\t%d", m.Name, m.State, orDash(m.Address), m.formatEpoch(),
			formatAgo(st.Now, m.Since), st.formatSentinels(m), m.formatReplicaCount(), m.Traffic.Waiting)
	}
	for _, m := range st.Masters {
		if m.Silent {
			printf("  %s: %s %s.", m.Name, m.Address, formatSilence(st.Now, m))
		}
		if m.Outlook != "" {
			for sentence := range strings.SplitAfterSeq(m.Outlook, ". ") {
				printf("  %s: %s", m.Name, strings.TrimSpace(sentence))
			}
		}
	}
	st.writeReplicas(printf)
	printf("\nlistener\tmaster\tmode\tclients\tstate")
	for _, l := range st.Listeners {
		printf("%s\t%s\t%s\t%d\t%s", formatListener(l.Address), l.Master, l.Mode, l.Clients, listenerState(l))
	}
	st.writeRouters(printf)
	printf("\nSentinel\tstate\tlast heard\treports")
	for _, s := range st.Sentinels {
		printf("%s\t%s\t%s\t%s", s.Address, s.Seen(), formatAgo(st.Now, s.LastHeard), s.Names())
	}
	printf("\ncommands\taccepted\tanswered\trefused\tuncertain\tunconfirmed\tclient gone\tin flight\tresent\tbytes in\tbytes out")
	for _, m := range st.Masters {
		c := m.Traffic.Counters
		printf("%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s", m.Name, formatCount(c.Accepted), formatCount(c.Answered), formatCount(countRefused(c.Refused)),
			formatCount(c.Refused[reasonUncertain]), formatCount(c.Unconfirmed), formatCount(c.Cut), formatCount(c.InFlight), formatCount(c.Resent), formatBytes(c.BytesIn), formatBytes(c.BytesOut))
	}
	if !st.isLegacy() {
		st.writeLatency(printf)
	}
	for _, m := range st.Masters {
		m.writeFailovers(printf)
		if request := formatLastRequest(st.Now, m); request != "" {
			printf("\n%s: %s", m.Name, request)
		}
	}
	return out.Flush()
}

// formatEpoch formats the epoch, or returns "-" if no configuration has been accepted.
func (m Master) formatEpoch() string {
	if m.Address == "" {
		return "-"
	}
	return fmt.Sprint(m.Epoch)
}

// formatSilence says for how long a silent master has not replied.
func formatSilence(now time.Time, m Master) string {
	if m.LastReply.IsZero() {
		return "has not replied yet"
	}
	return "has not replied for " + formatElapsed(now, m.LastReply)
}

// formatSentinels describes how many of the Sentinels that monitor m are reachable.
func (st *Status) formatSentinels(m Master) string {
	if m.Role == "replica" { // the Sentinels are counted in the row of its master
		return "-"
	}
	if m.Sentinels.Known > 0 {
		return fmt.Sprintf("%d of %d reachable", m.Sentinels.Answer, m.Sentinels.Known)
	}
	for _, s := range st.Sentinels {
		if slices.ContainsFunc(s.Masters, func(r sentinel.Report) bool { return r.Name == m.Name && !r.Known }) && s.Connected {
			return "none monitors it"
		}
	}
	return "no report yet"
}

func (st *Status) writeLatency(printf func(string, ...any)) {
	printf("\nlatency\tp50\tp99\tp50 at node\tp99 at node\tcommands timed in the last minute")
	for _, m := range st.Masters {
		l := m.Latency
		printf("%s\t%s\t%s\t%s\t%s\t%s", m.Name, formatLatency(l, l.Half), formatLatency(l, l.Most), formatLatency(l, l.NodeHalf), formatLatency(l, l.NodeMost), formatCount(l.Commands))
	}
}

// sanitizeArgs passes every string and Stringer in args through sanitize, in place. The server that
// returned the status may not be holdfast.
func sanitizeArgs(args []any, sanitize func(string) string) {
	for i, arg := range args {
		if _, isStringer := arg.(fmt.Stringer); isStringer || reflect.ValueOf(arg).Kind() == reflect.String {
			args[i] = sanitize(fmt.Sprint(arg))
		}
	}
}

// writeFailovers lists the master's failovers, most recent first.
func (m Master) writeFailovers(printf func(string, ...any)) {
	for i, v := range unlistedVerdicts(m) {
		if i == 0 {
			printf("\nrecent changes of %s without an outage", m.Name)
		}
		printf("  %s  %s: %s", v.At.Format("2006-01-02 15:04:05"), v.Event(), v)
	}
	if len(m.Failovers) == 0 {
		return
	}
	printf("\nrecent failovers of %s", m.Name)
	for i := len(m.Failovers) - 1; i >= 0; i-- {
		f := m.Failovers[i]
		printf("  %s  %s, unavailable for %s: %s", f.Began.Format("2006-01-02 15:04:05"), f.Route(), formatSeconds(f.Held), f.Why)
		printf("    %s", f.Timeline())
		if loss := f.Loss(); loss != "" {
			printf("    %s", loss)
		}
		if c := f.Clients; c != nil {
			printf("    clients: %d held, %d closed; commands: %d resent, %d uncertain, %d expired",
				c.Held, c.Cut, c.Resent, c.Uncertain, c.Expired)
		}
	}
}

// Route describes the old and new master of the failover.
func (f Failover) Route() string {
	if !f.Moved() {
		return f.From + " came back"
	}
	return fmt.Sprintf("%s -> %s (epoch %d)", f.From, f.To, f.Epoch)
}

// Process describes the serving process, its reloads, and any old processes that relay clients to
// it.
func (st *Status) Process() string {
	r, line := st.Reload, fmt.Sprintf("process %d", st.PID)
	if !r.TookOver.IsZero() {
		line += fmt.Sprintf(" took over %s with %s", formatAgo(st.Now, r.TookOver), formatClients(r.Clients))
	}
	if r.Stayed > 0 {
		line += fmt.Sprintf(" (%d stayed with the old process)", r.Stayed)
	}
	if !r.Failed.IsZero() { // the reason is in the reload-failed trouble
		line += "; the last reload failed " + formatAgo(st.Now, r.Failed)
	}
	for _, pid := range slices.Sorted(maps.Keys(st.Proxy.Via)) {
		line += fmt.Sprintf("; process %d relays %s", pid, formatClients(st.Proxy.Via[pid]))
	}
	return line
}

func listenerState(l proxy.ListenerStats) string {
	if !l.Bound {
		return cmp.Or(l.Error, "not listening")
	}
	state := "listening"
	if l.TLS != nil {
		state += " (TLS)"
	}
	if l.FailingFast {
		state += "; failing fast"
	}
	if l.Announce != "" {
		state += "; announced as " + l.Announce
	}
	if l.Denied > 0 {
		state += "; " + formatCountOf(l.Denied, "client") + " not in networks"
	}
	if l.BadProxyHeaders > 0 {
		state += "; " + formatCountOf(l.BadProxyHeaders, "bad PROXY header")
	}
	if l.TLS != nil && l.TLS.Failed > 0 {
		state += fmt.Sprintf("; %s failed, last error: %s", formatCountOf(l.TLS.Failed, "handshake"), l.TLS.Last)
	}
	return state
}
