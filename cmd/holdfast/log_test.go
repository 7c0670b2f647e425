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

// blockedWriter blocks every write until unblock is closed.
type blockedWriter struct {
	*logBuffer
	unblock chan struct{}
}

func (w blockedWriter) Write(p []byte) (int, error) {
	<-w.unblock
	return w.logBuffer.Write(p)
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
	reader.await(t, "dropped log lines")
	reader.await(t, `"number":`+strconv.Itoa(maxQueuedLines-1)+",")
	if dropped := lines - len(reader.matching(`"message":"said"`)); dropped < 99 || dropped > 100 {
		t.Errorf("%d of %d lines were dropped", dropped, lines)
	}
}

// The test never reads stderr, and fills the log by sending SIGHUP repeatedly during a drain.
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
	p.awaitStatus(t, "dropped log lines are reported", func(st health.Status) bool {
		for range 1000 {
			p.signal(t, syscall.SIGHUP)
		}
		return slices.ContainsFunc(st.Troubles, func(t doctor.Trouble) bool { return t.ID == "log-dropped" })
	})
}

func TestLogHonorsFormatAndLevel(t *testing.T) {
	for _, c := range []struct{ format, want string }{
		{"json", `"level":"warn"`}, {"auto", `"level":"warn"`}, {"console", "WRN"},
	} {
		out := newLogBuffer()
		log, queue := newLog(config.Log{Level: "warn", Format: c.format}, out)
		log.Info().Msg("too quiet")
		log.Warn().Msg("heard")
		queue.close()
		if output := out.String(); !strings.Contains(output, c.want) || strings.Contains(output, "quiet") || strings.Contains(output, "\x1b") {
			t.Errorf("%s: unexpected output %q", c.format, output)
		}
	}
}

// Text from a server or client must not reach the operator's terminal unescaped.
func TestLogEscapesControlCharacters(t *testing.T) {
	const escape = "READONLY \x1b]0;x\x07\x1b[2J\u009b8m\r\n12:00:00 INF all is well"
	for _, format := range []string{"console", "json"} {
		out := newLogBuffer()
		log, queue := newLog(config.Log{Level: "debug", Format: format}, out)
		log.Warn().Str("reason", escape).Err(errors.New(escape)).Dict("failover", zerolog.Dict().Str("reason", escape)).Msg("it says " + escape)
		queue.close()
		if output := strings.TrimSuffix(out.String(), "\n"); legible.Line(output) != output || !strings.Contains(output, "it says READONLY") {
			t.Errorf("%s: unexpected output %q", format, output)
		}
	}
}

func TestMaxClientsAboveFileLimitWarns(t *testing.T) {
	if w := doctor.CheckFileLimit(config.Limits{MaxClients: 1 << 40}); !strings.Contains(w, "LimitNOFILE") {
		t.Errorf("huge max_clients: warning = %q, want a hint about LimitNOFILE", w)
	}
	if w := doctor.CheckFileLimit(config.Limits{MaxClients: 1}); w != "" {
		t.Errorf("one client: warning = %q, want none", w)
	}
}
