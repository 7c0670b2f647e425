package simnet

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"slices"
	"syscall"
	"testing"
	"time"
)

// run calls f in a goroutine and waits for it.
func (p *pair) run(f func()) time.Duration {
	p.t.Helper()
	done := false
	p.Go(func() {
		f()
		p.Do(func() { done = true })
	})
	return p.await("the goroutine", func() bool { return done })
}

// withConn calls body with a connection to p.accepted.
func withConn(t *testing.T, body func(p *pair, process *Process, c net.Conn)) {
	withPair(t, Options{}, func(p *pair) {
		var c net.Conn
		var err error
		process := p.client.NewProcess("test")
		p.run(func() { c, err = process.Dial(context.Background(), "tcp", serverAddr) })
		if p.check(err == nil, "Dial: %v", err); err == nil {
			body(p, process, c)
		}
	})
}

func (p *pair) wantRead(c net.Conn, want error, after time.Duration) {
	p.t.Helper()
	var err error
	took := p.run(func() { _, err = c.Read(make([]byte, 8)) })
	p.check(errors.Is(err, want) && took == after, "Read returned %v after %v, want %v after %v", err, took, want, after)
}

func TestDialErrors(t *testing.T) {
	withPair(t, Options{}, func(p *pair) {
		process := p.client.NewProcess("test")
		var err error
		p.run(func() { _, err = process.Dial(context.Background(), "tcp", "10.0.0.2:1") })
		p.check(errors.Is(err, syscall.ECONNREFUSED), "got %v", err)

		p.Partition(p.client, p.server)
		ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
		defer cancel()
		took := p.run(func() { _, err = process.Dial(ctx, "tcp", serverAddr) })
		p.check(os.IsTimeout(err) && took == 2*time.Second, "got %v after %v", err, took)
		p.Heal()
		p.Sleep(time.Minute)
		p.check(p.accepted == nil && p.OpenDescriptors() == 0, "the abandoned attempt has connected")
	})
}

func TestConnDeadlines(t *testing.T) {
	withConn(t, func(p *pair, _ *Process, c net.Conn) {
		setDeadline := func(d time.Duration) func() { return func() { c.SetDeadline(time.Now().Add(d)) } }
		p.run(setDeadline(time.Second))
		p.wantRead(c, os.ErrDeadlineExceeded, time.Second)
		p.accepted.Write([]byte("x"))
		p.Sleep(time.Second)
		p.wantRead(c, os.ErrDeadlineExceeded, 0) // although there is data
		p.run(setDeadline(2 * time.Second))
		p.wantRead(c, nil, 0)
		time.AfterFunc(time.Second, setDeadline(3*time.Second))
		p.wantRead(c, os.ErrDeadlineExceeded, 4*time.Second)

		p.run(setDeadline(time.Second))
		p.run(func() {
			n, err := c.Write(make([]byte, 3*defaultBuffer))
			p.check(n == 2*defaultBuffer && os.IsTimeout(err), "Write returned %d, %v", n, err)
		})
	})
}

func TestConnEnds(t *testing.T) {
	for want, end := range map[error]func(p *pair, c net.Conn){
		io.EOF:             func(p *pair, _ net.Conn) { p.accepted.Close() },
		syscall.ECONNRESET: func(p *pair, _ net.Conn) { p.accepted.Reset() },
		net.ErrClosed:      func(p *pair, c net.Conn) { p.Go(func() { c.Close() }) },
	} {
		withConn(t, func(p *pair, _ *Process, c net.Conn) {
			p.After(time.Second, func() { end(p, c) })
			p.wantRead(c, want, time.Second)
		})
	}
}

func TestStallReaders(t *testing.T) {
	withConn(t, func(p *pair, process *Process, c net.Conn) {
		process.StallReaders(time.Second)
		p.accepted.Write([]byte("x"))
		p.wantRead(c, nil, time.Second)
	})
}

// The callback of a raw read runs without the mutex, so data can arrive after it has found none.
func TestRawReadSeesDataThatArrivesDuringCallback(t *testing.T) {
	withConn(t, func(p *pair, _ *Process, c net.Conn) {
		raw, _ := c.(syscall.Conn).SyscallConn()
		p.accepted.Write([]byte("x"))
		took := p.run(func() {
			c.SetDeadline(time.Now().Add(time.Minute))
			err := raw.Read(func(fd uintptr) bool {
				defer time.Sleep(time.Millisecond)
				return Readable(int(fd))
			})
			p.check(err == nil, "got %v", err)
		})
		p.check(took == 0, "took %v", took)
	})
}

func TestSharedListener(t *testing.T) {
	withPair(t, Options{}, func(p *pair) {
		var first, second *Listener
		p.run(func() {
			first, _ = Listen(serverAddr)
			second, _ = Listen(serverAddr)
		})
		p.dial()
		waiting, _ := p.dial()
		p.run(func() {
			first.Close()
			_, err := first.Accept()
			p.check(errors.Is(err, net.ErrClosed), "a closed listener returns %v", err)
			_, err = second.Accept()
			p.check(err == nil, "the other listener returns %v", err)
		})
		p.Go(second.Close)
		p.wantError(waiting, syscall.ECONNRESET, 0)
	})
}

func TestEventFDWakesPoller(t *testing.T) {
	withPair(t, Options{}, func(p *pair) {
		took := p.run(func() {
			var poller *Poller
			p.client.NewProcess("test").Own(func() { poller = NewPoller() })
			fd := NewEventFD()
			p.check(poller.Add(fd, 7) == nil, "Add fails")
			time.AfterFunc(time.Second, func() { SetEventFD(fd, true) })
			events := poller.Wait(true)
			p.check(slices.Equal(events, []Event{{In, int32(fd), 7}}), "events: %v", events)
		})
		p.check(took == time.Second, "took %v", took)
	})
}

func TestClosedDescriptorIsMisuse(t *testing.T) {
	withPair(t, Options{}, func(p *pair) {
		misuses := 0
		p.OnMisuse = func(string) { misuses++ }
		p.run(func() {
			fd, _ := SocketPair()
			Close(fd)
			_, errno := Read(fd, make([]byte, 1))
			Close(fd)
			p.check(errno == syscall.EBADF && misuses == 2, "got %v and %d reports", errno, misuses)
		})
	})
}

func TestKillClosesSocketsOfProcess(t *testing.T) {
	withConn(t, func(p *pair, process *Process, c net.Conn) {
		peer, listenAddr := p.accepted, p.client.Addr(7000)
		process.OnConnWrite = func(*Socket, []byte) { process.Kill() }
		p.run(func() {
			Listen(listenAddr)
			c.Write([]byte("before"))
			_, writeErr := c.Write([]byte("after"))
			_, dialErr := process.Dial(context.Background(), "tcp", serverAddr)
			p.check(writeErr != nil && dialErr != nil, "Write: %v, Dial: %v", writeErr, dialErr)
		})
		var refused error
		p.server.Connect(listenAddr, func(_ *Socket, err error) { refused = err })
		p.Sleep(time.Second)
		got, ended := peer.ReadAll(nil)
		p.check(string(got) == "before" && ended, "the peer received %q, closed: %t", got, ended)
		p.check(p.accepted == peer, "the killed process has opened a connection")
		p.check(refused == syscall.ECONNREFUSED, "connecting to its port: %v", refused)
	})
}
