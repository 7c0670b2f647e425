//go:build !sim

package sys

import (
	"os"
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
// An idle loop parks in Go's netpoller (an epoll descriptor can itself be polled) instead of
// blocking in epoll_wait. Each time a thread blocks in a system call, the runtime's sysmon takes
// its P away, which was measured at 25 to 40% of the CPU time under low load.
type Poller struct {
	fd       int
	file     *os.File
	raw      syscall.RawConn
	events   []Event
	n        int
	pollFunc func(uintptr) bool
}

// NewPoller creates an epoll instance.
func NewPoller() (*Poller, error) {
	fd, err := syscall.EpollCreate1(syscall.EPOLL_CLOEXEC)
	if err != nil {
		return nil, os.NewSyscallError("epoll_create1", err)
	}
	// os.NewFile registers only descriptors that are already non-blocking.
	if err := syscall.SetNonblock(fd, true); err != nil {
		syscall.Close(fd)
		return nil, os.NewSyscallError("fcntl", err)
	}
	p := &Poller{fd: fd, file: os.NewFile(uintptr(fd), "epoll"), events: make([]Event, 256)}
	if p.raw, err = p.file.SyscallConn(); err != nil {
		p.file.Close()
		return nil, err
	}
	p.pollFunc = func(uintptr) bool {
		p.poll()
		return p.n > 0
	}
	return p, nil
}

func (p *Poller) poll() {
	n, _, errno := syscall.RawSyscall6(syscall.SYS_EPOLL_PWAIT, uintptr(p.fd),
		uintptr(unsafe.Pointer(&p.events[0])), uintptr(len(p.events)), 0, 0, 0)
	if errno != 0 {
		n = 0
	}
	p.n = int(n)
}

// Wait returns the events that are ready. If block is set, it waits for at least one. The result is
// valid until the next call.
func (p *Poller) Wait(block bool) []Event {
	p.poll()
	if p.n == 0 && block {
		p.raw.Read(p.pollFunc)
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
func (p *Poller) Close() { p.file.Close() }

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
