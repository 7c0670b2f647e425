package main

import (
	"strings"
	"sync"
	"testing"
	"time"
)

// testTimeout limits every wait in these tests. The waits normally take far less.
const testTimeout = 30 * time.Second

const pollInterval = 100 * time.Millisecond

// logBuffer collects log output and lets tests wait for specific lines.
type logBuffer struct {
	mu      sync.Mutex
	text    strings.Builder
	written chan struct{} // closed at the next write
}

func newLogBuffer() *logBuffer { return &logBuffer{written: make(chan struct{})} }

func (l *logBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	close(l.written)
	l.written = make(chan struct{})
	return l.text.Write(p)
}

func (l *logBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}

// await waits for the first line that contains all substrings, and returns it.
func (l *logBuffer) await(t *testing.T, substrings ...string) string {
	t.Helper()
	return l.awaitAfter(t, 0, substrings...)
}

// awaitAfter is like await, but skips the first n matching lines.
func (l *logBuffer) awaitAfter(t *testing.T, n int, substrings ...string) string {
	t.Helper()
	timeout := time.NewTimer(testTimeout)
	defer timeout.Stop()
	for {
		l.mu.Lock()
		written := l.written
		l.mu.Unlock()
		if found := l.matching(substrings...); len(found) > n {
			return found[n]
		}
		select {
		case <-written:
		case <-timeout.C:
			t.Fatalf("timed out waiting for a log line with %q after %d earlier matches:\n%s", substrings, n, l)
		}
	}
}

// matching returns the lines that contain all substrings.
func (l *logBuffer) matching(substrings ...string) (found []string) {
next:
	for line := range strings.Lines(l.String()) {
		for _, substr := range substrings {
			if !strings.Contains(line, substr) {
				continue next
			}
		}
		found = append(found, line)
	}
	return found
}
