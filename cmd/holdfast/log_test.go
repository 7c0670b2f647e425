package main

import (
	"errors"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/rs/zerolog"

	"holdfast/config"
	"holdfast/doctor"
	"holdfast/health"
	"holdfast/internal/redistest"
	"holdfast/legible"
)

// blockedWriter is a reader of the log that reads nothing until it is let go.
type blockedWriter struct {
	*logBuffer
	unblock chan struct{}
}

func (s blockedWriter) Write(p []byte) (int, error) {
	<-s.unblock
	return s.logBuffer.Write(p)
}

func TestBlockedLogReaderDoesNotBlockLogging(t *testing.T) {
	reader := blockedWriter{newLogBuffer(), make(chan struct{})}
	log, queue := newLog(config.Log{Level: "info", Format: "json"}, reader)
	const lines = maxQueuedLines + 100
	for i := range lines {
		log.Info().Int("number", i).Msg("said")
	}
	queue.close() // gives up after a second
	close(reader.unblock)
	reader.await(t, "log lines were dropped")
	reader.await(t, `"number":`+strconv.Itoa(maxQueuedLines-1)+",")
	if dropped := lines - len(reader.matching(`"message":"said"`)); dropped < 99 || dropped > 100 {
		t.Errorf("%d of %d lines were dropped", dropped, lines)
	}
}

// Whatever reads stderr hangs, and there is much to say: each order to reload while it drains.
func TestDroppedLogLinesAreReported(t *testing.T) {
	p := newProcess(t, startCluster(t, redistest.Options{}), "drain: {timeout: 2m}\n")
	unread, stderr, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer unread.Close()
	p.start(t, func(cmd *exec.Cmd) { cmd.Stderr = stderr })
	stderr.Close()
	p.awaitReadyz(t, http.StatusOK, "ready")
	p.dial(t).expect(t, "MULTI", "+OK")
	p.signal(t, syscall.SIGTERM)
	p.awaitStatus(t, "lost lines are told", func(st health.Status) bool {
		for range 1000 {
			p.signal(t, syscall.SIGHUP)
		}
		return slices.ContainsFunc(st.Troubles, func(t doctor.Trouble) bool { return t.ID == "log-dropped" })
	})
}

func TestLogFormats(t *testing.T) {
	for _, c := range []struct{ format, want string }{
		{"json", `"level":"warn"`}, {"auto", `"level":"warn"`}, {"console", "WRN"},
	} {
		out := newLogBuffer()
		log, queue := newLog(config.Log{Level: "warn", Format: c.format}, out)
		log.Info().Msg("too quiet")
		log.Warn().Msg("heard")
		queue.close()
		if output := out.String(); !strings.Contains(output, c.want) || strings.Contains(output, "quiet") || strings.Contains(output, "\x1b") {
			t.Errorf("%s: %q", c.format, output)
		}
	}
}

// What a server or a client says must not reach the operator's terminal as it is.
func TestLogEscapesControlCharacters(t *testing.T) {
	const escape = "READONLY \x1b]0;x\x07\x1b[2J\u009b8m\r\n12:00:00 INF all is well"
	for _, format := range []string{"console", "json"} {
		out := newLogBuffer()
		log, queue := newLog(config.Log{Level: "debug", Format: format}, out)
		log.Warn().Str("reason", escape).Err(errors.New(escape)).Dict("failover", zerolog.Dict().Str("reason", escape)).Msg("it says " + escape)
		queue.close()
		if output := strings.TrimSuffix(out.String(), "\n"); legible.Line(output) != output || !strings.Contains(output, "it says READONLY") {
			t.Errorf("%s: %q", format, output)
		}
	}
}

func TestOpenFileLimitWarning(t *testing.T) {
	if w := doctor.Files(config.Limits{MaxClients: 1 << 40}); !strings.Contains(w, "LimitNOFILE") {
		t.Errorf("more clients than any system has descriptors for: %q", w)
	}
	if w := doctor.Files(config.Limits{MaxClients: 1}); w != "" {
		t.Errorf("a single client: %q", w)
	}
}
