// Package rig builds holdfast and starts it for tests and tools, as a child process or in this
// process. It imports neither health nor doctor, so that their tests can use it.
package rig

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"holdfast/internal/testkit/redistest"
)

// Timeout is the default limit for waits in this package.
const Timeout = time.Minute

// BinaryEnv is the environment variable that names a holdfast binary to test instead of building
// one.
const BinaryEnv = "HOLDFAST_TEST_PROGRAM"

// Binary returns the path of the holdfast binary, which is built at most once per process.
func Binary(tb testing.TB) string {
	tb.Helper()
	path, err := buildOnce()
	if err != nil {
		tb.Fatal(err)
	}
	return path
}

var buildOnce = sync.OnceValues(func() (string, error) {
	if path := os.Getenv(BinaryEnv); path != "" {
		return filepath.Abs(path)
	}
	self, err := os.Executable()
	if err != nil {
		return "", err
	}
	// "go test" removes the directory of the test binary when it ends.
	path := filepath.Join(filepath.Dir(self), fmt.Sprint("program-", os.Getpid()), "holdfast")
	cmd := exec.Command("go", "build", "-trimpath", "-o", path, "holdfast/cmd/holdfast")
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0") // like make build, whose build cache it shares
	if out, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("go build: %w\n%s", err, out)
	}
	return path, nil
})

// FreeAddrs sets each of addrs to an unused TCP address of host. A nil host means loopback.
func FreeAddrs(host *redistest.Host, addrs ...*string) error {
	for _, addr := range addrs {
		port, err := redistest.FreePort()
		if err != nil {
			return err
		}
		*addr = net.JoinHostPort(host.Addr(), strconv.Itoa(port))
	}
	return nil
}

// Options describe how to run the holdfast binary.
type Options struct {
	Binary     string          // path of the binary; if empty, New calls Binary
	Config     string          // YAML
	ConfigFile string          // an existing configuration file, instead of Config; requires HealthAddr
	Args       []string        // the command line, instead of a configuration; requires HealthAddr
	HealthAddr string          // the configured health.address; if empty, a free one is added to Config
	Env        []string        // added to the environment of this process
	Host       *redistest.Host // network namespace; nil: that of this process
	Log        io.Writer       // receives the output; if nil, it is captured for Process.Log
	Prepare    func(*exec.Cmd) // if set, changes the command before it is started
}

// Holdfast is a running holdfast. The embedded Process is the first process, which keeps running
// until all its successors have exited.
type Holdfast struct {
	*Process
	ConfigFile string // read again at each reload
	HealthAddr string // health.address
	opts       Options
	tempDir    string
}

// New starts holdfast for a test and does not wait for it. It is killed when the test
// ends, and a failed test prints its log.
func New(tb testing.TB, o Options) *Holdfast {
	tb.Helper()
	if o.Binary == "" {
		o.Binary = Binary(tb)
	}
	h, err := Start(o)
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() {
		if h.Close(); tb.Failed() && o.Log == nil {
			tb.Logf("log of holdfast:\n%s", h.Log())
		}
	})
	return h
}

// Start starts holdfast and does not wait for it. The caller must call Close.
func Start(o Options) (*Holdfast, error) {
	if o.HealthAddr == "" {
		if err := FreeAddrs(o.Host, &o.HealthAddr); err != nil {
			return nil, err
		}
		o.Config += fmt.Sprintf("\nhealth: {address: %q}\n", o.HealthAddr)
	}
	h := &Holdfast{ConfigFile: o.ConfigFile, HealthAddr: o.HealthAddr, opts: o}
	var err error
	if o.ConfigFile == "" && o.Args == nil {
		if h.tempDir, err = os.MkdirTemp("", "holdfast-rig-"); err != nil {
			return nil, err
		}
		h.ConfigFile = filepath.Join(h.tempDir, "holdfast.yaml")
		err = os.WriteFile(h.ConfigFile, []byte(o.Config), 0o600)
	}
	if o.Args == nil {
		h.opts.Args = []string{"run", "-c", h.ConfigFile}
	}
	cmd := h.command(h.opts.Args...)
	cmd.Stdout, cmd.Stderr = o.Log, o.Log
	if o.Prepare != nil {
		o.Prepare(cmd)
	}
	if err == nil {
		h.Process, err = StartProcess(o.Host, cmd)
	}
	if err != nil {
		return nil, errors.Join(err, os.RemoveAll(h.tempDir))
	}
	return h, nil
}

