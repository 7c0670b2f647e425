package daemon

import (
	"errors"
	"strconv"
	"strings"
	"testing"

	"github.com/rs/zerolog"

	"holdfast/config"
	"holdfast/legible"
)

// blockedWriter blocks every write until unblock is closed.
type blockedWriter struct {
	*strings.Builder
	unblock chan struct{}
}

func (w blockedWriter) Write(p []byte) (int, error) {
	<-w.unblock
	return w.Builder.Write(p)
}

func TestBlockedLogReaderDoesNotBlockLogging(t *testing.T) {
	reader := blockedWriter{new(strings.Builder), make(chan struct{})}
	log, queue := newLog(config.Log{Level: "info", Format: "json"}, reader)
	const lines = maxQueuedLines + 100
	for i := range lines {
		log.Info().Int("number", i).Msg("said")
	}
	queue.close() // gives up after a second
	close(reader.unblock)
	<-queue.closed
	for _, want := range []string{"dropped log lines", `"number":` + strconv.Itoa(maxQueuedLines-1) + ","} {
		if !strings.Contains(reader.String(), want) {
			t.Errorf("the log lacks %s", want)
		}
	}
	if dropped := lines - strings.Count(reader.String(), `"message":"said"`); dropped < 99 || dropped > 100 {
		t.Errorf("%d of %d lines were dropped", dropped, lines)
	}
}

func TestLogHonorsFormatAndLevel(t *testing.T) {
	for _, c := range []struct{ format, want string }{
		{"json", `"level":"warn"`}, {"auto", `"level":"warn"`}, {"console", "WRN"},
	} {
		out := new(strings.Builder)
		log, queue := newLog(config.Log{Level: "warn", Format: c.format}, out)
		log.Info().Msg("too quiet")
		log.Warn().Msg("heard")
		queue.close()
		<-queue.closed
		if output := out.String(); !strings.Contains(output, c.want) || strings.Contains(output, "quiet") || strings.Contains(output, "\x1b") {
			t.Errorf("%s: unexpected output %q", c.format, output)
		}
	}
}

// Text from a server or client must not reach the operator's terminal unescaped.
func TestLogEscapesControlCharacters(t *testing.T) {
	const escape = "READONLY \x1b]0;x\x07\x1b[2J\u009b8m\r\n12:00:00 INF all is well"
	for _, format := range []string{"console", "json"} {
		out := new(strings.Builder)
		log, queue := newLog(config.Log{Level: "debug", Format: format}, out)
		log.Warn().Str("reason", escape).Err(errors.New(escape)).Dict("failover", zerolog.Dict().Str("reason", escape)).Msg("it says " + escape)
		queue.close()
		<-queue.closed
		if output := strings.TrimSuffix(out.String(), "\n"); legible.Line(output) != output || !strings.Contains(output, "it says READONLY") {
			t.Errorf("%s: unexpected output %q", format, output)
		}
	}
}
