package simnet

import (
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// These tests run the same system calls on the model and on Linux's loopback TCP and epoll, and
// compare the results.

// kernel is the system calls that the model provides. It has one poller.
type kernel interface {
	connect() (a, b int)
	read(fd int, b []byte) (int, syscall.Errno)
	write(fd int, b []byte) (int, syscall.Errno)
	shutdown(fd int)
	resetOnClose(fd int)
	setUserTimeout(fd int, d time.Duration)
	close(fd int)
	dup(fd int) int
	add(fd int, gen uint32) error
	rearm(fd int, gen uint32)
	remove(fd int)
	events() map[uint32]uint32 // by gen; it does not block
	settle()                   // lets the packets arrive that were sent
	pause()                    // lets some time pass
}

type model struct {
	*pair
	poller *Poller
}

func (m model) connect() (int, int) {
	a, b := m.dial()
	return m.open(m.newFile(a)), m.open(m.newFile(b))
}

// The test runs as the body of Run, which holds the mutex that the descriptor functions take.
func (m model) call(f func()) {
	m.mu.Unlock()
	defer m.mu.Lock()
	f()
}

func (m model) read(fd int, b []byte) (n int, errno syscall.Errno) {
	m.call(func() { n, errno = Read(fd, b) })
	return n, errno
}

func (m model) write(fd int, b []byte) (n int, errno syscall.Errno) {
	m.call(func() { n, errno = Write(fd, b) })
	return n, errno
}

func (m model) dup(fd int) (copy int) {
	m.call(func() { copy = Dup(fd) })
	return copy
}

func (m model) add(fd int, gen uint32) (err error) {
	m.call(func() { err = m.poller.Add(fd, gen) })
	return err
}

func (m model) events() map[uint32]uint32 {
	masks := map[uint32]uint32{}
	m.poller.rounds = 0 // a busy poller would block
	m.call(func() {
		for _, e := range m.poller.Wait(false) {
			masks[uint32(e.Pad)] = e.Events
		}
	})
	return masks
}

func (m model) setUserTimeout(fd int, d time.Duration) { m.call(func() { SetUserTimeout(fd, d) }) }
func (m model) shutdown(fd int)                        { m.call(func() { ShutdownWrite(fd) }) }
func (m model) resetOnClose(fd int)                    { m.call(func() { ResetOnClose(fd) }) }
func (m model) close(fd int)                           { m.call(func() { Close(fd) }) }
func (m model) rearm(fd int, gen uint32)               { m.call(func() { m.poller.Rearm(fd, gen) }) }
func (m model) remove(fd int)                          { m.call(func() { m.poller.Remove(fd) }) }
func (m model) settle()                                { m.Sleep(time.Millisecond) }
func (m model) pause()                                 { m.Sleep(10 * time.Millisecond) }

type linux struct {
	t               *testing.T
	listener, epoll int
	open            map[int]bool
}

func newLinux(t *testing.T) *linux {
	l := &linux{t: t, open: map[int]bool{}}
	l.epoll = l.own(unix.EpollCreate1(unix.EPOLL_CLOEXEC))
	l.listener = l.own(unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0))
	l.must(unix.Bind(l.listener, &unix.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}}))
	l.must(unix.Listen(l.listener, 1))
	return l
}

func (l *linux) must(err error) {
	if l.t.Helper(); err != nil {
		l.t.Fatal(err)
	}
}

func (l *linux) own(fd int, err error) int {
	l.must(err)
	l.open[fd] = true
	return fd
}

func (l *linux) connect() (a, b int) {
	addr, err := unix.Getsockname(l.listener)
	l.must(err)
	a = l.own(unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0))
	l.must(unix.Connect(a, addr))
	b, _, err = unix.Accept4(l.listener, unix.SOCK_CLOEXEC)
	for _, fd := range []int{a, l.own(b, err)} {
		l.must(unix.SetNonblock(fd, true))
		l.must(unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_NODELAY, 1))
	}
	return a, b
}

func result(n int, err error) (int, syscall.Errno) {
	errno, _ := err.(syscall.Errno)
	return max(n, 0), errno
}

func (l *linux) read(fd int, b []byte) (int, syscall.Errno)  { return result(unix.Read(fd, b)) }
func (l *linux) write(fd int, b []byte) (int, syscall.Errno) { return result(unix.Write(fd, b)) }
func (l *linux) shutdown(fd int)                             { _ = unix.Shutdown(fd, unix.SHUT_WR) }
func (l *linux) dup(fd int) int                              { return l.own(unix.Dup(fd)) }
func (l *linux) add(fd int, gen uint32) error                { return l.control(unix.EPOLL_CTL_ADD, fd, gen) }
func (l *linux) rearm(fd int, gen uint32)                    { _ = l.control(unix.EPOLL_CTL_MOD, fd, gen) }
func (l *linux) remove(fd int)                               { _ = l.control(unix.EPOLL_CTL_DEL, fd, 0) }
func (l *linux) settle()                                     {} // see compare
func (l *linux) pause()                                      { time.Sleep(10 * time.Millisecond) }

