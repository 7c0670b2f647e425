package soak

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"holdfast/proxy"
)

// printProgress prints one line.
func (r *runState) printProgress(since time.Duration, st proxy.Stats) {
	fmt.Fprintf(r.Out, "%5.0fs  %d commands, %.1f GB, %d clients came, %d gone, %d faults, %d unknown, %d lost, %d cut, %d MISMATCHES; %s\n",
		since.Seconds(), r.commands.Load(), float64(r.bytes.Load())/1e9, r.connsOpened.Load(), r.connsClosed.Load(),
		(r.faultEdges.Load()+1)/2, r.unknown.Load(), r.lost.Load(), r.disconnects.Load(), r.mismatchCount(), formatProxyStats(st))
}

// formatProxyStats is what the proxy says of itself.
func formatProxyStats(st proxy.Stats) string {
	if len(st.Masters) == 0 {
		return "no proxy of ours"
	}
	m := st.Masters[0]
	return fmt.Sprintf("upstreams %d, shared %d, resent %d; pins %s; closed %s", st.Upstreams, st.Shared, m.Resent, formatCounts(m.Pins), formatCounts(m.Closed))
}

// formatCounts lists what is not zero, by name.
func formatCounts(m map[string]uint64) string {
	var list []string
	for _, name := range slices.Sorted(maps.Keys(m)) {
		if m[name] > 0 {
			list = append(list, fmt.Sprintf("%s:%d", name, m[name]))
		}
	}
	return strings.Join(list, " ")
}

// Print writes the end of it all.
func (rep *Report) Print(w io.Writer) {
	fmt.Fprintf(w, "%d commands answered and judged, %.1f GB; %d clients came, %d gone, %d cut during a fault; %d failovers, %d times all connections killed, %d stalls, %d reloads; %d answers of unknown outcome, %d finds of lost writes\n",
		rep.Commands, float64(rep.Bytes)/1e9, rep.ConnsOpened, rep.ConnsClosed, rep.Disconnects, rep.Failovers, rep.Kills, rep.Stalls, rep.Reloads, rep.Unknown, rep.Lost)
	fmt.Fprintln(w, formatProxyStats(rep.Proxy))
	if len(rep.CloseReasons) > 0 {
		fmt.Fprintf(w, "at the reloads a client was not served for %v at most; all that served have closed %s\n", rep.MaxHandoverPause.Round(100*time.Microsecond), formatCounts(rep.CloseReasons))
	}
	if rep.Footprints[0] != "" {
		fmt.Fprintf(w, "the process that serves has %s, the first one had %s\n", rep.Footprints[1], rep.Footprints[0])
	}
	if rep.OK() {
		fmt.Fprintln(w, "not one foreign byte")
		return
	}
	fmt.Fprintf(w, "%d MISMATCHES, told above\n", len(rep.Mismatches))
}
