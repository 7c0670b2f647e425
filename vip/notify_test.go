//go:build linux

package vip

import (
	"bytes"
	"os"
	"os/signal"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/rs/zerolog"
	"golang.org/x/sys/unix"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
)

// A command that hangs is killed together with its children. Of the states entered meanwhile, only
// the last is reported.
func TestNotifierKillsHungCommand(t *testing.T) {
	dir := t.TempDir()
	log := &bytes.Buffer{}
	v := config.VIP{
		NotifyMaster: config.Command{"sh", "-c", "touch " + filepath.Join(dir, "begun") + "; sleep 60 & wait"},
		NotifyBackup: config.Command{"touch", filepath.Join(dir, "backup")},
		NotifyFault:  config.Command{"touch", filepath.Join(dir, "fault")},
	}
	n := newNotifier(v, zerolog.New(zerolog.SyncWriter(log))) // both run and notify write to the log
	n.timeout = 500 * time.Millisecond
	go n.run()
	n.notify(notification{state: notifyStateMaster})
	tick := time.NewTicker(time.Millisecond)
	defer tick.Stop()
	for deadline := time.Now().Add(10 * time.Second); !fileExists(dir, "begun"); <-tick.C {
		if time.Now().After(deadline) {
			t.Fatal("command did not start within 10s")
		}
	}
	n.notify(notification{state: notifyStateBackup})
	n.notify(notification{state: notifyStateFault})
	n.close()
	if fileExists(dir, "backup") || !fileExists(dir, "fault") {
		t.Error("want the command for the last state to run, and the one before it to be skipped")
	}
	if !strings.Contains(log.String(), "killed after 500ms") {
		t.Errorf("log = %s, want the command killed after 500ms", log)
	}
}

// The command runs and receives the reason for a state, whatever bytes a server has put into that
// reason.
func TestNotifierSanitizesReason(t *testing.T) {
	log := &bytes.Buffer{}
	n := newNotifier(config.VIP{NotifyFault: config.Command{"sh", "-c", `echo "notified: $HOLDFAST_VIP_WHY"`}}, zerolog.New(log))
	go n.run()
	n.notify(notification{state: notifyStateFault, reason: "it said: ERR\x00no\r\n\xff" + strings.Repeat("!", 1<<20)})
	n.close()
	if !strings.Contains(log.String(), `"said":"notified: it said: ERR no  !!!!`) {
		t.Errorf("log = %s, want the sanitized reason", log)
	}
}

func TestNotifierLimitsLoggedOutput(t *testing.T) {
	log := &bytes.Buffer{}
	n := newNotifier(config.VIP{NotifyFault: config.Command{"sh", "-c", "yes @ | head -n 100000"}}, zerolog.New(log))
	go n.run()
	n.notify(notification{state: notifyStateFault})
	n.close()
	if got := strings.Count(log.String(), "@"); got == 0 || got > maxOutputBytes {
		t.Errorf("logged %d lines of output, want 1 to %d", got, maxOutputBytes)
	}
}

// A command receives neither holdfast's passwords nor its capabilities.
func TestNotifierHidesPasswordsAndCapabilities(t *testing.T) {
	t.Setenv("HOLDFAST_REDIS_PASSWORD", "hunter2")
	for _, keepCaps := range []bool{false, true} {
		log := &bytes.Buffer{}
		n := newNotifier(config.VIP{NotifyCapable: keepCaps, NotifyFault: config.Command{"sh", "-c", `env; grep CapEff /proc/self/status`}}, zerolog.New(log))
		go n.run()
		n.notify(notification{state: notifyStateFault})
		n.close()
		if strings.Contains(log.String(), "hunter2") || !strings.Contains(log.String(), "HOLDFAST_VIP_STATE=FAULT") {
			t.Errorf("keepCaps %v: log = %s, want the state and no password", keepCaps, log)
		}
		status, err := os.ReadFile("/proc/self/status")
		if err != nil {
			t.Fatal(err)
		}
		_, ownCaps, _ := strings.Cut(string(status), "CapEff:\t")
		ownCaps, _, _ = strings.Cut(ownCaps, "\n")
		if has := strings.Contains(log.String(), `CapEff:\t`+ownCaps); has != keepCaps && strings.Trim(ownCaps, "0") != "" {
			t.Errorf("keepCaps %v: wrong capabilities in the command; own are %s, log = %s", keepCaps, ownCaps, log)
		}
	}
}

func fileExists(dir, name string) bool {
	_, err := os.Stat(filepath.Join(dir, name))
	return err == nil
}

// A command whose file is slow to open does not block this process: the garbage collector can still
// run. The test causes the delay with a file lease.
func TestNotifierSlowExecDoesNotBlock(t *testing.T) {
	path := filepath.Join(t.TempDir(), "command")
	if err := os.WriteFile(path, []byte("#!/bin/sh\necho notified: $HOLDFAST_VIP_STATE\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	file, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	opened := make(chan os.Signal, 1)
	signal.Notify(opened, syscall.SIGIO)
	defer signal.Stop(opened)
	if _, err := unix.FcntlInt(file.Fd(), unix.F_SETLEASE, unix.F_WRLCK); err != nil {
		redistest.SkipOrFail(t, "file leases are not available: "+err.Error())
	}
	log := &bytes.Buffer{}
	n := newNotifier(config.VIP{NotifyMaster: config.Command{path}}, zerolog.New(log))
	go n.run()
	n.notify(notification{state: notifyStateMaster})
	<-opened
	runtime.GC()
	// A blocked process gets here only after the kernel has broken the lease.
	if fd, err := unix.Open(path, unix.O_RDONLY|unix.O_NONBLOCK, 0); err != unix.EWOULDBLOCK {
		unix.Close(fd)
		t.Errorf("process was blocked until the file lease expired (open: %v)", err)
	}
	if _, err := unix.FcntlInt(file.Fd(), unix.F_SETLEASE, unix.F_UNLCK); err != nil {
		t.Error(err)
	}
	n.close()
	if !strings.Contains(log.String(), `"said":"notified: MASTER"`) {
		t.Errorf("log = %s, want the command's output", log)
	}
}

// A command that cannot be run is reported.
func TestNotifierLogsMissingCommand(t *testing.T) {
	log := &bytes.Buffer{}
	n := newNotifier(config.VIP{NotifyMaster: config.Command{"/nonexistent/command", "m"}}, zerolog.New(log))
	go n.run()
	n.notify(notification{state: notifyStateMaster})
	n.close()
	for _, want := range []string{`"error":"exit status 127"`, `/nonexistent/command: `, "no such file"} {
		if !strings.Contains(log.String(), want) {
			t.Errorf("log does not contain %s: %s", want, log)
		}
	}
}
