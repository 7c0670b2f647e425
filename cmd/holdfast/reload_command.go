package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"net/http"
	"syscall"
	"time"

	"holdfast/health"
	"holdfast/legible"
)

const aboutReload = `Makes the running holdfast on this machine start the program on disk, with the present
configuration. It takes over all clients, which notice nothing. HUP does the same; this
command waits and reports the result.

Exit code 0: the new process serves; 1: it failed, and nothing has changed; 3: holdfast
does not answer (any more).`

// reloadCommand implements "holdfast reload".
func reloadCommand(flags *flag.FlagSet) action {
	resolveTarget := targetFlags(flags)
	return func(ctx context.Context, _ string, out streams) int {
		target, ok := resolveTarget(out)
		if !ok {
			return exitUsage
		}
		body, code, ok := fetch(ctx, target, "/status", out)
		if !ok {
			return code
		}
		var before health.Status
		if err := json.Unmarshal(body, &before); err != nil {
			fmt.Fprintf(out.err, "holdfast: the answer of %s is not a status: %v\n", target, err)
			return exitFailure
		}
		requestedAt := time.Now()
		resp, err := httpRequest(ctx, http.MethodPost, "http://"+target+"/reload")
		if err != nil {
			fmt.Fprintln(out.err, "holdfast:", err)
			return exitUnreachable
		}
		resp.Body.Close()
		if resp.StatusCode == http.StatusNotFound && before.Masters != nil {
			fmt.Fprintf(out.err, "holdfast: the version that runs at %s (%s) cannot reload and needs a restart; nothing has changed\n",
				target, legible.Line(before.Version))
			return exitFailure
		}
		if resp.StatusCode != http.StatusAccepted {
			fmt.Fprintf(out.err, "holdfast: %s answered %d %s\n", target, resp.StatusCode, http.StatusText(resp.StatusCode))
			return exitFailure
		}
		return awaitReload(ctx, target, requestedAt, before.PID, out)
	}
}

// awaitReload polls /status until a process started after requestedAt has taken over, or a reload
// that began after requestedAt has failed. A reload that was already in progress is ignored,
// because another one follows it.
func awaitReload(ctx context.Context, target string, requestedAt time.Time, oldPID int, out streams) int {
	timeout := 2 * (startTimeout + 3*replyTimeout) // worst case for two consecutive reloads
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for ctx.Err() == nil {
		var current health.Status
		code, body, err := httpGet(ctx, "http://"+target+"/status")
		if errors.Is(err, syscall.ECONNREFUSED) {
			fmt.Fprintf(out.err, "holdfast: %s does not answer any more: holdfast has ended, or has another health.address now\n", target)
			return exitUnreachable
		}
		if err == nil && code == http.StatusOK && json.Unmarshal(body, &current) == nil {
			r := current.Reload
			switch {
			case current.Since.After(requestedAt) && !r.TookOver.IsZero():
				fmt.Fprintf(out.out, "process %d (%s) has taken over from %d: %d clients have come along, the longest waited %s\n", current.PID,
					legible.Line(current.Version), oldPID, r.Clients, time.Duration(r.Longest*float64(time.Second)).Round(100*time.Microsecond))
				if r.Stayed > 0 {
					fmt.Fprintf(out.out, "%d clients stay with process %d for now; its log says why\n", r.Stayed, oldPID)
				}
				return exitOK
			case cmp.Or(r.Began, r.Failed).After(requestedAt): // older releases do not report Began
				fmt.Fprintf(out.err, "holdfast: nothing has changed, process %d serves on: %s\n", current.PID, legible.Line(r.Fault))
				return exitFailure
			}
		}
		select {
		case <-ctx.Done():
		case <-time.After(pollInterval):
		}
	}
	fmt.Fprintf(out.err, "holdfast: %s has not said within %s what came of it; its log does\n", target, timeout)
	return exitFailure
}
