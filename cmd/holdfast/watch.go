package main

import (
	"context"
	"fmt"
	"os/signal"
	"strings"
	"syscall"
	"time"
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
func watch(ctx context.Context, out streams, show func(context.Context, streams) int) int {
	ctx, stop := signal.NotifyContext(ctx, syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	tick := time.Tick(watchInterval)
	for {
		if terminalSize(out).rows == 0 {
			show(ctx, out)
		} else {
			var text strings.Builder
			if show(ctx, streams{&text, &text}); ctx.Err() == nil { // otherwise the previous output stays
				lines := fitLines(text.String(), max(terminalSize(out).rows, 1))
				fmt.Fprint(out.out, disableLineWrap, cursorHome, strings.Join(lines, clearToLineEnd+"\r\n"), clearToLineEnd, clearToScreenEnd, enableLineWrap)
			}
		}
		select {
		case <-tick:
		case <-ctx.Done():
			fmt.Fprintln(out.out)
			return exitOK
		}
	}
}

// fitLines splits text into at most rows lines. If it has more, the last line says how many.
func fitLines(text string, rows int) []string {
	lines := strings.Split(strings.TrimRight(text, "\n"), "\n")
	if len(lines) <= rows {
		return lines
	}
	return append(lines[:rows-1], fmt.Sprintf("... %d more lines; run without --watch to see them", len(lines)-rows+1))
}
