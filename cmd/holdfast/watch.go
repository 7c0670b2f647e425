package main

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

const watchInterval = time.Second

// ANSI terminal control sequences.
const (
	cursorHome       = "\x1b[H"
	clearToLineEnd   = "\x1b[K"
	clearToScreenEnd = "\x1b[J"
	disableLineWrap  = "\x1b[?7l"
	enableLineWrap   = "\x1b[?7h"
)

// watch calls show once a second until it is interrupted. On a terminal, each output replaces
// the previous one, errors included.
func watch(ctx context.Context, out streams, show func(streams) int) int {
	ctx, stop := signal.NotifyContext(ctx, syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	tick := time.NewTicker(watchInterval)
	defer tick.Stop()
	for {
		if rows := terminalHeight(out); rows == 0 {
			show(out)
		} else {
			var text strings.Builder
			show(streams{&text, &text})
			lines := strings.Split(strings.TrimRight(text.String(), "\n"), "\n")
			lines = lines[:min(len(lines), rows)]
			fmt.Fprint(out.out, disableLineWrap, cursorHome, strings.Join(lines, clearToLineEnd+"\r\n"), clearToLineEnd, clearToScreenEnd, enableLineWrap)
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			fmt.Fprintln(out.out)
			return exitOK
		}
	}
}

// terminalHeight returns the number of rows of the terminal that out writes to, or 0 if it is not a
// terminal.
func terminalHeight(out streams) int {
	f, ok := out.out.(*os.File)
	if !ok {
		return 0
	}
	size, err := unix.IoctlGetWinsize(int(f.Fd()), unix.TIOCGWINSZ)
	if err != nil {
		return 0
	}
	return int(size.Row)
}
