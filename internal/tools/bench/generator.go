//go:build linux

package main

import (
	"context"
	"fmt"
	"io"
	"math/bits"
	"math/rand/v2"
	"slices"
	"time"

	"golang.org/x/sys/unix"
)

// Timeouts and limits of a run.
const (
	connTimeout         = 5 * time.Second // for connecting and for blocking I/O
	drainTimeout        = 5 * time.Second // for replies outstanding at the end of the window
	maxOpenLoopInFlight = 1024            // unanswered commands per connection
	readBufferSize      = 256 << 10       // bytes per read
)

// conn is a connection of the generator. fd is -1 once it has failed.
type conn struct {
	fd         int
	tls        *tlsConn    // nil for plaintext
	pipeline   int         // requests per batch in a closed loop; 0 in an open loop
	untimed    bool        // its latency is not recorded
	nextStep   int         // script step of the next request
	replyPos   replyCursor // position in the reply stream
	startTimes []int64     // ring buffer with the start time of each unanswered command
	head       uint32      // index of the oldest entry in startTimes
	tail       uint32      // index after the newest entry
	unsent     []byte      // request bytes not yet written
}

func (c *conn) inFlight() int { return int(c.tail - c.head) }

// generator is a single-threaded load generator with one epoll instance and one read buffer. Apart
// from crypto/tls, it does not allocate while measuring. It is not safe for concurrent use.
type generator struct {
	script       *script
	openConns    int     // the first this many connections are in the open loop
	meanInterval float64 // nanoseconds between commands in an open loop; 0 means closed loop
	stepsPerConn int     // a connection is replaced after this many steps; 0 means never
	target       dialTarget

	epoll      int
	events     []unix.EpollEvent
	buf        []byte
	tlsBuf     []byte // read buffer for TLS records
	conns      []conn
	liveConns  int
	startedAt  time.Time
	random     *rand.Rand
	nextSendAt int64 // open loop: when the next command is scheduled
	nextConn   int   // open loop: the connection that sends it
	stopped    bool  // send no more requests

	latency    histogram
	answered   int64
	errors     int64
	firstError string
}

// loadResult is the result of one run.
type loadResult struct {
	commands       int64 // correct replies within the window
	totalCommands  int64 // correct replies during all of measure, including settling and draining
	warmUpCommands int64 // correct replies before measure
	errors         int64 // wrong replies, lost connections and unanswered commands
	firstError     string
	usage          cpuUsage
	mallocs        float64  // holdfast's allocations for totalCommands, minus mallocsTolerance
	replicaReads   *float64 // percentage of GETs that the master did not execute; nil if the class has no replicas or no GETs

	p50, p99, p999, max time.Duration
}

// newGenerator opens all connections of a class. The caller must close the generator.
func newGenerator(target dialTarget, c class) (*generator, error) {
	epoll, err := unix.EpollCreate1(unix.EPOLL_CLOEXEC)
	if err != nil {
		return nil, fmt.Errorf("epoll_create1: %w", err)
	}
	g := &generator{
		script:    c.newScript(),
		target:    target,
		epoll:     epoll,
		events:    make([]unix.EpollEvent, 512),
		buf:       make([]byte, readBufferSize),
		conns:     make([]conn, 0, c.conns),
		startedAt: time.Now(),
		random:    rand.New(rand.NewPCG(1, 2)), // the same arrivals for every endpoint
	}
	if target.tls != nil {
		g.tlsBuf = make([]byte, tlsReadBufferSize)
	}
	if c.shortLived {
		g.stepsPerConn = len(c.turns())
	}
	pipeline := c.pipeline
	if c.rate > 0 {
		g.meanInterval, g.openConns, pipeline = 1e9/c.rate, c.conns, 0
	}
	conns := slices.Repeat([]conn{{pipeline: pipeline}}, c.conns)
	if c.deepPipeline > 0 {
		conns = append(conns, conn{pipeline: c.deepPipeline, untimed: true})
	}
	for i, next := range conns {
		next.nextStep, next.startTimes = c.firstStep(i, g.script.steps), make([]int64, ringSize(next.pipeline))
		g.conns = append(g.conns, next)
		g.liveConns++
		if err := g.connect(i); err != nil {
			g.close()
			return nil, fmt.Errorf("connection %d: %w", i+1, err)
		}
	}
	return g, nil
}

// ringSize returns the length of conn.startTimes, which must be a power of two.
func ringSize(pipeline int) int {
	if pipeline == 0 {
		return maxOpenLoopInFlight
	}
	return 1 << bits.Len(uint(pipeline-1))
}

