package sentinel

import (
	"fmt"
	"time"
)

// logEntry is a log message from the state machine. View changes are logged separately.
type logEntry struct {
	warn bool   // the message needs an operator's attention
	kind string // messages with the same kind and text are rate-limited
	text string

	durationKey string // log key of duration, ending in _ms; "" if the message has none
	duration    time.Duration
}

// setDuration adds a duration to the message, which is logged in milliseconds.
func (e *logEntry) setDuration(key string, d time.Duration) { e.durationKey, e.duration = key, d }

// String returns the text, followed by the duration if there is one.
func (e logEntry) String() string {
	if e.durationKey == "" {
		return e.text
	}
	return fmt.Sprintf("%s %s=%d", e.text, e.durationKey, e.duration.Milliseconds())
}

// Log levels for queueLog.
const (
	levelInfo = false
	levelWarn = true
)

// queueLog queues a message for the Tracker to log. The result is valid until the next call.
func (m *stateMachine) queueLog(warn bool, kind, format string, args ...any) *logEntry {
	m.logQueue = append(m.logQueue, logEntry{warn: warn, kind: kind, text: fmt.Sprintf(format, args...)})
	return &m.logQueue[len(m.logQueue)-1]
}

// plural formats a count with its noun: "1 key", "2 keys".
func plural[N int | int64](n N, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}
