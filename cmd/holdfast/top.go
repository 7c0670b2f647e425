package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"io"
	"maps"
	"os"
	"slices"

	"golang.org/x/sys/unix"

	"holdfast/cmd/holdfast/internal/control"
	"holdfast/internal/clientload"
	"holdfast/legible"
)

const aboutTop = `Shows which clients cause the load on a running holdfast: their commands, bytes, errors
and new connections per second, by client name, source host, Redis user and library.
The figures are averages over the last 5 seconds, and include clients that have closed.

Rows are sorted by share: that of all bytes, or of all commands and connections,
whichever is larger.

In a terminal, it refreshes every second until interrupted. Into a pipe or with --json,
it prints all rows once.`

const examplesTop = `holdfast top
# Use the whole window for the source hosts:
holdfast top --by host
# Sample keys for 2 seconds at a time:
holdfast top --keys`

// topView fetches what one refresh of top shows. It may take a while, and returns early if ctx is done.
type topView func(ctx context.Context, target string) (topFrame, error)

// topFrame is what one refresh shows.
type topFrame struct {
	json []byte
	// writeText writes the frame for a window of this size, which is zero for a pipe.
	writeText func(w io.Writer, size windowSize) error
}

// windowSize is the size of a terminal in characters.
type windowSize struct{ columns, rows int }

// topCommand implements "holdfast top".
func topCommand(flags *flag.FlagSet) action {
	asJSON := flags.Bool("json", false, "print JSON instead of text")
	keys := flags.Bool("keys", false, "show the hottest and the largest keys instead; works only on the machine where holdfast runs")
	var by string
	flags.Func("by", "show only the table for this `property`: "+groupingChoices, func(value string) error {
		if by = value; !slices.Contains(clientload.GroupingNames[:], by) {
			return errors.New("use " + groupingChoices)
		}
		return nil
	})
	return targetAction(flags, func(ctx context.Context, target, _ string, out streams) int {
		view := clientsView(by)
		if *keys && by != "" {
			out.report(errors.New("--by selects a table of clients, and --keys shows keys instead; use only one of them"))
			return exitUsage
		} else if *keys {
			view = keysView
		}
		if !*asJSON && terminalSize(out).rows > 0 {
			return refreshTop(ctx, target, view, out)
		}
		frame, err := view(ctx, target)
		switch {
		case err == nil && *asJSON:
			_, err = out.out.Write(legible.JSON(frame.json))
		case err == nil:
			err = frame.writeText(out.out, windowSize{})
		}
		return out.report(err)
	})
}

const groupingChoices = "name, host, user or library"

// clientsView shows the load by one property of the clients, or by each if by is empty.
func clientsView(by string) topView {
	return func(ctx context.Context, target string) (topFrame, error) {
		report, body, err := control.Fetch[clientload.Report](ctx, target, "/top")
		if err == nil && by != "" {
			maps.DeleteFunc(report.By, func(name string, _ []clientload.Row) bool { return name != by })
			body, err = json.MarshalIndent(report, "", "  ")
			body = append(body, '\n')
		}
		return topFrame{body, func(w io.Writer, size windowSize) error { return report.WriteText(w, size.columns, size.rows) }}, err
	}
}

// refreshTop shows view at most once a second, until it is interrupted.
func refreshTop(ctx context.Context, target string, view topView, terminal streams) int {
	return watch(ctx, terminal, func(ctx context.Context, out streams) int {
		frame, err := view(ctx, target)
		if err == nil {
			err = frame.writeText(out.out, terminalSize(terminal))
		}
		return out.report(err)
	})
}

// terminalSize returns the size of the terminal that out writes to, or zero if it is not a terminal.
func terminalSize(out streams) windowSize {
	f, ok := out.out.(*os.File)
	if !ok {
		return windowSize{}
	}
	size, err := unix.IoctlGetWinsize(int(f.Fd()), unix.TIOCGWINSZ)
	if err != nil {
		return windowSize{}
	}
	return windowSize{int(size.Col), int(size.Row)}
}
