package main

import (
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"holdfast/internal/testkit/redistest"
)

// The test acts as a supervisor that passes the listening socket. It expects notifications for
// readiness, the watchdog (also from a successor), the start and end of each reload (even a failed
// one), and shutdown.
func TestSocketActivationAndSupervisorNotifications(t *testing.T) {
	notifySocket, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: filepath.Join(t.TempDir(), "notify")})
	if err != nil {
		t.Fatal(err)
	}
	defer notifySocket.Close()
	await := func(prefix string) (rest string) {
		t.Helper()
		notifySocket.SetReadDeadline(time.Now().Add(testTimeout))
		for b := make([]byte, 100); ; {
			n, err := notifySocket.Read(b)
			if err != nil {
				t.Fatalf("waiting for notification %s: %v", prefix, err)
			}
			if rest, ok := strings.CutPrefix(string(b[:n]), prefix); ok {
				return rest
			}
		}
	}
	now := func() int64 {
		var ts unix.Timespec
		unix.ClockGettime(unix.CLOCK_MONOTONIC, &ts)
		return ts.Nano() / 1000
	}
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	socket, err := ln.(*net.TCPListener).File()
	if err != nil {
		t.Fatal(err)
	}
	defer socket.Close()
	p := newProcessAt(t, startCluster(t, redistest.Options{}), ln.Addr().String(), freeAddr(t), "")
	early := p.dial(t) // connects before holdfast starts
	p.start(t, func(cmd *exec.Cmd) {
		cmd.Args = append([]string{"sh", "-c", `LISTEN_PID=$$ exec "$0" "$@"`}, cmd.Args...)
		cmd.Path, cmd.ExtraFiles = "/bin/sh", []*os.File{socket}
		cmd.Env = append(cmd.Env, "LISTEN_FDS=1", "WATCHDOG_USEC=30000", "NOTIFY_SOCKET="+notifySocket.LocalAddr().String())
	})
	await("READY=1")
	await("WATCHDOG=1")
	early.expect(t, "PING", "+PONG")
	p.awaitReadyz(t, http.StatusOK, "ready")
	for _, c := range []struct{ extraConfig, wantLog string }{{"", "took over from the old process"}, {"magic: true\n", "reload failed; this process"}} {
		p.editConfig(t, func(text string) string { return text + c.extraConfig })
		before := now()
		p.signal(t, syscall.SIGHUP)
		if at, _ := strconv.ParseInt(await("RELOADING=1\nMONOTONIC_USEC="), 10, 64); at < before || at > now() {
			t.Errorf("SIGHUP was sent at %d, but MONOTONIC_USEC = %d", before, at)
		}
		await("READY=1")
		await("WATCHDOG=1")
		p.log.await(t, c.wantLog)
	}
	early.expect(t, "PING", "+PONG")
	p.signal(t, syscall.SIGTERM)
	await("STOPPING=1")
	if code := p.awaitExit(t); code != exitOK {
		t.Errorf("exit code %d", code)
	}
	if logged := p.log.matching("cannot listen"); len(logged) > 0 {
		t.Errorf("the socket was not used: %s", strings.Join(logged, ""))
	}
}
