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

// reloading is the command reload.
func reloading(set *flag.FlagSet) action {
	whom := instance(set)
	return func(ctx context.Context, _ string, out streams) int {
		target, ok := whom(out)
		if !ok {
			return misusage
		}
		body, code, ok := fetch(ctx, target, "/status", out)
		if !ok {
			return code
		}
		var before health.Status
		if err := json.Unmarshal(body, &before); err != nil {
			fmt.Fprintf(out.err, "holdfast: the answer of %s is not a status: %v\n", target, err)
			return failed
		}
		asked := time.Now()
		answer, err := send(ctx, http.MethodPost, "http://"+target+"/reload")
		if err != nil {
			fmt.Fprintln(out.err, "holdfast:", err)
			return unreached
		}
		answer.Body.Close()
		if answer.StatusCode == http.StatusNotFound && before.Masters != nil {
			fmt.Fprintf(out.err, "holdfast: the version that runs at %s (%s) cannot reload and needs a restart; nothing has changed\n",
				target, legible.Line(before.Version))
			return failed
		}
		if answer.StatusCode != http.StatusAccepted {
			fmt.Fprintf(out.err, "holdfast: %s answered %d %s\n", target, answer.StatusCode, http.StatusText(answer.StatusCode))
			return failed
		}
		return awaitReload(ctx, target, asked, before.PID, out)
	}
}

// awaitReload polls the status until a process that was started after asked reports that it has taken
// over, or the present one that a reload failed which began after that. If one had begun before, another
// follows.
func awaitReload(ctx context.Context, target string, asked time.Time, before int, out streams) int {
	reloadTime := 2 * (startTime + 3*exchangeTime) // the longest time for two successors to start and take over clients
	ctx, cancel := context.WithTimeout(ctx, reloadTime)
	defer cancel()
	for ctx.Err() == nil {
		var now health.Status
		code, body, err := get(ctx, "http://"+target+"/status")
		if errors.Is(err, syscall.ECONNREFUSED) {
			fmt.Fprintf(out.err, "holdfast: %s does not answer any more: holdfast has ended, or has another health.address now\n", target)
			return unreached
		}
		if err == nil && code == http.StatusOK && json.Unmarshal(body, &now) == nil {
			r := now.Reload
			switch {
			case now.Since.After(asked) && !r.TookOver.IsZero():
				fmt.Fprintf(out.out, "process %d (%s) has taken over from %d: %d clients have come along, the longest waited %s\n", now.PID,
					legible.Line(now.Version), before, r.Clients, time.Duration(r.Longest*float64(time.Second)).Round(100*time.Microsecond))
				if r.Stayed > 0 {
					fmt.Fprintf(out.out, "%d clients stay with process %d for now; its log says why\n", r.Stayed, before)
				}
				return fine
			case cmp.Or(r.Began, r.Failed).After(asked): // an older version does not say when it began
				fmt.Fprintf(out.err, "holdfast: nothing has changed, process %d serves on: %s\n", now.PID, legible.Line(r.Fault))
				return failed
			}
		}
		select {
		case <-ctx.Done():
		case <-time.After(lookAgain):
		}
	}
	fmt.Fprintf(out.err, "holdfast: %s has not said within %s what came of it; its log does\n", target, reloadTime)
	return failed
}
