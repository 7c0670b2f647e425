package sentinel

import "fmt"

// logEntry is a log message from the state machine. View changes are logged separately.
type logEntry struct {
	warn bool   // the message needs an operator's attention
	kind string // messages with the same kind and text are rate-limited
	text string
}

// Log levels for queueLog.
const (
	levelInfo = false
	levelWarn = true
)

// queueLog queues a message for the Tracker to log.
func (m *stateMachine) queueLog(warn bool, kind, format string, args ...any) {
	m.logQueue = append(m.logQueue, logEntry{warn: warn, kind: kind, text: fmt.Sprintf(format, args...)})
}