// connect opens the connection at index and resets its reply cursor.
func (g *generator) connect(index int) (err error) {
	c := &g.conns[index]
	c.replyPos = replyCursor{step: c.nextStep}
	if c.fd, err = dial(g.target.port, connTimeout); err != nil {
		return err
	}
	if g.target.tls != nil {
		t, err := tlsHandshake(blockingSocket(c.fd), g.target.tls)
		if err != nil {
			return err
		}
		t.detach()
		c.tls = t
	}
	if err := unix.SetNonblock(c.fd, true); err != nil {
		return err
	}
	return g.register(unix.EPOLL_CTL_ADD, index, unix.EPOLLIN)
}

func (g *generator) register(op, index int, events uint32) error {
	return unix.EpollCtl(g.epoll, op, g.conns[index].fd, &unix.EpollEvent{Events: events, Fd: int32(index)})
}

func (g *generator) close() {
	for i := range g.conns {
		if g.conns[i].fd >= 0 {
			unix.Close(g.conns[i].fd)
		}
	}
	unix.Close(g.epoll)
}

// now returns the nanoseconds since the generator was created.
func (g *generator) now() int64 { return int64(time.Since(g.startedAt)) }

// warmUp starts the load and runs it for d.
func (g *generator) warmUp(ctx context.Context, d time.Duration) error {
	g.startLoad()
	return g.runFor(ctx, d)
}

// measure keeps the load running for settleTime and then for window, and returns the results for
// the window. Errors are counted over the generator's whole lifetime.
func (g *generator) measure(ctx context.Context, m *cpuMeter, settleTime, window time.Duration) (loadResult, error) {
	var res loadResult
	res.warmUpCommands = g.answered
	if err := g.runFor(ctx, settleTime); err != nil {
		return res, err
	}
	before, err := m.read()
	if err != nil {
		return res, err
	}
	settleReplies := g.answered - res.warmUpCommands
	g.latency, g.answered = histogram{}, 0
	if err := g.runFor(ctx, window); err != nil {
		return res, err
	}
	after, err := m.read()
	if err != nil {
		return res, err
	}
	res.usage, res.commands = after.since(before), g.answered
	res.p50, res.p99 = g.latency.quantile(0.50), g.latency.quantile(0.99)
	res.p999, res.max = g.latency.quantile(0.999), time.Duration(g.latency.max)
	g.drain(ctx)
	res.totalCommands = settleReplies + g.answered
	res.errors, res.firstError = g.errors, g.firstError
	return res, nil
}

// startLoad sends the first batch on every connection in a closed loop, and starts the schedule of
// the open loop.
func (g *generator) startLoad() {
	g.nextSendAt = g.now()
	for i := g.openConns; i < len(g.conns); i++ {
		g.sendBatch(i, g.conns[i].pipeline, g.now())
	}
}

// runFor runs the event loop for d, or until all connections have failed.
func (g *generator) runFor(ctx context.Context, d time.Duration) error {
	deadline := g.now() + int64(d)
	for g.liveConns > 0 {
		now := g.now()
		if now >= deadline {
			break
		}
		wakeAt := deadline
		if g.meanInterval > 0 {
			g.sendScheduled(now)
			wakeAt = min(deadline, g.nextSendAt)
		}
		if err := g.pollOnce(time.Duration(wakeAt - g.now())); err != nil {
			return err
		}
		if err := ctx.Err(); err != nil {
			return err
		}
	}
	return nil
}

// drain waits for outstanding replies so that they do not affect the next run. Replies that never
// arrive count as errors.
func (g *generator) drain(ctx context.Context) {
	g.stopped = true
	for deadline := g.now() + int64(drainTimeout); g.now() < deadline && ctx.Err() == nil; {
		inFlight := 0
		for i := range g.conns {
			inFlight += g.conns[i].inFlight()
		}
		if inFlight == 0 {
			return
		}
		if g.pollOnce(50*time.Millisecond) != nil {
			return
		}
	}
	for i := range g.conns {
		if g.conns[i].inFlight() > 0 {
			g.failConn(i, fmt.Sprintf("no reply within %v", drainTimeout))
		}
	}
}

// pollOnce waits up to timeout, but at most 100 ms, and serves each ready connection once.
func (g *generator) pollOnce(timeout time.Duration) error {
	n, errno := epollWait(g.epoll, g.events, min(timeout, 100*time.Millisecond))
	if errno == unix.EINTR {
		return nil
	}
	if errno != 0 {
		return fmt.Errorf("epoll_pwait2: %w", errno)
	}
	for _, e := range g.events[:n] {
		i := int(e.Fd)
		if e.Events&unix.EPOLLOUT != 0 {
			g.flush(i, true)
		}
		if e.Events&^unix.EPOLLOUT != 0 {
			g.receive(i)
		}
	}
	return nil
}

