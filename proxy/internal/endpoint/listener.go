package endpoint

import (
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"holdfast/proxy/internal/proxyheader"
	"holdfast/resp"
)

const (
	maxArgs    = 32
	maxArgSize = 4 << 10 // bytes; also the limit for a whole inline request

	// A client may use freeBytes for its largest request and its subscriptions. Beyond that, all
	// clients share maxLargeBytes. Real clients never need it, so they are unaffected when it is
	// used up.
	freeBytes     = 8 << 10
	maxLargeBytes = 8 << 20

	readBufferSize = 1 << 10
	writeTimeout   = 10 * time.Second
	lingerTimeout  = time.Second // see checkedConn.linger
)

const (
	textInlineTooLarge = "-ERR Protocol error: too big inline request\r\n"
	textOutOfMemory    = "-ERR the Sentinel endpoint has no memory left for large requests\r\n"
)

// checkedListener is the net.Listener that redcon serves.
type checkedListener struct {
	conns     chan *checkedConn
	closed    chan struct{}
	closeOnce sync.Once
}

func newCheckedListener() *checkedListener {
	return &checkedListener{conns: make(chan *checkedConn), closed: make(chan struct{})}
}

func (l *checkedListener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *checkedListener) Close() error {
	l.closeOnce.Do(func() { close(l.closed) })
	return nil
}

func (l *checkedListener) Addr() net.Addr { return &net.TCPAddr{} }

// checkedConn is a connection whose Read returns one valid request of limited size at a time,
// encoded anew. It replies to any other input with an error, and then fails. Read and Write are
// called only by redcon's goroutine for the connection.
type checkedConn struct {
	net.Conn
	shared  *sharedState
	client  *client
	release func()

	scanner resp.Request
	readBuf [readBufferSize]byte
	unread  []byte // the part of readBuf that is not scanned yet
	request []byte // the part of the current request that redcon has not read yet

	quit bool // the client has sent QUIT

	largestRequest int
	largeBytes     int64 // this connection's part of sharedState.largeBytes

	bytesIn, bytesOut atomic.Uint64
	midRequest        atomic.Bool // part of a request has been read
	deadlineMu        sync.Mutex  // keeps an outdated deadline from replacing a shorter one
}

func newCheckedConn(nc net.Conn, shared *sharedState) *checkedConn {
	return &checkedConn{Conn: nc, shared: shared, scanner: resp.Request{MaxArgs: maxArgs, MaxBulk: maxArgSize}}
}

func (c *checkedConn) Read(p []byte) (int, error) {
	if c.quit {
		return 0, c.linger()
	}
	for len(c.request) == 0 {
		frame, err := c.readFrame()
		if err != nil {
			return 0, err
		}
		args := resp.Args(nil, frame)
		switch {
		case len(args) > maxArgs:
			return 0, c.fail(textInlineTooLarge)
		case len(args) > 0: // Redis ignores empty requests
			words := make([]string, len(args))
			for i, arg := range args {
				words[i] = string(arg)
			}
			c.request = resp.AppendRequest(nil, words...)
		}
	}
	n := copy(p, c.request)
	if c.request = c.request[n:]; len(c.request) == 0 {
		c.request = nil
	}
	return n, nil
}

// readFrame returns the next request as the client sent it.
func (c *checkedConn) readFrame() (frame []byte, err error) {
	for {
		if len(c.unread) == 0 {
			if err := c.fill(len(frame) > 0); err != nil {
				return nil, err
			}
		}
		n, done, err := c.scanner.Scan(c.unread)
		frame, c.unread = append(frame, c.unread[:n]...), c.unread[n:]
		switch protocolErr, malformed := errors.AsType[*resp.ProtocolError](err); {
		case len(frame) > maxArgSize && frame[0] != '*':
			return nil, c.fail(textInlineTooLarge)
		case malformed:
			return nil, c.fail(protocolErr.Text())
		case !c.reserve(len(frame), c.client.subscriptionBytes):
			return nil, c.fail(textOutOfMemory)
		case done:
			return frame, nil
		}
	}
}

