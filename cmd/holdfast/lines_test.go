package main

import (
	"strings"
	"sync"
	"testing"
	"time"
)

// testTimeout bounds every wait of these tests; what is awaited takes moments.
const testTimeout = 30 * time.Second

// logBuffer is a log that tests can wait for.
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

// await returns the first line that has all these words.
func (l *logBuffer) await(t *testing.T, substrings ...string) string {
	t.Helper()
	return l.awaitAfter(t, 0, substrings...)
}

// awaitAfter returns the first line that has all these words and comes after n others that do.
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
			t.Fatalf("the log does not say %q more than %d times:\n%s", substrings, n, l)
		}
	}
}

// matching returns the lines that have all these words.
func (l *logBuffer) matching(substrings ...string) (found []string) {
next:
	for line := range strings.Lines(l.String()) {
		for _, w := range substrings {
			if !strings.Contains(line, w) {
				continue next
			}
		}
		found = append(found, line)
	}
	return found
}