func (h *Holdfast) command(args ...string) *exec.Cmd {
	cmd := exec.Command(h.opts.Binary, args...)
	cmd.Env = append(os.Environ(), h.opts.Env...)
	return cmd
}

// RunCommand runs a subcommand such as reload or switchover against h, and returns its output. The
// error wraps an *exec.ExitError if the exit code is not 0.
func (h *Holdfast) RunCommand(ctx context.Context, args ...string) (string, error) {
	p, err := h.StartCommand(args...)
	if err != nil {
		return "", err
	}
	defer p.log.Close()
	defer context.AfterFunc(ctx, p.Kill)()
	if err = p.Wait(); err != nil {
		err = fmt.Errorf("holdfast %s: %w\n%s", args[0], err, p.Tail())
	}
	return p.Log(), err
}

// StartCommand is like RunCommand, but does not wait for the subcommand.
func (h *Holdfast) StartCommand(args ...string) (*Process, error) {
	return StartProcess(h.opts.Host, h.command(append(args[:len(args):len(args)], "-a", h.HealthAddr)...))
}

// Get requests a path from the health server.
func (h *Holdfast) Get(ctx context.Context, path string) (code int, body string, err error) {
	return Get(ctx, h.opts.Host, "http://"+h.HealthAddr+path)
}

// Get requests a URL from the network of host, on a new connection.
func Get(ctx context.Context, host *redistest.Host, url string) (code int, body string, err error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return 0, "", err
	}
	client := http.Client{Timeout: Timeout / 4, Transport: &http.Transport{DialContext: host.DialContext, DisableKeepAlives: true}}
	resp, err := client.Do(request)
	if err != nil {
		return 0, "", err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	return resp.StatusCode, string(text), err
}

// Status decodes /status into a *health.Status.
func (h *Holdfast) Status(ctx context.Context, into any) error {
	_, body, err := h.Get(ctx, "/status")
	if err != nil {
		return err
	}
	return json.Unmarshal([]byte(body), into)
}

// AwaitReady waits until /readyz answers 200.
func (h *Holdfast) AwaitReady(ctx context.Context) error {
	return h.Await(ctx, func() error {
		code, body, err := h.Get(ctx, "/readyz")
		if err == nil && code != http.StatusOK {
			err = fmt.Errorf("/readyz returned %d: %s", code, body)
		}
		return err
	})
}

// Successors returns the pids of the running processes that reloads have started. It searches
// command lines for the arguments, because successors are orphaned if the first process is
// killed.
func (h *Holdfast) Successors() (pids []int) {
	files, _ := filepath.Glob("/proc/[0-9]*/cmdline")
	for _, file := range files {
		text, _ := os.ReadFile(file)
		pid, _ := strconv.Atoi(filepath.Base(filepath.Dir(file)))
		if pid != h.Pid() && strings.Contains(string(text), "\x00"+strings.Join(h.opts.Args, "\x00")+"\x00") {
			pids = append(pids, pid)
		}
	}
	return pids
}

// Stop sends SIGTERM, as a supervisor does, and returns an error unless holdfast exits with code 0.
func (h *Holdfast) Stop() error {
	if err := h.Signal(syscall.SIGTERM); err != nil {
		return err
	}
	select {
	case <-h.Done():
		if err := h.Wait(); err != nil {
			return fmt.Errorf("holdfast exited: %w", err)
		}
		return nil
	case <-time.After(Timeout):
		return errors.New("holdfast did not exit after SIGTERM")
	}
}

// Close kills all processes of h and removes the file that Start wrote.
func (h *Holdfast) Close() {
	_ = h.Signal(syscall.SIGKILL) // first, so that it starts no other successor
	for _, pid := range h.Successors() {
		_ = syscall.Kill(pid, syscall.SIGKILL)
	}
	<-h.Done()
	os.RemoveAll(h.tempDir)
}
