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

// notifyTime is how long a supervisor that does not read may delay a reload or a drain.
const notifyTime = 5 * time.Second

// notify sends a state to the supervisor, if there is one.
func notify(state string) {
	address := os.Getenv("NOTIFY_SOCKET")
	if address == "" {
		return
	}
	if c, err := net.Dial("unixgram", address); err == nil {
		_ = c.SetWriteDeadline(time.Now().Add(notifyTime))
		_, _ = c.Write([]byte(state)) // a supervisor that misses it will act by itself
		c.Close()
	}
}

// notifyReload tells the supervisor that a reload begins. systemd (Type=notify-reload) compares the
// time with that of its signal, and then waits for READY=1.
func notifyReload() {
	var now unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_MONOTONIC, &now) // this clock always exists
	notify("RELOADING=1\nMONOTONIC_USEC=" + strconv.FormatInt(now.Nano()/1000, 10))
}

// attend tells the supervisor that clients are accepted, and then, as often as requested, that
// the loops are alive. Only the serving process does this.
func (h house) attend(ctx context.Context) {
	for !h.open() {
		select {
		case <-ctx.Done():
			return
		case <-time.After(lookAgain):
		}
	}
	notify("READY=1")
	usec, _ := strconv.Atoi(os.Getenv("WATCHDOG_USEC"))
	if usec <= 0 {
		return
	}
	often := time.Duration(usec) * time.Microsecond / 3
	tick := time.NewTicker(often)
	defer tick.Stop()
	for ctx.Err() == nil {
		answer, cancel := context.WithTimeout(ctx, often)
		if h.proxy.Alive(answer) == nil {
			notify("WATCHDOG=1")
		}
		cancel()
		select {
		case <-ctx.Done():
		case <-tick.C:
		}
	}
}

// open reports whether each listener accepts clients, or has reported why it does not.
func (h house) open() bool {
	for _, l := range h.proxy.Stats().Listeners {
		if !l.Bound && l.Error == "" {
			return false
		}
	}
	return true
}

// passed gives the sockets that a supervisor has passed to the listeners and the health server.
func passed(p *proxy.Proxy, h *health.Server, cfg *config.Config, log zerolog.Logger) {
	web := cfg.Health.Address
	addresses := []string{web}
	for _, l := range cfg.Listeners {
		addresses = append(addresses, l.Address)
	}
	sockets, unwanted := activated(addresses)
	for _, address := range unwanted {
		log.Warn().Str("address", address).Msg("closed a socket from the supervisor that belongs to no listener")
	}
	h.Inherit(sockets[web])
	delete(sockets, web)
	p.Inherit(sockets)
}

// firstPassed is the first descriptor that a supervisor passes.
const firstPassed = 3

// activated returns the listening sockets that a supervisor has passed, by the address in
// addresses that they are bound to. unwanted lists the addresses of the others.
func activated(addresses []string) (sockets map[string]*os.File, unwanted []string) {
	pid, _ := strconv.Atoi(os.Getenv("LISTEN_PID"))
	n, _ := strconv.Atoi(os.Getenv("LISTEN_FDS"))
	for _, name := range []string{"LISTEN_PID", "LISTEN_FDS", "LISTEN_FDNAMES"} {
		os.Unsetenv(name) // a successor must not see them
	}
	if pid != os.Getpid() {
		return nil, nil
	}
	sockets = map[string]*os.File{}
	for fd := firstPassed; fd < firstPassed+n; fd++ {
		syscall.CloseOnExec(fd)
		f := os.NewFile(uintptr(fd), "passed")
		bound := ""
		if ln, err := net.FileListener(f); err == nil {
			bound = ln.Addr().String()
			ln.Close()
		}
		wanted := false
		for _, address := range addresses {
			if wanted = sockets[address] == nil && sameAddress(address, bound); wanted {
				sockets[address] = f
				break
			}
		}
		if !wanted {
			unwanted = append(unwanted, bound)
			f.Close()
		}
	}
	return sockets, unwanted
}

// sameAddress reports whether a socket bound to bound serves a configured address.
func sameAddress(configured, bound string) bool {
	at, err := net.ResolveTCPAddr("tcp", configured)
	to, err2 := netip.ParseAddrPort(bound)
	if err != nil || err2 != nil || at.Port != int(to.Port()) {
		return false
	}
	ip, _ := netip.AddrFromSlice(at.IP)
	ip = ip.Unmap()
	return ip == to.Addr().Unmap() || (!ip.IsValid() || ip.IsUnspecified()) && to.Addr().IsUnspecified()
}
