package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"net/url"
	"os/signal"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"holdfast/cmd/holdfast/internal/control"
	"holdfast/legible"
)

const aboutSwitchover = `Performs a planned failover of MASTER through the holdfast that runs on this machine.
MASTER may be omitted if holdfast has only one master.

holdfast checks that a failover can succeed, holds new commands, waits until commands in
flight have finished and the replicas have caught up, and then asks a Sentinel to fail
over. No acknowledged write is lost, and clients notice only a pause. If the switchover
fails, the old master keeps serving.

The old master becomes a replica just before the promotion, so that no node needs a full
copy of the data set. If holdfast's login may not do that, or with --late-demotion, it
becomes one afterwards.

Only commands that pass through this holdfast are held. With --fence-writers, the old
master also rejects writes from all other clients (NOREPLICAS) during the switchover.
Its setting is restored afterwards, even if the switchover fails.

With --to, the chosen node temporarily gets the lowest replica-priority. The Sentinels
take up to ten seconds to notice; clients are served normally during that time.

Exits with 0 if another node is now the master (with --dry-run: if the checks pass), 1
if not, and 3 if holdfast does not respond.`

const examplesSwitchover = `# Run only the checks:
holdfast switchover --dry-run
# Promote a specific replica:
holdfast switchover mymaster --to 10.0.0.2:6379`

// switchoverCommand implements "holdfast switchover".
func switchoverCommand(flags *flag.FlagSet) action {
	to := flags.String("to", "", "the `node` to promote, as host:port or host; by default Sentinel chooses")
	ifLocal := flags.Bool("if-local", false, "switch over only if the master runs on this machine, and otherwise exit with 0; for stop hooks")
	dryRun := flags.Bool("dry-run", false, "run the checks without switching over")
	fence := flags.Bool("fence-writers", false, "make the old master reject writes from clients that bypass this holdfast")
	late := flags.Bool("late-demotion", false, "demote the old master after the promotion instead of before it; the other nodes then usually need a full copy")
	timeout := flags.Duration("timeout", 30*time.Second, "abort the switchover if it takes longer than this `duration`, from 1s to 5m")
	return targetAction(flags, func(ctx context.Context, target, master string, out streams) int {
		st, _, err := control.Fetch[switchoverStatus](ctx, target, "/status")
		switch names := st.masterNames(); {
		case master == "" && errors.Is(err, control.ErrNothingListens) && !hasTargetFlag(flags):
			// The released exit code for a command line with neither a master nor an address.
			fmt.Fprintf(out.err, "holdfast: missing argument MASTER, and %v\n", err)
			return exitUsage
		case err != nil:
			return out.report(err)
		case st.PID == 0 && (*to != "" || *ifLocal):
			fmt.Fprintf(out.err, "holdfast: the holdfast at %s is an older version that would ignore --to and --if-local; nothing was changed\n", target)
			return exitFailure
		case master == "" && len(names) == 1:
			master = names[0]
		case master == "":
			fmt.Fprintf(out.err, "holdfast: missing argument MASTER: this holdfast has %d masters; name one of them: %s\n", len(names), legible.Line(strings.Join(names, ", ")))
			return exitUsage
		}
		query := url.Values{
			"master": {master}, "to": {*to}, "if_local": {strconv.FormatBool(*ifLocal)}, "timeout": {timeout.String()},
			"dry_run": {strconv.FormatBool(*dryRun)}, "fence_writers": {strconv.FormatBool(*fence)}, "late_demotion": {strconv.FormatBool(*late)},
		}
		ctx, stop := signal.NotifyContext(ctx, syscall.SIGINT, syscall.SIGTERM)
		defer stop()
		return postAndStream(ctx, target, "/switchover?"+query.Encode(), out)
	})
}

// switchoverStatus is the part of the status that a switchover needs.
type switchoverStatus struct {
	PID     int // 0 in release 18176ed
	Masters []struct{ Name, Role string }
}

// masterNames returns the names of the masters, including those of which only replicas are served.
func (st switchoverStatus) masterNames() (names []string) {
	for _, m := range st.Masters {
		if m.Role == "replica" {
			m.Name = strings.TrimSuffix(m.Name, "/replicas")
		}
		names = append(names, m.Name)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// hasTargetFlag reports whether the command line says where holdfast is.
func hasTargetFlag(flags *flag.FlagSet) (found bool) {
	flags.Visit(func(f *flag.Flag) { found = found || slices.Contains([]string{"a", "health", "c", "config"}, f.Name) })
	return found
}
