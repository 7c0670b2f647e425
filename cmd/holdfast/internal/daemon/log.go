package daemon

import (
	"bytes"
	"io"
	"os"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"holdfast/config"
	"holdfast/legible"
)

// newLog creates the configured logger. The caller must close the returned queue.
func newLog(cfg config.Log, stderr io.Writer) (zerolog.Logger, *logQueue) {
	zerolog.TimeFieldFormat = "2006-01-02T15:04:05.000Z07:00"
	level, err := zerolog.ParseLevel(cfg.Level)
	if err != nil {
		level = zerolog.InfoLevel // config accepts only valid levels
	}
	terminal := isTerminal(stderr)
	if cfg.Format == "console" || cfg.Format == "auto" && terminal {
		stderr = zerolog.ConsoleWriter{Out: stderr, NoColor: !terminal, TimeFormat: "15:04:05.000", FormatPrepare: sanitizeLogFields}
	} else {
		stderr = escapingWriter{stderr}
	}
	q := &logQueue{lines: make(chan []byte, maxQueuedLines), closing: make(chan struct{}), closed: make(chan struct{})}
	go q.run(stderr)
	return zerolog.New(q).Level(level).With().Timestamp().Logger(), q
}

// escapingWriter escapes every character in a JSON log line that could control a terminal. JSON
// itself requires escaping only some of them.
type escapingWriter struct{ io.Writer }

func (w escapingWriter) Write(line []byte) (int, error) {
	_, err := w.Writer.Write(legible.JSON(line))
	return len(line), err
}

// sanitizeLogFields removes unprintable characters from the message and from nested fields, which
// may contain text from other programs. The console writer escapes only top-level string fields.
func sanitizeLogFields(line map[string]any) error {
	for key, value := range line {
		switch value := value.(type) {
		case string:
			if key == zerolog.MessageFieldName {
				line[key] = legible.Line(value)
			}
		case map[string]any:
			for key, nested := range value {
				if text, ok := nested.(string); ok {
					value[key] = legible.Line(text)
				}
			}
		}
	}
	return nil
}

// isTerminal reports whether w is a terminal.
func isTerminal(w io.Writer) bool {
	f, ok := w.(*os.File)
	if !ok {
		return false
	}
	info, err := f.Stat()
	return err == nil && info.Mode()&os.ModeCharDevice != 0
}

// maxQueuedLines is the capacity of the log queue.
const maxQueuedLines = 1024

// logQueue makes logging non-blocking: the event loops write to the log, and the reader of stderr
// may be slow, blocked or gone. If the queue is full, lines are dropped and counted. zerolog's own
// ring buffer is not used because it can delay the last line until the next one is written.
type logQueue struct {
	lines        chan []byte
	dropped      atomic.Uint64 // since the last warning
	totalDropped atomic.Uint64 // since startup
	closing      chan struct{}
	closed       chan struct{}
}

// Write never blocks and never fails.
func (q *logQueue) Write(line []byte) (int, error) {
	select {
	case q.lines <- bytes.Clone(line): // zerolog reuses its buffer
	default:
		q.dropped.Add(1)
		q.totalDropped.Add(1)
	}
	return len(line), nil
}

// run writes queued lines to w until the queue is closed and empty.
func (q *logQueue) run(w io.Writer) {
	defer close(q.closed)
	for {
		select {
		case line := <-q.lines:
			_, _ = w.Write(line) // there is nowhere to report an error
			if n := q.dropped.Swap(0); n > 0 {
				log := zerolog.New(w).With().Timestamp().Logger()
				log.Warn().Uint64("lines", n).Msg("dropped log lines because stderr is not read fast enough")
			}
		case <-q.closing:
			if len(q.lines) == 0 {
				return
			}
		}
	}
}

// close flushes the remaining lines. It gives up after a second if the reader is blocked.
func (q *logQueue) close() {
	close(q.closing)
	select {
	case <-q.closed:
	case <-time.After(time.Second):
	}
}
