package daemon

import (
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// From an operator, SIGUSR2 reloads, as in HAProxy, and SIGUSR1, which makes keepalived write its
// state, is ignored. The handover format uses the same two signals to stop successors (sigDrain and
// sigExit), and os/signal does not reveal the sender. A successor tells them apart by a status flag
// of the report pipe, which all processes share: the first process sets it, and any process clears
// it before it stops others. Release 8f31a87 never sets it, so its successors still stop.

// noStopSentFlag is that flag. It has no effect on a pipe.
const noStopSentFlag = unix.O_APPEND

// setStopSent records for all processes whether sigDrain or sigExit has been sent.
func (m *processMonitor) setStopSent(sent bool) {
	if m.reportPipe == nil {
		return // there has been no successor
	}
	fd := uintptr(rawFD(m.reportPipe))
	flags, err := unix.FcntlInt(fd, unix.F_GETFL, 0)
	if err != nil {
		return
	}
	if flags &^= noStopSentFlag; !sent {
		flags |= noStopSentFlag
	}
	_, _ = unix.FcntlInt(fd, unix.F_SETFL, flags) // if the flag cannot be set, successors stop on both signals
}

// mayHaveSentStop reports whether another holdfast process may have sent sigDrain or sigExit to this
// one.
func (m *processMonitor) mayHaveSentStop() bool {
	if m.isFirst {
		return false
	}
	flags, err := unix.FcntlInt(uintptr(rawFD(m.reportPipe)), unix.F_GETFL, 0)
	return err != nil || flags&noStopSentFlag == 0
}

// interpretSignal returns the signal that s stands for, or nil if s is ignored.
func (srv *server) interpretSignal(s os.Signal) os.Signal {
	switch {
	case s != syscall.SIGUSR1 && s != syscall.SIGUSR2, srv.monitor.mayHaveSentStop():
		return s
	case s == syscall.SIGUSR2:
		return syscall.SIGHUP
	}
	srv.log.Info().Int("pid", os.Getpid()).Msg("SIGUSR1 is ignored; run holdfast status to see the state")
	return nil
}
