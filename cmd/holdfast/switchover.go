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
	"holdfast/internal/localaddr"
	"holdfast/legible"
)

const aboutSwitchover = `Performs a planned failover of MASTER through the holdfast that runs on this machine.
MASTER may be omitted if holdfast has only one master.

holdfast checks that a failover is safe, holds its clients' commands, and pauses all other
writes on the master, including those of other holdfasts. When the replicas have caught
up, it asks a Sentinel to fail over. Clients of holdfast notice only a pause, which ends
by itself if this holdfast dies.

The pause needs Redis 6.2 and the right to CLIENT PAUSE. Otherwise holdfast warns that
other writes may be lost. With --fence-writers, the old master rejects them (NOREPLICAS).
Its setting is restored afterwards, even if the switchover fails.

The old master becomes a replica just before the promotion, so that no node needs a full
copy of the data set. If holdfast's login may not do that, or with --late-demotion, it
becomes one afterwards.

holdfast refuses if the old master could not follow the new one, or if a switchover is
running on another machine. With --force or --if-local, it goes on in the first case and
waits in the second. Neither skips a check of the replicas' data.

With --to, the chosen node temporarily gets the lowest replica-priority. The Sentinels
take up to ten seconds to notice; clients are served normally during that time.

Exits with 0 if another node is the master, no acknowledged write was lost, and writes
work again (with --dry-run: if the checks pass). Exits with 1 if the master has not moved,
or if it has but the rest could not be confirmed; the last line says which. Exits with 3
if holdfast does not respond.`

const examplesSwitchover = `# Run only the checks:
holdfast switchover --dry-run
# Promote a specific replica:
holdfast switchover mymaster --to 10.0.0.2:6379
# Before you stop the node on port 6380 of this machine:
holdfast switchover --if-local=6380`

const portSyntaxHint = "to give --if-local a port, write --if-local=PORT without a space"

// switchoverCommand implements "holdfast switchover".
func switchoverCommand(flags *flag.FlagSet) action {
	to := flags.String("to", "", "the `node` to promote, as host:port or host; by default Sentinel chooses")
	var ifLocal localaddr.Condition
	flags.Bool("if-local", false, "for stop hooks: switch over only if the master runs on this machine (with --if-local=PORT: and has that port), and otherwise exit with 0; implies --force")
	flags.Lookup("if-local").Value = &ifLocal
	force := flags.Bool("force", false, "go on even if the old master could not follow the new one, and wait for another machine's switchover instead of failing")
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
		case st.PID == 0 && (*to != "" || ifLocal.Enabled):
			fmt.Fprintf(out.err, "holdfast: the holdfast at %s is an older version that would ignore --to and --if-local; nothing was changed\n", target)
			return exitFailure
		case ifLocal.Enabled && isNumber(master) && !slices.Contains(names, master):
			fmt.Fprintf(out.err, "holdfast: no master is named %s; %s\n", master, portSyntaxHint)
			return exitUsage
		case master == "" && len(names) == 1:
			master = names[0]
		case master == "":
			fmt.Fprintf(out.err, "holdfast: missing argument MASTER: this holdfast has %d masters; name one of them: %s\n", len(names), legible.Line(strings.Join(names, ", ")))
			return exitUsage
		}
		// Older versions refuse a port in if_local. They ignore force, but lack the checks that it skips.
		query := url.Values{
			"master": {master}, "to": {*to}, "if_local": {ifLocal.String()}, "force": {strconv.FormatBool(*force)}, "timeout": {timeout.String()},
			"dry_run": {strconv.FormatBool(*dryRun)}, "fence_writers": {strconv.FormatBool(*fence)}, "late_demotion": {strconv.FormatBool(*late)},
		}
		ctx, stop := signal.NotifyContext(ctx, syscall.SIGINT, syscall.SIGTERM)
		defer stop()
		outcome, err := control.Post(ctx, target, "/switchover?"+query.Encode(), out.out)
		if err != nil && ifLocal.Port != 0 && strings.Contains(err.Error(), "if_local") {
			err = fmt.Errorf("the holdfast at %s is an older version that accepts no port in --if-local; nothing was changed; run holdfast reload, or leave out the port", target)
		}
		return out.reportOutcome(target, outcome, err)
	})
}

func isNumber(text string) bool { return text != "" && strings.Trim(text, "0123456789") == "" }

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