func (l *linux) resetOnClose(fd int) {
	l.must(unix.SetsockoptLinger(fd, unix.SOL_SOCKET, unix.SO_LINGER, &unix.Linger{Onoff: 1}))
}

func (l *linux) setUserTimeout(fd int, d time.Duration) {
	l.must(unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(d.Milliseconds())))
}

func (l *linux) close(fd int) {
	l.must(unix.Close(fd))
	delete(l.open, fd)
}

func (l *linux) control(op, fd int, gen uint32) error {
	return unix.EpollCtl(l.epoll, op, fd, &unix.EpollEvent{Events: unix.EPOLLIN | unix.EPOLLOUT | unix.EPOLLRDHUP | unix.EPOLLET, Fd: int32(fd), Pad: int32(gen)})
}

func (l *linux) events() map[uint32]uint32 {
	list, masks := make([]unix.EpollEvent, 1024), map[uint32]uint32{}
	n, err := unix.EpollWait(l.epoll, list, 0)
	l.must(err)
	for _, e := range list[:n] {
		masks[uint32(e.Pad)] = e.Events
	}
	return masks
}

// A scenario makes system calls and logs what they return.
type scenario func(k kernel, logf func(format string, args ...any))

func (s scenario) run(k kernel) (lines []string) {
	s(k, func(format string, args ...any) { lines = append(lines, fmt.Sprintf(format, args...)) })
	return lines
}

// compare checks that a scenario logs the same on the model and on Linux. Loopback delivers a packet
// within the call that sends it, but a busy kernel may defer that, so Linux's result is the first
// that occurs three times. The model runs once, and has no part in that choice.
func compare(t *testing.T, s scenario) {
	t.Helper()
	var got, want []string
	withPair(t, Options{}, func(p *pair) {
		m := model{pair: p}
		m.call(func() { p.client.NewProcess("test").Own(func() { m.poller = NewPoller() }) })
		got = s.run(m)
	})
	for seen := map[string]int{}; seen[fmt.Sprint(want)] < 3; seen[fmt.Sprint(want)]++ {
		if len(seen) > 10 {
			t.Fatalf("Linux has no usual result: %v", seen)
		}
		l := newLinux(t)
		want = s.run(l)
		for fd := range l.open {
			l.close(fd)
		}
	}
	if !slices.Equal(got, want) {
		t.Errorf("model:\n\t%s\nLinux:\n\t%s", strings.Join(got, "\n\t"), strings.Join(want, "\n\t"))
	}
}

// script returns a scenario of steps such as "a write" on the two ends of a connection. After each
// step, it logs the state of both ends, and whether epoll has reported it.
func script(steps ...string) scenario {
	return func(k kernel, logf func(string, ...any)) {
		var fds [2]int
		fds[0], fds[1] = k.connect()
		for end, fd := range fds {
			logf("add: %v", k.add(fd, uint32(end)))
		}
		states := k.events()
		for _, step := range steps {
			end, n, errno := int(step[0]-'a'), 0, syscall.Errno(0)
			fd := fds[end]
			if fd < 0 {
				continue
			}
			switch step[2:] {
			case "write":
				n, errno = k.write(fd, []byte("abc"))
			case "read":
				n, errno = k.read(fd, make([]byte, 4))
			case "shutdown":
				k.shutdown(fd)
			case "reset":
				k.resetOnClose(fd)
				fallthrough
			case "close":
				k.close(fd)
				fds[end] = -1
			}
			logf("%s: %d, errno %d", step, n, errno)
			k.settle()
			edges, previous := k.events(), states
			for end, fd := range fds {
				if fd >= 0 {
					k.rearm(fd, uint32(end))
				}
			}
			states = k.events()
			for e := range uint32(2) {
				// Linux also reports an unchanged state when a FIN is acknowledged, which can be late.
				if sent := step[2:] == "write" && n > 0 && int(e) != end; !sent && states[e]&^previous[e] == 0 && slices.ContainsFunc(steps, isShutdown) {
					delete(edges, e)
				}
				logf("  %c: state %#x, edge %#x", 'a'+e, states[e], edges[e])
			}
		}
	}
}

func isShutdown(step string) bool { return step[2:] == "shutdown" }

func TestConnectionMatchesLinux(t *testing.T) {
	for name, steps := range map[string]string{
		"an edge for each write":   "a write,a write,b read,b read,b read",
		"half-close":               "a write,a shutdown,a write,b read,b read,b write,a read,b shutdown,a read",
		"close with unread data":   "a write,b close,a read,a read,a write",
		"data before a reset":      "b write,b reset,a read,a read,a read",
		"write finds the reset":    "b write,b reset,a write,a write,a read,a read",
		"write after peer's close": "b close,a write,a read,a write,a write",
		"reset after a FIN":        "b shutdown,b reset,a read,a write",
		"reset after both FINs":    "a shutdown,b write,b shutdown,a close,b read,b write",
	} {
		t.Run(name, func(t *testing.T) { compare(t, script(strings.Split(steps, ",")...)) })
	}
}

