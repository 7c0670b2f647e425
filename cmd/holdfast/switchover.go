package main

import (
	"bufio"
	"context"
	"flag"
	"fmt"
	"net/http"
	"net/url"
	"os/signal"
	"strconv"
	"syscall"
	"time"

	"holdfast/health"
	"holdfast/legible"
	"holdfast/proxy"
	"holdfast/sentinel"
)

// newSwitchoverFunc returns a function that runs a switchover and lets it drain the commands in
// flight in p.
func newSwitchoverFunc(group *sentinel.Group, p *proxy.Proxy) func(context.Context, sentinel.Switchover) error {
	return func(ctx context.Context, opts sentinel.Switchover) error {
		opts.Drain = func(ctx context.Context) error { return p.WaitIdle(ctx, opts.Master) }
		return group.Switchover(ctx, opts)
	}
}

const aboutSwitchover = `Performs a planned failover of MASTER through the holdfast that runs on this machine.
holdfast checks that a failover can succeed, holds new commands, waits until commands in
flight have finished and the replicas have caught up, and then asks a Sentinel to fail
over. No acknowledged write is lost, and clients notice only a pause. If the switchover
fails, the old master keeps serving.

Only commands that pass through this holdfast are held. With --fence-writers, the old
master also rejects writes from all other clients (NOREPLICAS) during the switchover.
Its setting is restored afterwards, even if the switchover fails.

With --to, the chosen node temporarily gets the lowest replica-priority. The Sentinels
take up to ten seconds to notice; clients are served normally during that time.

Exits with 0 if another node is now the master (with --dry-run: if the checks pass), 1
if not, and 3 if holdfast does not respond.`

const examplesSwitchover = `# Run only the checks:
holdfast switchover mymaster --dry-run
# Promote a specific replica:
holdfast switchover mymaster --to 10.0.0.2:6379`

// switchoverCommand implements "holdfast switchover".
func switchoverCommand(flags *flag.FlagSet) action {
	resolveTarget := targetFlags(flags)
	to := flags.String("to", "", "the `node` to promote, as host:port or host; by default Sentinel chooses")
	ifLocal := flags.Bool("if-local", false, "switch over only if the master runs on this machine, and otherwise exit with 0; for stop hooks")
	dryRun := flags.Bool("dry-run", false, "run the checks without switching over")
	fence := flags.Bool("fence-writers", false, "make the old master reject writes from clients that bypass this holdfast")
	timeout := flags.Duration("timeout", 30*time.Second, "abort the switchover if it takes longer than this `duration`, from 1s to 5m")
	return func(ctx context.Context, master string, out streams) int {
		target, ok := resolveTarget(out)
		if !ok {
			return exitUsage
		}
		query := url.Values{
			"master": {master}, "to": {*to}, "if_local": {strconv.FormatBool(*ifLocal)}, "timeout": {timeout.String()},
			"dry_run": {strconv.FormatBool(*dryRun)}, "fence_writers": {strconv.FormatBool(*fence)},
		}
		ctx, stop := signal.NotifyContext(ctx, syscall.SIGINT, syscall.SIGTERM)
		defer stop()
		return postAndStream(ctx, target, "/switchover?"+query.Encode(), out)
	}
}

// postAndStream sends a POST request, prints the lines of the response as they arrive, and returns
// the exit code.
func postAndStream(ctx context.Context, target, path string, out streams) int {
	resp, err := httpRequest(ctx, http.MethodPost, "http://"+target+path)
	if err != nil {
		printUnreachable(target, err, out)
		return exitUnreachable
	}
	defer resp.Body.Close()
	lines := bufio.NewScanner(resp.Body)
	for lines.Scan() {
		fmt.Fprintln(out.out, legible.Line(lines.Text()))
	}
	switch err := lines.Err(); {
	case err != nil:
		fmt.Fprintf(out.err, "holdfast: the response from %s was interrupted: %v; check the result with holdfast status\n", target, err)
	case resp.StatusCode != http.StatusOK:
		fmt.Fprintf(out.err, "holdfast: %s returned HTTP %d %s\n", target, resp.StatusCode, http.StatusText(resp.StatusCode))
	case resp.Trailer.Get(health.OutcomeTrailer) == health.OutcomeFailed:
		// The last line of the response was the error.
	case resp.Trailer.Get(health.OutcomeTrailer) != health.OutcomeDone:
		fmt.Fprintf(out.err, "holdfast: %s did not report whether the request succeeded\n", target)
	default:
		return exitOK
	}
	return exitFailure
}
