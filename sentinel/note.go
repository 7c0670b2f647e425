package sentinel

import "fmt"

// logEntry is a message for the log, in addition to changes of the View.
type logEntry struct {
	warn bool   // an operator should act on it
	kind string // messages of the same kind and text are logged seldom
	text string
}

// Levels of a note.
const (
	levelInfo = false
	levelWarn = true
)

// queueLog adds a note.
func (m *stateMachine) queueLog(warn bool, kind, format string, args ...any) {
	m.logQueue = append(m.logQueue, logEntry{warn: warn, kind: kind, text: fmt.Sprintf(format, args...)})
}
