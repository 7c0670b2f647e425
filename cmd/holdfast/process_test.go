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

	"holdfast/internal/testkit/pki"
	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/respclient"
	"holdfast/internal/testkit/rig"
)

// process is a holdfast that runs as a child process, in front of a real cluster.
type process struct {
	*rig.Holdfast
	log             *logBuffer
	address, health string
	file            string // configuration file
}

// startCluster starts a cluster with a single Sentinel.
func startCluster(t *testing.T, o redistest.Options) *redistest.Cluster {
	t.Helper()
	if testing.Short() {
		t.Skip("starts processes")
	}
	o.Sentinels = 1
	return redistest.New(t, o)
}

// freeAddr returns an address that is currently unused.
func freeAddr(t *testing.T) (addr string) {
	t.Helper()
	if err := rig.FreeAddrs(nil, &addr); err != nil {
		t.Fatal(err)
	}
	return addr
}

// startProcess starts holdfast for c with extraConfig appended. It does not wait for readiness.
func startProcess(t *testing.T, c *redistest.Cluster, extraConfig string) *process {
	t.Helper()
	p := newProcess(t, c, extraConfig)
	p.start(t, nil)
	return p
}

// newProcess writes the configuration for a holdfast, but does not start it.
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
`, strings.Join(c.SentinelAddrs(), `", "`), address, c.MasterName(), health)+extraConfig)}
}

// start runs this test binary as holdfast, so that the race detector covers it. prepare may be nil.
func (p *process) start(t *testing.T, prepare func(*exec.Cmd)) {
	t.Helper()
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("log of holdfast:\n%s", p.log)
		}
	})
	p.Holdfast = rig.New(t, rig.Options{Binary: os.Args[0], Env: []string{runMainEnvVar + "=1"}, ConfigFile: p.file, HealthAddr: p.health, Log: p.log, Prepare: prepare})
}

func (p *process) signal(t *testing.T, s syscall.Signal) {
	t.Helper()
	if err := p.Signal(s); err != nil {
		t.Fatal(err)
	}
}

// awaitExit waits for the process to exit and returns its exit code.
func (p *process) awaitExit(t *testing.T) int {
	t.Helper()
	select {
	case <-p.Done():
	case <-time.After(testTimeout):
		t.Fatal("holdfast did not exit")
	}
	var exitErr *exec.ExitError
	if err := p.Wait(); errors.As(err, &exitErr) {
		return exitErr.ExitCode()
	} else if err != nil {
		t.Fatal(err)
	}
	return 0
}

// awaitReadyz waits until /readyz returns code and a body that contains wantText.
func (p *process) awaitReadyz(t *testing.T, code int, wantText string) {
	t.Helper()
	if err := p.Await(t.Context(), func() error {
		got, body, err := p.Get(t.Context(), "/readyz")
		if err == nil && (got != code || !strings.Contains(body, wantText)) {
			err = fmt.Errorf("/readyz = %d %q, want %d %q", got, body, code, wantText)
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

// withTLS wraps the connection in TLS.
func (c *client) withTLS(ca *pki.Authority) *client {
	return &client{respclient.New(tls.Client(c.Conn.Conn, &tls.Config{RootCAs: ca.Pool(), ServerName: "localhost"}), testTimeout)}
}

// expect sends an inline command and checks that the reply starts with the lines in want.
func (c *client) expect(t *testing.T, command, want string) {
	t.Helper()
	c.SendRaw(command + "\r\n")
	if frame, err := c.Frame(); !strings.HasPrefix(frame, want+"\r\n") {
		t.Fatalf("%.100s: %q, %v; want %q", command, frame, err, want)
	}
}

// wantClosed checks that holdfast closes the connection without sending more data.
func (c *client) wantClosed(t *testing.T) {
	t.Helper()
	if frame, err := c.Frame(); len(c.Buffered()) > 0 || err != io.EOF && !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("got %q, %v; want the connection closed", frame+string(c.Buffered()), err)
	}
}
