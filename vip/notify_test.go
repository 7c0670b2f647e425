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
	"holdfast/internal/redistest"
)

// A command that hangs is killed together with the processes it has started. Of the states
// entered meanwhile, only the last is reported.
func TestNotifierKillsHungCommand(t *testing.T) {
	dir := t.TempDir()
	log := &bytes.Buffer{}
	v := config.VIP{
		NotifyMaster: config.Command{"sh", "-c", "touch " + filepath.Join(dir, "begun") + "; sleep 60 & wait"},
		NotifyBackup: config.Command{"touch", filepath.Join(dir, "backup")},
		NotifyFault:  config.Command{"touch", filepath.Join(dir, "fault")},
	}
	n := newNotifier(v, zerolog.New(zerolog.SyncWriter(log))) // both run and tell write to the log
	n.timeout = 500 * time.Millisecond
	go n.run()
	n.notify(notification{state: notifyStateMaster})
	tick := time.NewTicker(time.Millisecond)
	defer tick.Stop()
	for deadline := time.Now().Add(10 * time.Second); !fileExists(dir, "begun"); <-tick.C {
		if time.Now().After(deadline) {
			t.Fatal("the command has not begun")
		}
	}
	n.notify(notification{state: notifyStateBackup})
	n.notify(notification{state: notifyStateFault})
	n.close()
	if fileExists(dir, "backup") || !fileExists(dir, "fault") {
		t.Error("the last state is to be told, and not the one before")
	}
	if !strings.Contains(log.String(), "killed after 500ms") {
		t.Errorf("the log has %s", log)
	}
}

// The command runs and receives the reason for a state, whatever bytes a server has put into it.
func TestNotifierSanitizesReason(t *testing.T) {
	log := &bytes.Buffer{}
	n := newNotifier(config.VIP{NotifyFault: config.Command{"sh", "-c", `echo "told: $HOLDFAST_VIP_WHY"`}}, zerolog.New(log))
	go n.run()
	n.notify(notification{state: notifyStateFault, reason: "it said: ERR\x00no\r\n\xff" + strings.Repeat("!", 1<<20)})
	n.close()
	if !strings.Contains(log.String(), `"said":"told: it said: ERR no  !!!!`) {
		t.Errorf("the log has %s", log)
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
			t.Errorf("capable %v: the log has %s", keepCaps, log)
		}
		status, err := os.ReadFile("/proc/self/status")
		if err != nil {
			t.Fatal(err)
		}
		_, ownCaps, _ := strings.Cut(string(status), "CapEff:\t")
		ownCaps, _, _ = strings.Cut(ownCaps, "\n")
		if has := strings.Contains(log.String(), `CapEff:\t`+ownCaps); has != keepCaps && strings.Trim(ownCaps, "0") != "" {
			t.Errorf("capable %v: of %s the log has %s", keepCaps, ownCaps, log)
		}
	}
}

func fileExists(dir, name string) bool {
	_, err := os.Stat(filepath.Join(dir, name))
	return err == nil
}

// If opening a command's file takes long, this process is not blocked meanwhile: the garbage
// collector can run. A lease on the file causes the delay.
func TestNotifierSlowExecDoesNotBlock(t *testing.T) {
	path := filepath.Join(t.TempDir(), "command")
	if err := os.WriteFile(path, []byte("#!/bin/sh\necho told: $HOLDFAST_VIP_STATE\n"), 0o755); err != nil {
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
		redistest.Missing(t, "no lease on a file: "+err.Error())
	}
	log := &bytes.Buffer{}
	n := newNotifier(config.VIP{NotifyMaster: config.Command{path}}, zerolog.New(log))
	go n.run()
	n.notify(notification{state: notifyStateMaster})
	<-opened
	runtime.GC()
	// A blocked process gets here only after the kernel has ended the lease.
	if fd, err := unix.Open(path, unix.O_RDONLY|unix.O_NONBLOCK, 0); err != unix.EWOULDBLOCK {
		unix.Close(fd)
		t.Errorf("the process was blocked until the lease ended (open: %v)", err)
	}
	if _, err := unix.FcntlInt(file.Fd(), unix.F_SETLEASE, unix.F_UNLCK); err != nil {
		t.Error(err)
	}
	n.close()
	if !strings.Contains(log.String(), `"said":"told: MASTER"`) {
		t.Errorf("the log has %s", log)
	}
}

// A command that cannot be run is reported.
func TestNotifierLogsMissingCommand(t *testing.T) {
	log := &bytes.Buffer{}
	n := newNotifier(config.VIP{NotifyMaster: config.Command{"/nowhere/told", "m"}}, zerolog.New(log))
	go n.run()
	n.notify(notification{state: notifyStateMaster})
	n.close()
	for _, want := range []string{`"error":"exit status 127"`, `/nowhere/told: `, "no such file"} {
		if !strings.Contains(log.String(), want) {
			t.Errorf("the log does not have %s: %s", want, log)
		}
	}
}
