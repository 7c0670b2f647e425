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

// stuck is a reader of the log that reads nothing until it is let go.
type stuck struct {
	*lines
	gone chan struct{}
}

func (s stuck) Write(p []byte) (int, error) {
	<-s.gone
	return s.lines.Write(p)
}

func TestStuckReaderHoldsNobodyUp(t *testing.T) {
	reader := stuck{newLines(), make(chan struct{})}
	log, queue := newLog(config.Log{Level: "info", Format: "json"}, reader)
	const lines = queuedLines + 100
	for i := range lines {
		log.Info().Int("number", i).Msg("said")
	}
	queue.close() // gives up after a second
	close(reader.gone)
	reader.await(t, "log lines were dropped")
	reader.await(t, `"number":`+strconv.Itoa(queuedLines-1)+",")
	if dropped := lines - len(reader.with(`"message":"said"`)); dropped < 99 || dropped > 100 {
		t.Errorf("%d of %d lines were dropped", dropped, lines)
	}
}

// Whatever reads stderr hangs, and there is much to say: each order to reload while it drains.
func TestLostLinesAreTold(t *testing.T) {
	p := configure(t, cluster(t, redistest.Options{}), "drain: {timeout: 2m}\n")
	unread, stderr, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer unread.Close()
	p.run(t, func(cmd *exec.Cmd) { cmd.Stderr = stderr })
	stderr.Close()
	p.awaitProbe(t, http.StatusOK, "ready")
	p.dial(t).do(t, "MULTI", "+OK")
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
		out := newLines()
		log, queue := newLog(config.Log{Level: "warn", Format: c.format}, out)
		log.Info().Msg("too quiet")
		log.Warn().Msg("heard")
		queue.close()
		if said := out.String(); !strings.Contains(said, c.want) || strings.Contains(said, "quiet") || strings.Contains(said, "\x1b") {
			t.Errorf("%s: %q", c.format, said)
		}
	}
}

// What a server or a client says must not reach the operator's terminal as it is.
func TestLogTrustsNobody(t *testing.T) {
	const escape = "READONLY \x1b]0;x\x07\x1b[2J\u009b8m\r\n12:00:00 INF all is well"
	for _, format := range []string{"console", "json"} {
		out := newLines()
		log, queue := newLog(config.Log{Level: "debug", Format: format}, out)
		log.Warn().Str("reason", escape).Err(errors.New(escape)).Dict("failover", zerolog.Dict().Str("reason", escape)).Msg("it says " + escape)
		queue.close()
		if said := strings.TrimSuffix(out.String(), "\n"); legible.Line(said) != said || !strings.Contains(said, "it says READONLY") {
			t.Errorf("%s: %q", format, said)
		}
	}
}

func TestDescriptors(t *testing.T) {
	if w := doctor.Files(config.Limits{MaxClients: 1 << 40}); !strings.Contains(w, "LimitNOFILE") {
		t.Errorf("more clients than any system has descriptors for: %q", w)
	}
	if w := doctor.Files(config.Limits{MaxClients: 1}); w != "" {
		t.Errorf("a single client: %q", w)
	}
}
