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

func (r *runState) printProgress(elapsed time.Duration, st proxy.Stats) {
	fmt.Fprintf(r.Out, "%5.0fs  %d commands, %.1f GB, %d connections opened, %d closed, %d faults, %d unknown outcomes, %d losses, %d disconnects, %d MISMATCHES; %s\n",
		elapsed.Seconds(), r.commands.Load(), float64(r.bytes.Load())/1e9, r.connsOpened.Load(), r.connsClosed.Load(),
		(r.faultEdges.Load()+1)/2, r.unknown.Load(), r.lost.Load(), r.disconnects.Load(), r.mismatchCount(), formatProxyStats(st))
}

func formatProxyStats(st proxy.Stats) string {
	if len(st.Masters) == 0 {
		return "no proxy statistics"
	}
	m := st.Masters[0]
	return fmt.Sprintf("upstreams %d, shared %d, resent %d; pins %s; closed %s", st.Upstreams, st.Shared, m.Resent, formatCounts(m.Pins), formatCounts(m.Closed))
}

// formatCounts lists the nonzero counts, sorted by name.
func formatCounts(m map[string]uint64) string {
	var list []string
	for _, name := range slices.Sorted(maps.Keys(m)) {
		if m[name] > 0 {
			list = append(list, fmt.Sprintf("%s:%d", name, m[name]))
		}
	}
	return strings.Join(list, " ")
}

// Print writes the final summary.
func (rep *Report) Print(w io.Writer) {
	fmt.Fprintf(w, "%d replies checked, %.1f GB; %d connections opened, %d closed, %d disconnected during a fault; %d failovers, %d kills of all connections, %d stalls, %d reloads; %d unknown outcomes, %d losses of acknowledged writes\n",
		rep.Commands, float64(rep.Bytes)/1e9, rep.ConnsOpened, rep.ConnsClosed, rep.Disconnects, rep.Failovers, rep.Kills, rep.Stalls, rep.Reloads, rep.Unknown, rep.Lost)
	fmt.Fprintln(w, formatProxyStats(rep.Proxy))
	if len(rep.CloseReasons) > 0 {
		fmt.Fprintf(w, "longest client pause during a reload: %v; close reasons of all instances: %s\n", rep.MaxHandoverPause.Round(100*time.Microsecond), formatCounts(rep.CloseReasons))
	}
	if rep.Footprints[0] != "" {
		fmt.Fprintf(w, "the last process uses %s; the first used %s\n", rep.Footprints[1], rep.Footprints[0])
	}
	if rep.OK() {
		fmt.Fprintln(w, "OK: no mismatches, no client received another client's data")
		return
	}
	fmt.Fprintf(w, "%d MISMATCHES, see above\n", len(rep.Mismatches))
}