// sendScheduled sends the open-loop commands that are due. Arrivals are a Poisson process,
// distributed round-robin over the connections. Latency is measured from the scheduled time, so
// neither a slow endpoint nor a late generator can hide a delay.
func (g *generator) sendScheduled(now int64) {
	for g.nextSendAt <= now {
		if c := &g.conns[g.nextConn]; c.fd >= 0 {
			if c.inFlight() == len(c.startTimes) || len(c.unsent) > 0 {
				g.failConn(g.nextConn, fmt.Sprintf("connection is backed up with %d commands unanswered", c.inFlight()))
			} else {
				g.sendBatch(g.nextConn, 1, g.nextSendAt)
			}
		}
		if g.nextConn++; g.nextConn == g.openConns {
			g.nextConn = 0
		}
		g.nextSendAt += int64(g.random.ExpFloat64() * g.meanInterval)
	}
}

// sendBatch sends n requests whose latency is measured from the given time.
func (g *generator) sendBatch(index, n int, from int64) {
	c := &g.conns[index]
	mask := uint32(len(c.startTimes) - 1)
	for range n {
		c.startTimes[c.tail&mask] = from
		c.tail++
	}
	c.unsent = g.script.batch(c.nextStep, n)
	c.nextStep = (c.nextStep + n) % g.script.steps
	if c.tls != nil {
		c.unsent = c.tls.encrypt(c.unsent)
	}
	g.flush(index, false)
}

// flush writes as much as the socket accepts. watchingWrite says whether EPOLLOUT is already
// registered.
func (g *generator) flush(index int, watchingWrite bool) {
	c := &g.conns[index]
	if c.fd < 0 {
		return
	}
	n, errno := rawWrite(c.fd, c.unsent)
	switch errno {
	case 0:
		c.unsent = c.unsent[n:]
	case unix.EAGAIN, unix.EINTR:
	default:
		g.failConn(index, "write: "+errno.Error())
		return
	}
	var err error
	switch more := len(c.unsent) > 0; {
	case more && !watchingWrite:
		err = g.register(unix.EPOLL_CTL_MOD, index, unix.EPOLLIN|unix.EPOLLOUT)
	case !more && watchingWrite:
		err = g.register(unix.EPOLL_CTL_MOD, index, unix.EPOLLIN)
	}
	if err != nil {
		g.failConn(index, "epoll_ctl: "+err.Error())
	}
}

// receive reads once and counts the replies. In a closed loop it sends the next batch when the
// current one is complete.
func (g *generator) receive(index int) {
	c := &g.conns[index]
	if c.fd < 0 {
		return
	}
	n, reason := g.readPlaintext(c)
	if reason != "" {
		g.failConn(index, reason)
	}
	if n == 0 {
		return
	}
	now := g.now()
	done, ok := g.script.match(&c.replyPos, g.buf[:n], c.inFlight())
	mask := uint32(len(c.startTimes) - 1)
	for range done {
		if !c.untimed {
			g.latency.add(now - c.startTimes[c.head&mask])
		}
		c.head++
	}
	g.answered += int64(done)
	if !ok {
		g.failConn(index, "wrong reply: "+excerpt(g.buf[:n]))
		return
	}
	if c.inFlight() > 0 || c.pipeline == 0 || g.stopped {
		return
	}
	if g.stepsPerConn > 0 && c.nextStep%g.stepsPerConn == 0 {
		unix.Close(c.fd)
		if err := g.connect(index); err != nil {
			g.failConn(index, err.Error())
			return
		}
	}
	g.sendBatch(index, c.pipeline, now) // for short-lived connections, the latency includes connecting
}

// readPlaintext reads once into g.buf, decrypting if necessary. A non-empty reason describes a
// failure. n can be 0 without a failure, for example after a partial TLS record.
func (g *generator) readPlaintext(c *conn) (n int, reason string) {
	dst := g.buf
	if c.tls != nil {
		dst = g.tlsBuf
	}
	n, errno := rawRead(c.fd, dst)
	switch {
	case errno == unix.EAGAIN || errno == unix.EINTR:
		return 0, ""
	case errno != 0:
		return 0, "read: " + errno.Error()
	case n == 0:
		return 0, closedByEndpoint
	case c.tls == nil:
		return n, ""
	}
	n, err := c.tls.decrypt(dst[:n], g.buf)
	switch err {
	case nil:
		return n, ""
	case io.EOF:
		return 0, closedByEndpoint
	}
	return 0, "TLS: " + err.Error()
}

const closedByEndpoint = "closed by the endpoint"

// failConn closes a connection, since nothing after a wrong reply can be trusted. Each unanswered
// command counts as an error, with a minimum of one.
func (g *generator) failConn(index int, reason string) {
	c := &g.conns[index]
	g.errors += int64(max(c.inFlight(), 1))
	if g.firstError == "" {
		g.firstError = reason
	}
	unix.Close(c.fd)
	c.fd, c.head, c.unsent = -1, c.tail, nil
	g.liveConns--
}
