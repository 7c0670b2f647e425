//go:build linux

package main

import (
	"bytes"
	"context"
	"fmt"
	"time"

	"golang.org/x/sys/unix"
)

// relay forwards connections to Redis and delays its replies. Unlike a network it competes for the
// CPU, and it costs most for endpoints with many connections. Hence it is one epoll loop:
// redistest.Relay, with its goroutines and Go's timers, is too costly and too late for a comparison.
type relay struct {
	epoll, listener int
	targetPort      int
	delay           time.Duration
	ends            map[int]*relayEnd // by descriptor
	delayed         []delayedBytes    // oldest first, which is also the order in which they are due
	buf             []byte
}

// relayEnd is one of the two sockets of a relayed connection.
type relayEnd struct {
	fd            int // -1 once closed
	peer          *relayEnd
	isClient      bool
	unsent        bytes.Buffer // received from peer
	due           int          // bytes of unsent that may be written
	watchingWrite bool
}

type delayedBytes struct {
	to    *relayEnd
	n     int
	dueAt time.Time
}

// serveRelay relays from one loopback port to another until ctx is done.
func serveRelay(ctx context.Context, port, targetPort int, delay time.Duration) (err error) {
	r := &relay{targetPort: targetPort, delay: delay, ends: map[int]*relayEnd{}, buf: make([]byte, readBufferSize)}
	if r.epoll, err = unix.EpollCreate1(unix.EPOLL_CLOEXEC); err != nil {
		return fmt.Errorf("epoll_create1: %w", err)
	}
	if r.listener, err = listen(port); err != nil {
		return err
	}
	if err := r.register(unix.EPOLL_CTL_ADD, r.listener, unix.EPOLLIN); err != nil {
		return err
	}
	events := make([]unix.EpollEvent, 512)
	for ctx.Err() == nil {
		n, errno := epollWait(r.epoll, events, r.sendDue())
		if errno == unix.EINTR {
			continue
		}
		if errno != 0 {
			return fmt.Errorf("epoll_pwait2: %w", errno)
		}
		for _, e := range events[:n] {
			r.serve(e)
		}
	}
	return nil
}

func (r *relay) register(op, fd int, events uint32) error {
	return unix.EpollCtl(r.epoll, op, fd, &unix.EpollEvent{Events: events, Fd: int32(fd)})
}

// sendDue sends the replies whose delay is over, and returns how long the loop may sleep.
func (r *relay) sendDue() time.Duration {
	for ; len(r.delayed) > 0; r.delayed = r.delayed[1:] {
		next := r.delayed[0]
		if wait := time.Until(next.dueAt); wait > 0 {
			return wait
		}
		next.to.due += next.n
		r.flush(next.to)
	}
	return 100 * time.Millisecond
}

func (r *relay) serve(e unix.EpollEvent) {
	if int(e.Fd) == r.listener {
		r.accept()
		return
	}
	end := r.ends[int(e.Fd)]
	if end != nil && e.Events&unix.EPOLLOUT != 0 {
		r.flush(end)
	}
	if end != nil && end.fd >= 0 && e.Events&^unix.EPOLLOUT != 0 {
		r.receive(end)
	}
}

// accept closes a client that cannot be relayed, which the generator then reports.
func (r *relay) accept() {
	clientFD, _, err := unix.Accept4(r.listener, unix.SOCK_CLOEXEC)
	if err != nil {
		return
	}
	serverFD, err := dial(r.targetPort, connTimeout)
	if err != nil {
		unix.Close(clientFD)
		return
	}
	client := &relayEnd{fd: clientFD, isClient: true}
	client.peer = &relayEnd{fd: serverFD, peer: client}
	for _, end := range []*relayEnd{client, client.peer} {
		r.ends[end.fd] = end
		if unix.SetNonblock(end.fd, true) != nil || unix.SetsockoptInt(end.fd, unix.IPPROTO_TCP, unix.TCP_NODELAY, 1) != nil ||
			r.register(unix.EPOLL_CTL_ADD, end.fd, unix.EPOLLIN) != nil {
			r.disconnect(end)
			return
		}
	}
}

// receive buffers without a limit, so that the relay never restricts the depth of a pipeline.
func (r *relay) receive(from *relayEnd) {
	n, errno := rawRead(from.fd, r.buf)
	if errno == unix.EAGAIN || errno == unix.EINTR {
		return
	}
	if errno != 0 || n == 0 {
		r.disconnect(from)
		return
	}
	to := from.peer
	to.unsent.Write(r.buf[:n])
	if to.isClient {
		r.delayed = append(r.delayed, delayedBytes{to, n, time.Now().Add(r.delay)})
		return
	}
	to.due += n
	r.flush(to)
}

func (r *relay) flush(to *relayEnd) {
	if to.fd < 0 {
		return
	}
	switch n, errno := rawWrite(to.fd, to.unsent.Bytes()[:to.due]); errno {
	case 0:
		to.unsent.Next(n)
		to.due -= n
	case unix.EAGAIN, unix.EINTR:
	default:
		r.disconnect(to)
		return
	}
	if to.watchingWrite == (to.due > 0) {
		return
	}
	events := uint32(unix.EPOLLIN)
	if to.watchingWrite = to.due > 0; to.watchingWrite {
		events |= unix.EPOLLOUT
	}
	if r.register(unix.EPOLL_CTL_MOD, to.fd, events) != nil {
		r.disconnect(to)
	}
}

// disconnect closes both ends and drops what is unsent: no workload closes before it has its replies.
func (r *relay) disconnect(end *relayEnd) {
	for _, e := range []*relayEnd{end, end.peer} {
		delete(r.ends, e.fd)
		unix.Close(e.fd)
		e.fd = -1
	}
}
