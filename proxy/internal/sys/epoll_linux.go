//go:build !sim

package sys

import (
	"os"
	"runtime"
	"sync/atomic"
	"syscall"
	"unsafe"
)

// epollEvents is the event mask of a socket. Events are edge-triggered and registered once: the
// loop reads until it gets a short read and remembers which sockets may have more data. The hot
// path therefore needs no epoll_ctl.
const epollEvents = syscall.EPOLLIN | syscall.EPOLLOUT | syscall.EPOLLRDHUP | -syscall.EPOLLET

// Bits of Event.Events.
const (
	EventRead       = syscall.EPOLLIN | syscall.EPOLLRDHUP | syscall.EPOLLHUP | syscall.EPOLLERR
	EventWrite      = syscall.EPOLLOUT | syscall.EPOLLHUP | syscall.EPOLLERR
	EventPeerClosed = syscall.EPOLLRDHUP | syscall.EPOLLHUP | syscall.EPOLLERR
	EventHangup     = syscall.EPOLLHUP | syscall.EPOLLERR
)

// Event reports that a descriptor is ready. Pad is the generation that was passed to Add.
type Event = syscall.EpollEvent

// Poller is the epoll instance of one loop.
//
// Waiting through Go's scheduler costs more than forwarding a command: a blocking system call makes
// sysmon take the P away, and the netpoller wakes a second thread for each event. If the loop can
// have a P to itself, it therefore keeps that P while it waits, for up to a time slice. Otherwise it
// parks in the netpoller, so that other goroutines run at once.
type Poller struct {
	fd     int
	events []Event
	n      int

	file     *os.File // nil if the loop has its own P
	raw      syscall.RawConn
	pollFunc func(uintptr) bool
}

// timeSlice is how long Go lets a goroutine run before it is preempted, in milliseconds. The signal
// that preempts it, also for the garbage collector, interrupts epoll_pwait.
const timeSlice = 10

// numOwnP counts the pollers that keep their P. At least one P is left for other goroutines.
var numOwnP atomic.Int64

// NewPoller creates an epoll instance.
func NewPoller() (*Poller, error) {
	fd, err := syscall.EpollCreate1(syscall.EPOLL_CLOEXEC)
	if err != nil {
		return nil, os.NewSyscallError("epoll_create1", err)
	}
	p := &Poller{fd: fd, events: make([]Event, 256)}
	if numOwnP.Add(1) < int64(runtime.GOMAXPROCS(0)) {
		return p, nil
	}
	numOwnP.Add(-1)
	// os.NewFile registers only descriptors that are already non-blocking.
	if err := syscall.SetNonblock(fd, true); err != nil {
		syscall.Close(fd)
		return nil, os.NewSyscallError("fcntl", err)
	}
	p.file, p.pollFunc = os.NewFile(uintptr(fd), "epoll"), func(uintptr) bool { return p.poll(0) }
	if p.raw, err = p.file.SyscallConn(); err != nil {
		p.file.Close()
		return nil, err
	}
	return p, nil
}

// poll waits for up to timeout milliseconds, without the scheduler's knowledge. It reports whether
// there is an event.
func (p *Poller) poll(timeout uintptr) bool {
	n, _, _ := syscall.RawSyscall6(syscall.SYS_EPOLL_PWAIT, uintptr(p.fd),
		uintptr(unsafe.Pointer(&p.events[0])), uintptr(len(p.events)), timeout, 0, 0)
	p.n = max(int(n), 0)
	return p.n > 0
}

// Wait returns the events that are ready. If block is set, it waits for one, but may return none.
// The result is valid until the next call.
func (p *Poller) Wait(block bool) []Event {
	switch {
	case !block:
		p.poll(0)
	case p.file != nil:
		p.raw.Read(p.pollFunc)
	case !p.poll(timeSlice): // idle, or preempted
		n, _ := syscall.EpollWait(p.fd, p.events, -1)
		p.n = max(n, 0)
	}
	return p.events[:p.n]
}

// Add registers fd. Each event carries the generation gen, so that if a descriptor is closed and
// reused within one round, its old events are not attributed to the new connection.
func (p *Poller) Add(fd int, gen uint32) error {
	ev := Event{Events: epollEvents & 0xffffffff, Fd: int32(fd), Pad: int32(gen)}
	return syscall.EpollCtl(p.fd, syscall.EPOLL_CTL_ADD, fd, &ev)
}

// Rearm makes epoll report the current state of fd again.
func (p *Poller) Rearm(fd int, gen uint32) {
	ev := Event{Events: epollEvents & 0xffffffff, Fd: int32(fd), Pad: int32(gen)}
	syscall.EpollCtl(p.fd, syscall.EPOLL_CTL_MOD, fd, &ev)
}

// Remove unregisters fd.
func (p *Poller) Remove(fd int) { syscall.EpollCtl(p.fd, syscall.EPOLL_CTL_DEL, fd, &Event{}) }

// AddEventFD registers the eventfd that wakes the loop. It is registered for reading only, because
// an eventfd is always writable.
func (p *Poller) AddEventFD(fd int) error {
	ev := Event{Events: (syscall.EPOLLIN | -syscall.EPOLLET) & 0xffffffff, Fd: int32(fd)}
	return syscall.EpollCtl(p.fd, syscall.EPOLL_CTL_ADD, fd, &ev)
}

// Close closes the epoll instance.
func (p *Poller) Close() {
	if p.file != nil {
		p.file.Close()
	} else {
		syscall.Close(p.fd)
		numOwnP.Add(-1)
	}
}

// NewEventFD creates the eventfd that wakes a parked loop.
func NewEventFD() (int, error) {
	fd, _, errno := syscall.Syscall(syscall.SYS_EVENTFD2, 0, syscall.O_NONBLOCK|syscall.O_CLOEXEC, 0)
	if errno != 0 {
		return -1, os.NewSyscallError("eventfd", errno)
	}
	return int(fd), nil
}

var eventFDIncrement = [8]byte{1}

// SignalEventFD wakes the loop. Errors are ignored: they mean that the counter is full, so the loop
// wakes anyway.
func SignalEventFD(fd int) {
	syscall.RawSyscall(syscall.SYS_WRITE, uintptr(fd), uintptr(unsafe.Pointer(&eventFDIncrement[0])), 8)
}

// ResetEventFD resets the counter, so that the next signal is a new event.
func ResetEventFD(fd int) {
	var b [8]byte
	syscall.RawSyscall(syscall.SYS_READ, uintptr(fd), uintptr(unsafe.Pointer(&b[0])), 8)
}
