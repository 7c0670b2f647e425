package machine

import (
	"fmt"
	"time"
)

// LogEntry is a log message from the state machine. View changes are logged separately.
type LogEntry struct {
	Warn bool   // the message needs an operator's attention
	Kind string // messages with the same kind and text are rate-limited
	Text string

	DurationKey string // log key of duration, ending in _ms; "" if the message has none
	Duration    time.Duration
}

// setDuration adds a duration to the message, which is logged in milliseconds.
func (e *LogEntry) setDuration(key string, d time.Duration) { e.DurationKey, e.Duration = key, d }

// String returns the text, followed by the duration if there is one.
func (e LogEntry) String() string {
	if e.DurationKey == "" {
		return e.Text
	}
	return fmt.Sprintf("%s %s=%d", e.Text, e.DurationKey, e.Duration.Milliseconds())
}

// Log levels for queueLog.
const (
	levelInfo = false
	levelWarn = true
)

// queueLog queues a message for the Tracker to log. The result is valid until the next call.
func (m *Machine) queueLog(warn bool, kind, format string, args ...any) *LogEntry {
	m.logQueue = append(m.logQueue, LogEntry{Warn: warn, Kind: kind, Text: fmt.Sprintf(format, args...)})
	return &m.logQueue[len(m.logQueue)-1]
}