// fill reads more input into c.unread.
func (c *checkedConn) fill(midRequest bool) error {
	c.midRequest.Store(midRequest)
	c.applyDrainDeadlines()
	n, err := c.Conn.Read(c.readBuf[:])
	if n == 0 {
		return err
	}
	c.unread = c.readBuf[:n]
	c.shared.bytesIn.Add(uint64(n))
	if isFirst := c.bytesIn.Add(uint64(n)) == uint64(n); isFirst && proxyheader.Begins(c.unread) {
		c.shared.onProxyHeader(c.client.peer)
		return c.fail(proxyheader.TextUnexpected)
	}
	return nil
}

// reserve reports whether there is memory for a request and subscriptions of the given sizes. A
// reservation lasts until the connection is closed, because redcon never shrinks its buffers.
func (c *checkedConn) reserve(requestBytes, subscriptionBytes int) bool {
	c.largestRequest = max(c.largestRequest, requestBytes)
	more := int64(c.largestRequest+subscriptionBytes-freeBytes) - c.largeBytes
	if more <= 0 {
		return true
	}
	if c.shared.largeBytes.Add(more) > maxLargeBytes {
		c.shared.largeBytes.Add(-more)
		return false
	}
	c.largeBytes += more
	return true
}

func (c *checkedConn) Write(p []byte) (int, error) {
	_ = c.SetWriteDeadline(time.Now().Add(writeTimeout))
	c.applyDrainDeadlines()
	n, err := c.Conn.Write(p)
	c.bytesOut.Add(uint64(n))
	c.shared.bytesOut.Add(uint64(n))
	if err != nil {
		c.abort()
	}
	return n, err
}

// applyDrainDeadlines limits the next read and write if the server is draining. It is safe for
// concurrent use.
func (c *checkedConn) applyDrainDeadlines() {
	start := c.shared.drainStart.Load()
	if start == nil {
		return
	}
	c.deadlineMu.Lock()
	defer c.deadlineMu.Unlock()
	now, wait := time.Now(), time.Duration(0)
	if !c.shared.stopping.Load() {
		if wait = drainTimeout - now.Sub(*start); !c.midRequest.Load() {
			wait = min(wait, quietPeriod)
		}
		wait = max(0, wait, setupTime-now.Sub(c.client.since))
	}
	_ = c.SetReadDeadline(now.Add(wait))
	_ = c.SetWriteDeadline(now.Add(wait + quietPeriod))
}

// fail sends an error reply, and returns an error that makes redcon close the connection.
func (c *checkedConn) fail(reply string) error {
	if _, err := c.Write([]byte(reply)); err != nil {
		return err
	}
	return c.linger()
}

// linger ends the output, discards input for a moment, and returns io.EOF. Closing a socket with
// unread data would reset the connection, and the client might lose the last reply.
func (c *checkedConn) linger() error {
	if half, ok := c.Conn.(interface{ CloseWrite() error }); ok && half.CloseWrite() == nil {
		_ = c.SetReadDeadline(time.Now().Add(lingerTimeout))
		_, _ = io.Copy(io.Discard, c.Conn)
	}
	return io.EOF
}

// abort closes the socket without a TLS alert, for which Close may block. It is safe for concurrent
// use.
func (c *checkedConn) abort() {
	socket := c.Conn
	if t, ok := socket.(*tls.Conn); ok {
		socket = t.NetConn()
	}
	socket.Close()
}

// RemoteAddr is never nil, as that of a socket is after a reset. redcon would panic on nil.
func (c *checkedConn) RemoteAddr() net.Addr { return net.TCPAddrFromAddrPort(c.client.peer) }

// localIP returns the address that the client is connected to.
func (c *checkedConn) localIP() netip.Addr {
	addr, _ := c.LocalAddr().(*net.TCPAddr)
	return addr.AddrPort().Addr().Unmap().WithZone("")
}
