package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"holdfast/internal/clientload"
	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/respclient"
	"holdfast/internal/testkit/rig"
	"holdfast/internal/testkit/suite"
)

// startWithReportingApp starts a holdfast with 200 named clients that send small commands, and an
// application that connects for each request and reads 200 KB. Their errors are ignored, because a
// test may stop holdfast.
func startWithReportingApp(t *testing.T) *process {
	p := newProcess(t, redistest.New(t, redistest.Options{Sentinels: 1}), "")
	p.editConfig(t, func(text string) string { return strings.Replace(text, "max_clients: 100", "max_clients: 300", 1) })
	p.start(t, nil)
	p.awaitReadyz(t, 200, "ready")
	if _, err := p.dial(t).Do("SET", "catalog", strings.Repeat("x", 200_000)); err != nil {
		t.Fatal(err)
	}
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	repeat := func(interval time.Duration, request func()) {
		running.Go(func() {
			for rig.Sleep(t.Context(), interval) == nil {
				request()
			}
		})
	}
	for i := range 200 {
		c := p.dial(t)
		c.expect(t, fmt.Sprint("CLIENT SETNAME web-", i), "+OK")
		repeat(time.Second, func() { c.Do("INCR", "visits") })
	}
	repeat(100*time.Millisecond, func() {
		if c, err := respclient.Dial(p.address, testTimeout); err == nil {
			c.Do("CLIENT", "SETNAME", "report")
			c.Do("GET", "catalog")
			c.Close()
		}
	})
	return p
}

// pollTop waits until check returns nil.
func pollTop(t *testing.T, check func() error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	noError(t, rig.Poll(ctx, 200*time.Millisecond, check))
}

// reportIsFirst matches the table by name if the application of startWithReportingApp leads it.
var reportIsFirst = regexp.MustCompile(`conns  name\n *(99|100)% .* report\n`)

func TestTopNamesTheApplicationThatConnectsForEachRequest(t *testing.T) {
	suite.Slow(t)
	p := startWithReportingApp(t)
	var text string
	pollTop(t, func() error {
		if _, text, _ = runCLI(t, "top", "-a", p.health); !reportIsFirst.MatchString(text) || strings.Count(text, " web-") != 200 {
			return fmt.Errorf("top printed:\n%s", text)
		}
		return nil
	})
	if strings.Contains(text, "\x1b") || !strings.Contains(text, " 127.0.0.1\n") {
		t.Errorf("top printed into a pipe:\n%s", text)
	}

	var report clientload.Report
	_, text, _ = runCLI(t, "top", "-a", p.health, "--by", "name", "--json")
	noError(t, json.Unmarshal([]byte(text), &report))
	if rows := report.By["name"]; len(report.By) != 1 || len(rows) == 0 || rows[0].Value != "report" || rows[0].Connections == 0 {
		t.Errorf("top --by name --json printed:\n%.1000s", text)
	}
	_, metrics, err := rig.Get(t.Context(), nil, "http://"+p.health+"/metrics")
	if err != nil || strings.Contains(metrics, "web-1") {
		t.Errorf("the metrics name a client, or failed: %v", err)
	}
}

func TestTopRejectsUnknownProperty(t *testing.T) {
	if code, _, stderr := runCLI(t, "top", "--by", "address"); code != exitUsage || !strings.Contains(stderr, "use name, host, user or library") {
		t.Errorf("exit code %d: %s", code, stderr)
	}
}

// terminal is a pseudo-terminal in which a command runs.
type terminal struct {
	*testing.T
	master *os.File
	cmd    *exec.Cmd
	output *logBuffer
	copied chan struct{} // closed once output is complete
}

func startInTerminal(t *testing.T, args ...string) *terminal {
	master, err := os.OpenFile("/dev/ptmx", os.O_RDWR, 0)
	noError(t, err)
	t.Cleanup(func() { master.Close() })
	noError(t, unix.IoctlSetPointerInt(int(master.Fd()), unix.TIOCSPTLCK, 0))
	number, err := unix.IoctlGetInt(int(master.Fd()), unix.TIOCGPTN)
	noError(t, err)
	slave, err := os.OpenFile(fmt.Sprint("/dev/pts/", number), os.O_RDWR|syscall.O_NOCTTY, 0)
	noError(t, err)
	defer slave.Close()
	term := &terminal{T: t, master: master, cmd: exec.Command(os.Args[0], args...), output: newLogBuffer(), copied: make(chan struct{})}
	term.resize(80, 24)
	term.cmd.Env = append(os.Environ(), runMainEnvVar+"=1")
	term.cmd.Stdin, term.cmd.Stdout, term.cmd.Stderr = slave, slave, slave
	term.cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true}
	noError(t, term.cmd.Start())
	go func() { io.Copy(term.output, master); close(term.copied) }() // ends with the command
	t.Cleanup(func() { term.cmd.Process.Kill(); term.cmd.Wait(); <-term.copied })
	return term
}