func TestRandomCallsMatchLinux(t *testing.T) {
	for seed := uint64(0); seed < 500 && !t.Failed(); seed++ {
		r, steps := NewRand(seed, "steps"), make([]string, 10)
		for i := range steps {
			steps[i] = Pick(r, "a ", "b ") + Pick(r, "write", "write", "write", "read", "read", "read", "shutdown", "shutdown", "close", "reset")
		}
		compare(t, script(steps...))
	}
}

// fill writes until the buffers of both ends are full, and returns the number of bytes.
func fill(k kernel, fd int) (total int) {
	chunk := make([]byte, 100_001)
	for idle := 0; idle < 10; {
		n, _ := k.write(fd, chunk)
		if total += n; n > 0 {
			idle = 0
		} else {
			idle++
			k.pause()
		}
	}
	return total
}

// drain reads until it has limit bytes, EOF or an error.
func drain(k kernel, fd, limit int) (total int, errno syscall.Errno) {
	chunk := make([]byte, 1<<20)
	for waits := 0; total < limit && waits < 3000; {
		var n int
		if n, errno = k.read(fd, chunk); errno == syscall.EAGAIN {
			waits++
			k.pause()
		} else if total += n; n == 0 {
			break
		}
	}
	return total, errno
}

// awaitEvent returns the next event of the descriptor with gen 0, or 0 if none comes.
func awaitEvent(k kernel) uint32 {
	for range 3000 {
		if mask := k.events()[0]; mask != 0 {
			return mask
		}
		k.pause()
	}
	return 0
}

func TestFullBuffersMatchLinux(t *testing.T) {
	for name, then := range map[string]func(k kernel, a, b, sent int) string{
		"writable edge": func(k kernel, a, b, sent int) string {
			received, _ := drain(k, b, sent)
			return fmt.Sprint(received == sent, awaitEvent(k))
		},
		"close delivers the rest": func(k kernel, a, b, sent int) string {
			k.close(a)
			received, errno := drain(k, b, sent+1)
			return fmt.Sprint(received == sent, errno)
		},
		"reset discards the rest": func(k kernel, a, b, sent int) string {
			k.resetOnClose(a)
			k.close(a)
			k.settle()
			received, errno := drain(k, b, sent+1)
			return fmt.Sprint(0 < received && received < sent, errno)
		},
		"data for a closed socket discards the rest": func(k kernel, a, b, sent int) string {
			k.close(a)
			k.write(b, []byte("x"))
			k.settle()
			received, errno := drain(k, b, sent+1)
			return fmt.Sprint(0 < received && received < sent, errno)
		},
		"reader closes": func(k kernel, a, b, sent int) string {
			k.close(b)
			mask := awaitEvent(k)
			_, errno := k.write(a, []byte("x"))
			return fmt.Sprint(mask, errno)
		},
		"user timeout": func(k kernel, a, b, sent int) string {
			k.setUserTimeout(a, 300*time.Millisecond)
			mask := awaitEvent(k)
			_, errno := k.write(a, []byte("x"))
			return fmt.Sprint(mask, errno)
		},
	} {
		t.Run(name, func(t *testing.T) {
			compare(t, func(k kernel, logf func(string, ...any)) {
				a, b := k.connect()
				sent := fill(k, a)
				_, errno := k.write(a, make([]byte, 100_001))
				logf("full: %v; add: %v; events: %v", errno, k.add(a, 0), k.events())
				logf("%s", then(k, a, b, sent))
			})
		})
	}
}

func TestRegistrationMatchesLinux(t *testing.T) {
	compare(t, func(k kernel, logf func(string, ...any)) {
		a, b := k.connect()
		send := func(what string) {
			k.write(b, []byte("x"))
			k.settle()
			logf("%s: %v", what, k.events())
		}
		logf("add: %v, again: %v", k.add(a, 1), k.add(a, 2))
		logf("first: %v, then: %v", k.events(), k.events())
		second := k.dup(a)
		logf("add a duplicate: %v", k.add(second, 3))
		send("both")
		k.rearm(second, 4)
		logf("rearmed: %v", k.events())
		k.rearm(second, 5)
		k.remove(second)
		send("removed with a pending event")
		k.close(a)
		send("closed while a duplicate is open")
		third := k.dup(second)
		logf("number reused: %v, add: %v", third == a, k.add(third, 6))
		k.rearm(third, 7)
		k.close(third)
		k.close(second)
		send("all closed")
	})
}

func TestEventAfterManyStaleEvents(t *testing.T) {
	compare(t, func(k kernel, logf func(string, ...any)) {
		a, b := k.connect()
		for range maxBatch {
			_ = k.add(a, 1)
			k.remove(a)
		}
		logf("add: %v, events: %v", k.add(b, 2), k.events())
	})
}
