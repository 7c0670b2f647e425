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

// program is a holdfast in a process of its own, in front of a real cluster.
type program struct {
	*rig.Holdfast
	log             *lines
	address, health string
	file            string // its configuration
}

// cluster is as small as it can be with a Sentinel.
func cluster(t *testing.T, o redistest.Options) *redistest.Cluster {
	t.Helper()
	if testing.Short() {
		t.Skip("starts processes")
	}
	o.Sentinels = 1
	return redistest.New(t, o)
}

// address is free at this moment.
func address(t *testing.T) (addr string) {
	t.Helper()
	if err := rig.FreeAddrs(nil, &addr); err != nil {
		t.Fatal(err)
	}
	return addr
}

// start runs holdfast for c, with more configuration; it does not wait.
func start(t *testing.T, c *redistest.Cluster, more string) *program {
	t.Helper()
	p := configure(t, c, more)
	p.run(t, nil)
	return p
}

// configure writes the configuration of a holdfast that has not started yet.
func configure(t *testing.T, c *redistest.Cluster, more string) *program {
	t.Helper()
	return configureAt(t, c, address(t), address(t), more)
}

func configureAt(t *testing.T, c *redistest.Cluster, address, health, more string) *program {
	t.Helper()
	return &program{log: newLines(), address: address, health: health, file: write(t, fmt.Sprintf(`sentinel: {addresses: ["%s"]}
listeners: [{address: "%s", master: %s}]
health: {address: "%s"}
limits: {max_clients: 100}
`, strings.Join(c.SentinelAddrs(), `", "`), address, c.Name(), health)+more)}
}

// run starts this test binary as holdfast, so that the race detector covers it. prepare may be nil.
func (p *program) run(t *testing.T, prepare func(*exec.Cmd)) {
	t.Helper()
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("log of holdfast:\n%s", p.log)
		}
	})
	p.Holdfast = rig.New(t, rig.Options{Program: os.Args[0], Env: []string{asProgram + "=1"}, File: p.file, Health: p.health, Log: p.log, Prepare: prepare})
}

// signal sends one.
func (p *program) signal(t *testing.T, s syscall.Signal) {
	t.Helper()
	if err := p.Signal(s); err != nil {
		t.Fatal(err)
	}
}

// exit waits for the end and returns its code.
func (p *program) exit(t *testing.T) int {
	t.Helper()
	select {
	case <-p.Done():
	case <-time.After(patience):
		t.Fatal("holdfast does not end")
	}
	var ended *exec.ExitError
	if err := p.Wait(); errors.As(err, &ended) {
		return ended.ExitCode()
	} else if err != nil {
		t.Fatal(err)
	}
	return 0
}

// awaitProbe waits until /readyz answers with this code and these words.
func (p *program) awaitProbe(t *testing.T, code int, words string) {
	t.Helper()
	if err := p.Await(t.Context(), func() error {
		got, body, err := p.Get(t.Context(), "/readyz")
		if err == nil && (got != code || !strings.Contains(body, words)) {
			err = fmt.Errorf("/readyz answers %d %q, not %d %q", got, body, code, words)
		}
		return err
	}); err != nil {
		t.Fatal(err)
	}
}

// client is a connection through holdfast.
type client struct{ *respclient.Conn }

func (p *program) dial(t *testing.T) *client {
	t.Helper()
	c, err := respclient.Dial(p.address, patience)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return &client{c}
}

// secure makes c speak TLS.
func (c *client) secure(ca *pki.Authority) *client {
	return &client{respclient.New(tls.Client(c.Conn.Conn, &tls.Config{RootCAs: ca.Pool(), ServerName: "localhost"}), patience)}
}

// do sends an inline command and compares the first lines of its reply.
func (c *client) do(t *testing.T, command, want string) {
	t.Helper()
	c.SendRaw(command + "\r\n")
	if frame, err := c.Frame(); !strings.HasPrefix(frame, want+"\r\n") {
		t.Fatalf("%.100s: %q, %v; want %q", command, frame, err, want)
	}
}

// ended waits for the end of the connection.
func (c *client) ended(t *testing.T) {
	t.Helper()
	if frame, err := c.Frame(); len(c.Buffered()) > 0 || err != io.EOF && !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("instead of the end came %q, %v", frame+string(c.Buffered()), err)
	}
}
