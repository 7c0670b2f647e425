package main

import (
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"holdfast/internal/pki"
	"holdfast/internal/redistest"
	"holdfast/internal/respclient"
	"holdfast/internal/rig"
)

// process is a holdfast in a process of its own, in front of a real cluster.
type process struct {
	*rig.Holdfast
	log             *logBuffer
	address, health string
	file            string // its configuration
}

// startCluster is as small as it can be with a Sentinel.
func startCluster(t *testing.T, o redistest.Options) *redistest.Cluster {
	t.Helper()
	if testing.Short() {
		t.Skip("starts processes")
	}
	o.Sentinels = 1
	return redistest.New(t, o)
}

// freeAddr is free at this moment.
func freeAddr(t *testing.T) (addr string) {
	t.Helper()
	if err := rig.FreeAddrs(nil, &addr); err != nil {
		t.Fatal(err)
	}
	return addr
}

// startProcess runs holdfast for c, with more configuration; it does not wait.
func startProcess(t *testing.T, c *redistest.Cluster, extraConfig string) *process {
	t.Helper()
	p := newProcess(t, c, extraConfig)
	p.start(t, nil)
	return p
}

// newProcess writes the configuration of a holdfast that has not started yet.
func newProcess(t *testing.T, c *redistest.Cluster, extraConfig string) *process {
	t.Helper()
	return newProcessAt(t, c, freeAddr(t), freeAddr(t), extraConfig)
}

func newProcessAt(t *testing.T, c *redistest.Cluster, address, health, extraConfig string) *process {
	t.Helper()
	return &process{log: newLogBuffer(), address: address, health: health, file: writeTempFile(t, fmt.Sprintf(`sentinel: {addresses: ["%s"]}
listeners: [{address: "%s", master: %s}]
health: {address: "%s"}
limits: {max_clients: 100}
`, strings.Join(c.SentinelAddrs(), `", "`), address, c.Name(), health)+extraConfig)}
}

// start starts this test binary as holdfast, so that the race detector covers it. prepare may be nil.
func (p *process) start(t *testing.T, prepare func(*exec.Cmd)) {
	t.Helper()
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("log of holdfast:\n%s", p.log)
		}
	})
	p.Holdfast = rig.New(t, rig.Options{Program: os.Args[0], Env: []string{runMainEnvVar + "=1"}, File: p.file, Health: p.health, Log: p.log, Prepare: prepare})
}

// signal sends one.
func (p *process) signal(t *testing.T, s syscall.Signal) {
	t.Helper()
	if err := p.Signal(s); err != nil {
		t.Fatal(err)
	}
}

// awaitExit waits for the end and returns its code.
func (p *process) awaitExit(t *testing.T) int {
	t.Helper()
	select {
	case <-p.Done():
	case <-time.After(testTimeout):
		t.Fatal("holdfast does not end")
	}
	var exitErr *exec.ExitError
	if err := p.Wait(); errors.As(err, &exitErr) {
		return exitErr.ExitCode()
	} else if err != nil {
		t.Fatal(err)
	}
	return 0
}

// awaitReadyz waits until /readyz answers with this code and these words.
func (p *process) awaitReadyz(t *testing.T, code int, wantText string) {
	t.Helper()
	if err := p.Await(t.Context(), func() error {
		got, body, err := p.Get(t.Context(), "/readyz")
		if err == nil && (got != code || !strings.Contains(body, wantText)) {
			err = fmt.Errorf("/readyz answers %d %q, not %d %q", got, body, code, wantText)
		}
		return err
	}); err != nil {
		t.Fatal(err)
	}
}

// client is a connection through holdfast.
type client struct{ *respclient.Conn }

func (p *process) dial(t *testing.T) *client {
	t.Helper()
	c, err := respclient.Dial(p.address, testTimeout)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return &client{c}
}

// withTLS makes c speak TLS.
func (c *client) withTLS(ca *pki.Authority) *client {
	return &client{respclient.New(tls.Client(c.Conn.Conn, &tls.Config{RootCAs: ca.Pool(), ServerName: "localhost"}), testTimeout)}
}

// expect sends an inline command and compares the first lines of its reply.
func (c *client) expect(t *testing.T, command, want string) {
	t.Helper()
	c.SendRaw(command + "\r\n")
	if frame, err := c.Frame(); !strings.HasPrefix(frame, want+"\r\n") {
		t.Fatalf("%.100s: %q, %v; want %q", command, frame, err, want)
	}
}

// wantClosed waits for the end of the connection.
func (c *client) wantClosed(t *testing.T) {
	t.Helper()
	if frame, err := c.Frame(); len(c.Buffered()) > 0 || err != io.EOF && !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("instead of the end came %q, %v", frame+string(c.Buffered()), err)
	}
}
