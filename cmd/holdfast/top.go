package main

import (
	"context"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"holdfast/cmd/holdfast/internal/control"
	"holdfast/health"
	"holdfast/legible"
	"holdfast/proxy"
)

const aboutTop = `Shows which clients cause the load on a running holdfast.

In a terminal, it refreshes every second. Into a pipe or with --json, it prints once.`

const examplesTop = `holdfast top`

// topView fetches what one refresh of top shows. It may take a while, and returns early if ctx is done.
type topView func(ctx context.Context, target string) (topFrame, error)

// topFrame is what one refresh shows.
type topFrame struct {
	json []byte
	// writeText writes the frame for a window of this size, which is zero for a pipe. What does not
	// fit is cut off.
	writeText func(w io.Writer, size windowSize) error
}

// windowSize is the size of a terminal in characters.
type windowSize struct{ columns, rows int }

// topCommand implements "holdfast top".
func topCommand(flags *flag.FlagSet) action {
	asJSON := flags.Bool("json", false, "print JSON instead of text")
	return targetAction(flags, func(ctx context.Context, target, _ string, out streams) int {
		view := topView(clientsView)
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

func clientsView(ctx context.Context, target string) (topFrame, error) {
	clients, body, err := control.Fetch[[]proxy.ClientStats](ctx, target, "/clients")
	return topFrame{body, func(w io.Writer, _ windowSize) error { return health.WriteClients(w, clients) }}, err
}

// refreshTop shows view at most once a second, until it is interrupted.
func refreshTop(ctx context.Context, target string, view topView, out streams) int {
	ctx, stop := signal.NotifyContext(ctx, syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	for tick := time.Tick(watchInterval); ; {
		var text strings.Builder
		frame, err := view(ctx, target)
		if err == nil {
			err = frame.writeText(&text, terminalSize(out))
		}
		streams{&text, &text}.report(err)
		if ctx.Err() == nil {
			lines := fitLines(text.String(), max(terminalSize(out).rows, 1))
			fmt.Fprint(out.out, disableLineWrap, cursorHome, strings.Join(lines, clearToLineEnd+"\r\n"), clearToLineEnd, clearToScreenEnd, enableLineWrap)
		}
		select {
		case <-tick:
		case <-ctx.Done():
			fmt.Fprintln(out.out)
			return exitOK
		}
	}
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
