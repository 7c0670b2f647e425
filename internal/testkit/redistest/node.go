package redistest

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"
)

// stopTimeout is how long a node may take to shut down before it is killed.
const stopTimeout = 5 * time.Second

// errPortTaken means that another process is using the node's port.
var errPortTaken = errors.New("port is in use")

// RestartMode selects whether Restart keeps a node's data.
type RestartMode int

const (
	// KeepData keeps the node's files. After Stop they contain all data; after Kill, only what was
	// persisted. Persistence is off unless Options.Args enables it.
	KeepData RestartMode = iota
	// WipeData removes a data node's data but keeps its configuration, and thus its role. A
	// Sentinel restarts with a new id at epoch 0, and knows only the master's address.
	WipeData
)

// Node is a Redis or Sentinel process with a fixed address. Its methods are safe for concurrent
// use; those that start or stop the process are serialized.
type Node struct {
	Name string // redis-0 (the initial master), redis-1, ..., sentinel-0, ...
	Addr string // host:port
	Host *Host  // nil without Options.Namespaces

	relay      *Relay // with Options.Lags: the address that the node announces
	password   string
	dir        string
	command    []string                       // command line
	sentinelID string                         // Sentinels only: the initial id
	emptyConf  func(id, master string) string // Sentinels only: returns the configuration for WipeData

	mu   sync.Mutex
	proc *Process // the current or most recent process; never nil once started
}

func (n *Node) confPath() string { return filepath.Join(n.dir, "redis.conf") }
func (n *Node) logPath() string  { return filepath.Join(n.dir, "log") }

// start starts the process and waits until it answers.
func (n *Node) start(ctx context.Context) error {
	log, err := os.OpenFile(n.logPath(), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer log.Close()
	cmd := exec.Command(n.command[0], n.command[1:]...)
	cmd.Dir = n.dir
	cmd.Stdout, cmd.Stderr = log, log
	proc, err := n.Host.Start(cmd)
	if err != nil {
		return fmt.Errorf("%s: %w", n.Name, err)
	}
	n.proc = proc
	err = poll(ctx, func() error { return n.checkStarted(ctx) })
	if err != nil {
		n.proc.Kill()
		logTail := tail(n.Log(), 3)
		if strings.Contains(logTail, "Address already in use") {
			err = errors.Join(errPortTaken, err)
		}
		return fmt.Errorf("%s failed to start: %w; log: %s", n.Name, err, logTail)
	}
	return nil
}

// checkStarted returns nil once the node has loaded its data and the replies come from its process,
// not from another one on the same port.
func (n *Node) checkStarted(ctx context.Context) error {
	if !n.proc.Alive() {
		return permanentError{fmt.Errorf("process exited: %v", n.proc.Wait())}
	}
	if _, err := n.Do(ctx, "PING"); err != nil {
		return err
	}
	info, err := n.Info(ctx, "server")
	if err == nil && info["process_id"] != strconv.Itoa(n.proc.Pid()) {
		err = permanentError{fmt.Errorf("%w by process %s", errPortTaken, info["process_id"])}
	}
	return err
}

// Pid returns the id of the current or most recent process.
func (n *Node) Pid() int {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.proc.Pid()
}

// Alive reports whether the process exists. A frozen process is alive.
func (n *Node) Alive() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.proc.Alive()
}

// Kill sends SIGKILL and waits for the process to exit.
func (n *Node) Kill() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.proc.Kill()
}

// Freeze suspends the process with SIGSTOP. Its connections stay open and the kernel still accepts
// new ones, but there are no replies. A Sentinel that is thawed after more than 2 s enters TILT
// mode for 30 s.
func (n *Node) Freeze() error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if err := n.proc.Freeze(); err != nil {
		return fmt.Errorf("freeze %s: %w", n.Name, err)
	}
	return nil
}

// Thaw resumes a frozen process.
func (n *Node) Thaw() error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if err := n.proc.Thaw(); err != nil {
		return fmt.Errorf("thaw %s: %w", n.Name, err)
	}
	return nil
}

// Stop shuts the process down gracefully and saves its data. It kills the process if that takes
// more than 5 s.
func (n *Node) Stop() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.stop()
}

func (n *Node) stop() {
	if !n.proc.Alive() {
		return
	}
	defer time.AfterFunc(stopTimeout, n.proc.Kill).Stop()
	_ = n.proc.Thaw() // a frozen process cannot shut down
	if n.sentinelID == "" {
		ctx, cancel := context.WithTimeout(context.Background(), stopTimeout)
		defer cancel()
		// On success the connection closes without a reply. An error reply means that saving
		// failed, so fall back to SIGTERM.
		if _, err := n.Do(ctx, "SHUTDOWN", "SAVE"); errors.As(err, new(ReplyError)) {
			_ = n.proc.Signal(syscall.SIGTERM)
		}
	} else {
		_ = n.proc.Signal(syscall.SIGTERM)
	}
	<-n.proc.Done()
}

// Restart starts the process again on the same address and waits until it answers. If it is still
// running, it is first stopped (KeepData) or killed (WipeData).
func (n *Node) Restart(ctx context.Context, mode RestartMode) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if mode == KeepData {
		n.stop()
	} else {
		n.proc.Kill()
		if err := n.wipe(); err != nil {
			return fmt.Errorf("wipe %s: %w", n.Name, err)
		}
	}
	return n.start(ctx)
}

// wipe removes all files except the log and the configuration, and resets the configuration of a
// Sentinel.
func (n *Node) wipe() error {
	keep := map[string]bool{"log": true, "redis.conf": true}
	files, err := os.ReadDir(n.dir)
	if err != nil {
		return err
	}
	for _, f := range files {
		if !keep[f.Name()] {
			if err := os.RemoveAll(filepath.Join(n.dir, f.Name())); err != nil {
				return err
			}
		}
	}
	if n.emptyConf == nil {
		return nil
	}
	master, err := monitoredMaster(n.confPath())
	if err != nil {
		return err
	}
	return os.WriteFile(n.confPath(), []byte(n.emptyConf(newRunID(), master)), 0o600)
}

// Log returns the node's log, including that of earlier processes.
func (n *Node) Log() string {
	text, err := os.ReadFile(n.logPath())
	if err != nil {
		return err.Error()
	}
	return string(text)
}

// String returns the node's name and address.
func (n *Node) String() string { return n.Name + " " + n.Addr }

// tail returns the last lines of text.
func tail(text string, lines int) string {
	all := strings.Split(strings.TrimRight(text, "\n"), "\n")
	return strings.Join(all[max(0, len(all)-lines):], "\n")
}
