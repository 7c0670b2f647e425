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
	return func(ctx context.Context, o sentinel.Switchover) error {
		o.Drain = func(ctx context.Context) error { return p.WaitIdle(ctx, o.Master) }
		return group.Switchover(ctx, o)
	}
}

const aboutSwitchover = `Makes another node the master, by way of a running holdfast on this machine. It checks
that this can work, holds all commands, waits until those in flight are answered and
the replicas have everything, and tells a Sentinel to fail over. No acknowledged write
is lost, and clients notice only a pause. After a failure the old master serves on.

Only commands through this holdfast are held. With --fence-writers the old master
refuses writes of all other clients meanwhile (NOREPLICAS). That setting is restored
in any case.

With --to, the node gets the lowest replica-priority meanwhile. Sentinels notice that
within ten seconds, and clients are served until then.

Exit code 0: another node is master or, with --dry-run, could be; otherwise 1.`

// switchoverCommand implements "holdfast switchover".
func switchoverCommand(flags *flag.FlagSet) action {
	resolveTarget := targetFlags(flags)
	to := flags.String("to", "", "the `node` that is to be master, host:port or host; without it Sentinel chooses")
	ifLocal := flags.Bool("if-local", false, "do nothing, and succeed, unless the master runs on this machine: for stop hooks")
	dryRun := flags.Bool("dry-run", false, "only check whether it can work")
	fence := flags.Bool("fence-writers", false, "also hold off writers that do not come through this holdfast")
	timeout := flags.Duration("timeout", 30*time.Second, "for the whole of it, a `time` from 1s to 5m")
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
		fmt.Fprintln(out.err, "holdfast:", err)
		return exitUnreachable
	}
	defer resp.Body.Close()
	lines := bufio.NewScanner(resp.Body)
	for lines.Scan() {
		fmt.Fprintln(out.out, legible.Line(lines.Text()))
	}
	switch err := lines.Err(); {
	case err != nil:
		fmt.Fprintf(out.err, "holdfast: %s: the answer ended early; holdfast undoes what it has changed: %v\n", target, err)
	case resp.StatusCode != http.StatusOK:
		fmt.Fprintf(out.err, "holdfast: %s answered %d %s\n", target, resp.StatusCode, http.StatusText(resp.StatusCode))
	case resp.Trailer.Get(health.OutcomeTrailer) != health.OutcomeDone:
		fmt.Fprintf(out.err, "holdfast: %s: the request was not completed\n", target)
	default:
		return exitOK
	}
	return exitFailure
}
