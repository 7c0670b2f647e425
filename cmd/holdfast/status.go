package main

import (
	"context"
	"flag"
	"fmt"
	"io"
	"strings"

	"holdfast/cmd/holdfast/internal/control"
	"holdfast/health"
	"holdfast/legible"
)

const aboutStatus = `Shows the state of a running holdfast: current problems, masters, listeners, Sentinels,
clients and recent failovers.

Exits with 0 if holdfast is ready, 1 if it is not, and 3 if no holdfast responds.`

const examplesStatus = `holdfast status
# Watch holdfast on another machine:
holdfast status -a 10.0.0.1:9121 --watch`

// statusCommand implements "holdfast status".
func statusCommand(flags *flag.FlagSet) action {
	return targetAction(flags, displayRequest(flags, "/status", func(w io.Writer, st *health.Status) error { return st.WriteText(w) },
		func(st *health.Status) bool { return st.Ready }))
}

// displayRequest returns a request that fetches path and prints it as text or JSON, once or every
// second. The exit code is exitFailure if healthy is not nil and returns false.
func displayRequest[T any](flags *flag.FlagSet, path string, writeText func(io.Writer, T) error, healthy func(T) bool) request {
	asJSON := flags.Bool("json", false, "print JSON instead of text")
	watching := flags.Bool("watch", false, "refresh every second until interrupted")
	return func(ctx context.Context, target, _ string, out streams) int {
		showOnce := func(ctx context.Context, out streams) int {
			content, body, err := control.Fetch[T](ctx, target, path)
			switch {
			case ctx.Err() != nil:
				return exitFailure
			case err == nil && *asJSON:
				_, err = out.out.Write(legible.JSON(body))
			case err == nil:
				err = writeText(out.out, content)
			}
			if err == nil && healthy != nil && !healthy(content) {
				return exitFailure
			}
			return out.report(err)
		}
		if *watching {
			return watch(ctx, out, showOnce)
		}
		return showOnce(ctx, out)
	}
}

const aboutReady = `Checks whether a running holdfast can serve clients. If it cannot, prints the reasons.

Exits with 0 if holdfast is ready, 1 if it is not, and 3 if no holdfast responds.`

const examplesReady = `holdfast ready -c /etc/holdfast/holdfast.yaml`

const aboutHealth = `Checks whether a running holdfast is alive, regardless of Redis and the Sentinels.

Exits with 0 if holdfast is alive, 1 if it is stalled, and 3 if no holdfast responds.`

const examplesHealth = `holdfast health -a 127.0.0.1:9121`

// probeCommand returns a command that prints the result of the health probe at path.
func probeCommand(path string) func(*flag.FlagSet) action {
	return func(flags *flag.FlagSet) action {
		return targetAction(flags, func(ctx context.Context, target, _ string, out streams) int {
			ok, body, err := control.Probe(ctx, target, path)
			if err != nil {
				return out.report(err)
			}
			w, exit := out.out, exitOK
			if !ok {
				w, exit = out.err, exitFailure
			}
			for line := range strings.Lines(string(body)) {
				fmt.Fprintln(w, legible.Line(strings.TrimSpace(line)))
			}
			return exit
		})
	}
}
