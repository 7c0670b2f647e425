package main

import (
	"context"
	"net"
	"net/netip"
	"os"
	"strconv"
	"syscall"
	"time"

	"github.com/rs/zerolog"
	"golang.org/x/sys/unix"

	"holdfast/config"
	"holdfast/health"
	"holdfast/proxy"
)

// The interface to a supervisor: notifications (sd_notify(3)) and socket activation
// (sd_listen_fds(3)).

// notifyTimeout is how long a supervisor that does not read may delay a reload or a drain.
const notifyTimeout = 5 * time.Second

// sdNotify sends a state to the supervisor, if there is one.
func sdNotify(state string) {
	address := os.Getenv("NOTIFY_SOCKET")
	if address == "" {
		return
	}
	if c, err := net.Dial("unixgram", address); err == nil {
		_ = c.SetWriteDeadline(time.Now().Add(notifyTimeout))
		_, _ = c.Write([]byte(state)) // a supervisor that misses it will act by itself
		c.Close()
	}
}

// notifyReload tells the supervisor that a reload begins. systemd (Type=notify-reload) compares the
// time with that of its signal, and then waits for READY=1.
func notifyReload() {
	var now unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_MONOTONIC, &now) // this clock always exists
	sdNotify("RELOADING=1\nMONOTONIC_USEC=" + strconv.FormatInt(now.Nano()/1000, 10))
}

// notifySupervisor tells the supervisor that clients are accepted, and then, as often as requested, that
// the loops are alive. Only the serving process does this.
func (srv server) notifySupervisor(ctx context.Context) {
	for !srv.listenersStarted() {
		select {
		case <-ctx.Done():
			return
		case <-time.After(pollInterval):
		}
	}
	sdNotify("READY=1")
	usec, _ := strconv.Atoi(os.Getenv("WATCHDOG_USEC"))
	if usec <= 0 {
		return
	}
	interval := time.Duration(usec) * time.Microsecond / 3
	tick := time.NewTicker(interval)
	defer tick.Stop()
	for ctx.Err() == nil {
		aliveCtx, cancel := context.WithTimeout(ctx, interval)
		if srv.proxy.Alive(aliveCtx) == nil {
			sdNotify("WATCHDOG=1")
		}
		cancel()
		select {
		case <-ctx.Done():
		case <-tick.C:
		}
	}
}

// listenersStarted reports whether each listener accepts clients, or has reported why it does not.
func (srv server) listenersStarted() bool {
	for _, l := range srv.proxy.Stats().Listeners {
		if !l.Bound && l.Error == "" {
			return false
		}
	}
	return true
}

// applyActivatedSockets gives the sockets that a supervisor has passed to the listeners and the health server.
func applyActivatedSockets(p *proxy.Proxy, healthServer *health.Server, cfg *config.Config, log zerolog.Logger) {
	healthAddr := cfg.Health.Address
	addresses := []string{healthAddr}
	for _, l := range cfg.Listeners {
		addresses = append(addresses, l.Address)
	}
	sockets, unmatched := activatedSockets(addresses)
	for _, address := range unmatched {
		log.Warn().Str("address", address).Msg("closed a socket from the supervisor that belongs to no listener")
	}
	healthServer.Inherit(sockets[healthAddr])
	delete(sockets, healthAddr)
	p.Inherit(sockets)
}

// listenFDsStart is the first descriptor that a supervisor passes.
const listenFDsStart = 3

// activatedSockets returns the listening sockets that a supervisor has passed, by the address in
// addresses that they are bound to. unwanted lists the addresses of the others.
func activatedSockets(addresses []string) (sockets map[string]*os.File, unmatched []string) {
	pid, _ := strconv.Atoi(os.Getenv("LISTEN_PID"))
	n, _ := strconv.Atoi(os.Getenv("LISTEN_FDS"))
	for _, name := range []string{"LISTEN_PID", "LISTEN_FDS", "LISTEN_FDNAMES"} {
		os.Unsetenv(name) // a successor must not see them
	}
	if pid != os.Getpid() {
		return nil, nil
	}
	sockets = map[string]*os.File{}
	for fd := listenFDsStart; fd < listenFDsStart+n; fd++ {
		syscall.CloseOnExec(fd)
		f := os.NewFile(uintptr(fd), "passed")
		bound := ""
		if ln, err := net.FileListener(f); err == nil {
			bound = ln.Addr().String()
			ln.Close()
		}
		matched := false
		for _, address := range addresses {
			if matched = sockets[address] == nil && sameAddress(address, bound); matched {
				sockets[address] = f
				break
			}
		}
		if !matched {
			unmatched = append(unmatched, bound)
			f.Close()
		}
	}
	return sockets, unmatched
}

// sameAddress reports whether a socket bound to bound serves a configured address.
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