func (term *terminal) resize(columns, rows uint16) {
	noError(term.T, unix.IoctlSetWinsize(int(term.master.Fd()), unix.TIOCSWINSZ, &unix.Winsize{Col: columns, Row: rows}))
}

// awaitScreen waits for a refresh that begins from now on, and whose text matches.
func (term *terminal) awaitScreen(what string, match func(text string) bool) {
	term.Helper()
	from := len(term.output.String())
	plain := strings.NewReplacer(clearToLineEnd, "", "\r", "")
	pollTop(term.T, func() error {
		text := ""
		for _, refresh := range strings.Split(term.output.String()[from:], cursorHome)[1:] {
			if screen, _, complete := strings.Cut(refresh, clearToScreenEnd); complete {
				if text = plain.Replace(screen); match(text) {
					return nil
				}
			}
		}
		return fmt.Errorf("waiting for %s, the screen is:\n%s", what, text)
	})
}

func TestTopRefreshesInATerminal(t *testing.T) {
	suite.Slow(t)
	suite.NoRepeat(t, suite.Server)
	p := startWithReportingApp(t)
	term := startInTerminal(t, "top", "-a", p.health)
	fills := func(columns, rows int) func(string) bool {
		tooWide := regexp.MustCompile(fmt.Sprintf(".{%d}", columns))
		return func(text string) bool {
			return reportIsFirst.MatchString(text) && strings.Count(text, "\n")+1 == rows && !tooWide.MatchString(text) && strings.Contains(text, "library")
		}
	}
	term.awaitScreen("24 rows", fills(80, 24))
	term.resize(64, 40)
	term.awaitScreen("40 rows", fills(64, 40))

	p.reload(t)
	term.awaitScreen("the new process", fills(64, 40))

	_, err := term.master.WriteString("\x03") // Ctrl-C
	noError(t, err)
	noError(t, term.cmd.Wait())
	<-term.copied
	if output := term.output.String(); strings.LastIndex(output, enableLineWrap) < strings.LastIndex(output, disableLineWrap) || !strings.HasSuffix(output, "\n") {
		t.Errorf("the terminal is not restored: %q", output[len(output)-100:])
	}
}

func TestTopOutlastsARestart(t *testing.T) {
	suite.Slow(t)
	suite.NoRepeat(t, suite.Server)
	p := newProcess(t, redistest.New(t, redistest.Options{Sentinels: 1}), "")
	term := startInTerminal(t, "top", "-a", p.health)
	shows := func(part string) {
		term.awaitScreen(part, func(text string) bool { return strings.Contains(text, part) })
	}
	for range 2 {
		shows("no holdfast responds")
		p.start(t, nil)
		shows("No load in the last")
		p.signal(t, syscall.SIGTERM)
		p.awaitExit(t)
	}
	noError(t, term.cmd.Process.Signal(syscall.SIGTERM))
	noError(t, term.cmd.Wait())
}

func TestPageShowsLoadByClientInABrowser(t *testing.T) {
	suite.NoRepeat(t, suite.Server)
	redistest.RequirePrograms(t, "chromium")
	p := startWithReportingApp(t)
	const markup = "<img/src=x/onerror=alert(1)>"
	user := "<b>日本\u202e\x1b[2J\xff" + strings.Repeat("W", 300)
	c := p.dial(t)
	for _, command := range [][]string{{"CLIENT", "SETNAME", markup}, {"ACL", "SETUSER", user, "on", ">word", "+@all", "~*"}, {"AUTH", user, "word"}} {
		if reply, err := c.Do(command...); err != nil || reply.IsError() {
			t.Fatal(reply, err)
		}
	}
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	running.Go(func() {
		for rig.Sleep(t.Context(), 50*time.Millisecond) == nil {
			c.Do("LLEN", "catalog")
		}
	})
	b := openBrowser(t, "http://"+p.health+"/")
	b.await(`/^name\t.*\nreport\t(99|100)%/.test(document.querySelector(".load")?.innerText)`)
	b.awaitText(markup)
	b.awaitText("<b>日本 [2JWWW")
	for width, scheme := range map[int]string{1280: "dark", 390: "light"} {
		b.setViewport(width, scheme)
		b.screenshot(fmt.Sprint("load-", width))
	}
}
