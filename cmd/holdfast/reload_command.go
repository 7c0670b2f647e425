package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"time"

	"holdfast/cmd/holdfast/internal/control"
	"holdfast/cmd/holdfast/internal/daemon"
	"holdfast/cmd/holdfast/internal/peer"
	"holdfast/health"
	"holdfast/legible"
)

const aboutReload = `Tells the holdfast that runs on this machine to start the installed binary, which reads
the configuration again and takes over all clients without disconnecting them. SIGHUP
does the same, but this command waits and reports the result.

Exit codes:
  0  the new process is serving
  1  the reload failed; the old process is still serving
  3  holdfast does not respond, or stopped responding`

const examplesReload = `holdfast reload -c /etc/holdfast/holdfast.yaml`

const sighupHint = "holdfast: nothing was reloaded. If holdfast runs without a reachable health.address, send it SIGHUP instead: " +
	"kill -HUP PID, or systemctl kill --kill-who=main -s HUP holdfast"

// reloadCommand implements "holdfast reload".
func reloadCommand(flags *flag.FlagSet) action {
	resolveTarget := targetFlags(flags)
	return func(ctx context.Context, _ string, out streams) int {
		target, ok := resolveTarget(out)
		if !ok {
			fmt.Fprintln(out.err, sighupHint)
			return exitUsage
		}
		before, _, err := control.Fetch[health.Status](ctx, target, "/status")
		if err != nil {
			code := out.report(err)
			fmt.Fprintln(out.err, sighupHint)
			return code
		}
		requestedAt := time.Now()
		if _, err := control.Post(ctx, target, "/reload", io.Discard); errors.Is(err, control.ErrUnsupported) {
			fmt.Fprintf(out.err, "holdfast: the version running at %s (%s) cannot reload and needs a restart; it is still serving\n",
				target, legible.Line(before.Version))
			return exitFailure
		} else if err != nil {
			return out.report(err)
		}
		return awaitReload(ctx, target, requestedAt, before.PID, out)
	}
}

// awaitReload polls /status until a process started after requestedAt has taken over, or a reload
// that began after requestedAt has failed. A reload that was already in progress is ignored,
// because another one follows it.
func awaitReload(ctx context.Context, target string, requestedAt time.Time, oldPID int, out streams) int {
	timeout := 2 * (daemon.StartTimeout + 3*daemon.ReplyTimeout) // worst case for two consecutive reloads
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for ctx.Err() == nil {
		current, _, err := control.Fetch[health.Status](ctx, target, "/status")
		if errors.Is(err, control.ErrNothingListens) {
			fmt.Fprintf(out.err, "holdfast: %s stopped responding: holdfast has exited, or its health.address has changed\n", target)
			return exitUnreachable
		}
		if err == nil {
			r := current.Reload
			switch {
			case current.Since.After(requestedAt) && !r.TookOver.IsZero():
				fmt.Fprintf(out.out, "process %d (%s) has taken over from process %d: %s handed over, longest wait %s\n", current.PID,
					legible.Line(current.Version), oldPID, peer.FormatClients(r.Clients), time.Duration(r.Longest*float64(time.Second)).Round(100*time.Microsecond))
				if r.Stayed > 0 {
					fmt.Fprintf(out.out, "process %d is still serving %s; see its log for the reason\n", oldPID, peer.FormatClients(r.Stayed))
				}
				return exitOK
			case cmp.Or(r.Began, r.Failed).After(requestedAt): // older releases do not report Began
				fmt.Fprintf(out.err, "holdfast: reload failed; process %d is still serving: %s\n", current.PID, legible.Line(r.Fault))
				return exitFailure
			}
		}
		select {
		case <-ctx.Done():
		case <-time.After(100 * time.Millisecond):
		}
	}
	fmt.Fprintf(out.err, "holdfast: %s did not report the result of the reload within %s; see its log\n", target, timeout)
	return exitFailure
}
