package daemon

import (
	"context"
	"net"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"syscall"
	"time"

	"github.com/rs/zerolog"
	"golang.org/x/sys/unix"
)

// This file implements the systemd protocols for notifications (sd_notify(3)) and socket activation
// (sd_listen_fds(3)).

// notifyTimeout limits how long a supervisor that does not read its socket can delay a reload or a
// drain.
const notifyTimeout = 5 * time.Second

// sdNotify sends a state to the supervisor, if there is one.
func sdNotify(state string) {
	address := os.Getenv("NOTIFY_SOCKET")
	if address == "" {
		return
	}
	if c, err := net.Dial("unixgram", address); err == nil {
		_ = c.SetWriteDeadline(time.Now().Add(notifyTimeout))
		_, _ = c.Write([]byte(state)) // the supervisor handles a missing notification itself
		c.Close()
	}
}

// notifyReload notifies the supervisor that a reload has begun. With Type=notify-reload, systemd
// compares the timestamp with the time of its signal and then waits for READY=1.
func notifyReload() {
	var now unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_MONOTONIC, &now) // this clock always exists
	sdNotify("RELOADING=1\nMONOTONIC_USEC=" + strconv.FormatInt(now.Nano()/1000, 10))
}

// notifySupervisor sends READY=1 once the listeners have started, and then watchdog notifications
// for as long as the event loops respond. Only the serving process runs it.
func (srv *server) notifySupervisor(ctx context.Context) {
	for !srv.listenersStarted() {
		if !await(ctx, time.After(pollInterval)) {
			return
		}
	}
	sdNotify("READY=1")
	usec, _ := strconv.Atoi(os.Getenv("WATCHDOG_USEC"))
	if usec <= 0 {
		return
	}
	interval := time.Duration(usec) * time.Microsecond / 3
	tick := time.Tick(interval)
	for ctx.Err() == nil {
		aliveCtx, cancel := context.WithTimeout(ctx, interval)
		if srv.proxy.Alive(aliveCtx) == nil {
			sdNotify("WATCHDOG=1")
		}
		cancel()
		await(ctx, tick)
	}
}

// listenersStarted reports whether every listener is bound or has reported an error.
func (srv *server) listenersStarted() bool {
	for _, l := range srv.proxy.Stats().Listeners {
		if !l.Bound && l.Error == "" {
			return false
		}
	}
	return true
}

// applyActivatedSockets passes the sockets from socket activation to the listeners and the health
// server.
func (srv *server) applyActivatedSockets() {
	healthAddr := srv.cfg.Health.Address
	addresses := []string{healthAddr}
	for _, l := range srv.cfg.Listeners {
		addresses = append(addresses, l.Address)
	}
	sockets := activatedSockets(addresses, srv.log)
	srv.health.Inherit(sockets[healthAddr])
	delete(sockets, healthAddr)
	srv.proxy.Inherit(sockets)
}

// listenFDsStart is the first descriptor passed by socket activation (SD_LISTEN_FDS_START).
const listenFDsStart = 3

// activatedSockets returns the listening sockets from socket activation, keyed by the matching
// entry of addresses. It closes sockets that match no entry.
func activatedSockets(addresses []string, log zerolog.Logger) map[string]*os.File {
	pid, _ := strconv.Atoi(os.Getenv("LISTEN_PID"))
	n, _ := strconv.Atoi(os.Getenv("LISTEN_FDS"))
	for _, name := range []string{"LISTEN_PID", "LISTEN_FDS", "LISTEN_FDNAMES"} {
		os.Unsetenv(name) // a successor must not see them
	}
	if pid != os.Getpid() {
		return nil
	}
	sockets := map[string]*os.File{}
	for fd := listenFDsStart; fd < listenFDsStart+n; fd++ {
		syscall.CloseOnExec(fd)
		f := os.NewFile(uintptr(fd), "passed")
		bound := ""
		if ln, err := net.FileListener(f); err == nil {
			bound = ln.Addr().String()
			ln.Close()
		}
		if i := slices.IndexFunc(addresses, func(a string) bool { return sockets[a] == nil && sameAddress(a, bound) }); i >= 0 {
			sockets[addresses[i]] = f
		} else {
			f.Close()
			log.Warn().Str("address", bound).Msg("closed a socket passed by socket activation: no listener has its address")
		}
	}
	return sockets
}

// sameAddress reports whether a socket's bound address matches a configured address.
func sameAddress(configured, bound string) bool {
	want, err := net.ResolveTCPAddr("tcp", configured)
	got, err2 := netip.ParseAddrPort(bound)
	if err != nil || err2 != nil || want.Port != int(got.Port()) {
		return false
	}
	ip, _ := netip.AddrFromSlice(want.IP)
	ip = ip.Unmap()
	return ip == got.Addr().Unmap() || (!ip.IsValid() || ip.IsUnspecified()) && got.Addr().IsUnspecified()
}
