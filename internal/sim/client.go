//go:build sim

package sim

import (
	"time"

	"holdfast/config"
	"holdfast/internal/sim/simnet"
	"holdfast/internal/testkit/respclient"
)

// client is one connection of an application. It checks every reply.
type client struct {
	w        *world
	name     string
	holdfast *holdfast
	clientHistory
	listener config.Listener
	socket   *simnet.Socket
	onIdle   func() // called when all issued commands are answered
	onClosed func()

	out      []byte // not written yet
	withheld int    // how many bytes at the end of out must wait
	written  int
	in       []byte
	framer   respclient.Framer
	pending  []*command // issued and unanswered
	complete int        // how many of those are written completely

	paused     bool          // it does not read
	resumedAt  time.Duration // when it last began to read again
	left       bool          // it has closed its connection, or the sending half
	halfClosed bool
	closed     bool
	closedAt   time.Duration

	clientRecord

	failedFastAt time.Duration // when its listener may last have been failing fast
}

// clientRecord is what the checks remember about a client.
type clientRecord struct {
	connectedAt     time.Duration
	busySince       time.Duration // since when it has had unanswered commands
	lastReplyAt     time.Duration
	lastResultAt    time.Duration // when a node ran the last command whose result it has got
	closeReason     string        // "" until holdfast closes it
	ackedAtClose    int           // how many of its bytes TCP had acknowledged by then
	confused        bool          // Redis has refused a change of state, so later commands have no defined result
	stateRefused    bool          // holdfast has refused one, and must close the client
	unauthenticated bool          // it deliberately has no valid login
	keepsWatch      bool          // of an earlier transaction
	usedLarge       bool
	stuck           bool
	writtenWhenIdle int               // bytes that it had sent at busySince
	passwords       map[string]string // with which it has logged in

	writeSequence int // of the execution of its newest successful write
	readSequence  int
	seen          map[string]*command      // by key: the newest write that it has made or read
	lastDataReply *execution               // its last command whose reply had data of the master
	channels      map[string]bool          // true while the subscription is confirmed
	lastMessage   map[string]string        // by channel
	subscribedAt  map[string]time.Duration // by channel: the last confirmation
	received      map[string]bool          // the texts of all messages
	scan          scanRecord
}

// connect opens a client connection to a listener, and calls opened with it.
func (w *world) connect(name string, h *holdfast, listener int, opened func(*client)) {
	cfg := h.current.cfg.Listeners[listener]
	w.apps.Connect(cfg.Address, func(s *simnet.Socket, err error) {
		if err != nil {
			if h.down {
				w.net.After(100*ms, func() { w.connect(name, h, listener, opened) })
			} else if !w.shuttingDown {
				w.violate("progress", "%s cannot connect: %v", name, err)
			}
			return
		}
		c := &client{w: w, name: name, holdfast: h, clientHistory: clientHistory{process: h.current}, listener: cfg, socket: s, onIdle: func() {}, onClosed: func() {}}
		c.clientRecord = clientRecord{connectedAt: w.net.Now(), passwords: map[string]string{}, seen: map[string]*command{}, channels: map[string]bool{}, lastMessage: map[string]string{},
			subscribedAt: map[string]time.Duration{}, received: map[string]bool{}}
		w.clients[s.LocalAddr().String()] = c
		w.net.Logf(name, "connects to %s", cfg.Address)
		s.OnReady = c.onReady
		opened(c)
	})
}

func (c *client) replicaOnly() bool { return c.listener.Role == config.RoleReplica }
func (c *client) tunnel() bool      { return c.listener.Mode == config.Tunnel }
func (c *client) strong() bool      { return c.listener.Consistency == config.Strong }
func (c *client) acknowledges() bool {
	return c.listener.Acknowledge != config.AckMaster
}

// maxWait returns how long holdfast may hold the client's commands.
func (c *client) maxWait() time.Duration {
	return c.holdfast.current.cfg.HoldFor(c.listener).Wait(c.w.sentinel.DownAfter)
}

// issue adds a command to the client's output. flush sends it.
func (c *client) issue(cmd *command) {
	now := c.w.net.Now()
	if len(c.pending) == 0 {
		c.busySince, c.writtenWhenIdle = now, c.written
	}
	cmd.recordIssued()
	c.out = append(c.out, respclient.Request(cmd.args...)...)
	cmd.end, cmd.issuedAt, cmd.writtenAt = c.written+len(c.out), now, never
	cmd.beyondReplayBytes = cmd.end-c.writtenWhenIdle > int(c.holdfast.current.cfg.Limits.ReplayBytes)
	cmd.recordMustSee()
	c.pending, c.usedLarge = append(c.pending, cmd), c.usedLarge || cmd.large
	if c.w.net.Tracing() {
		c.w.net.Logf(c.name, "> %s", cmd.String()[len(c.name)+3:])
	}
}

func (c *client) flush() {
	if size := len(c.out) - c.withheld; size > 0 && !c.left {
		n, _ := c.socket.Write(c.out[:size]) // an error also ends the input
		c.out, c.written = c.out[n:], c.written+n
	}
	for ; c.complete < len(c.pending) && c.pending[c.complete].end <= c.written; c.complete++ {
		c.pending[c.complete].writtenAt = c.w.net.Now()
	}
}

// flushInTwoParts sends the last bytes of the output only after a delay.
func (c *client) flushInTwoParts(last int, delay time.Duration) {
	c.withheld = last
	c.w.net.Logf(c.name, "delays its last %d bytes for %v", last, delay)
	c.w.net.After(delay, func() {
		c.withheld = 0
		c.flush()
	})
	c.flush()
}

func (c *client) onReady() {
	if c.flush(); c.paused || c.closed {
		return
	}
	var ended bool
	c.in, ended = c.socket.ReadAll(c.in)
	hadPending := len(c.pending) > 0
	for !c.closed {
		frame, ok, err := c.framer.Cut(&c.in)
		if err != nil {
			c.w.violate("reply", "%s: %v", c.name, err)
			c.close()
		}
		if !ok {
			break
		}
		c.onFrame(frame)
	}
	switch {
	case c.closed:
	case ended:
		c.w.checkEOF(c)
		c.close()
	case hadPending && len(c.pending) == 0:
		c.onIdle()
	}
}

func (c *client) onFrame(frame string) {
	if c.w.net.Tracing() {
		c.w.net.Logf(c.name, "< %s", shorten(frame, 150))
	}
	if c.w.checkMessage(c, frame) {
		return
	}
	if len(c.pending) == 0 {
		c.w.checkUnrequested(c, frame)
		return
	}
	cmd := c.pending[0]
	c.w.count("replies")
	c.w.checkWait(cmd)
	c.w.checkReply(cmd, frame)
	c.pending, c.complete, c.lastReplyAt = c.pending[1:], max(c.complete-1, 0), c.w.net.Now()
	if c.confused {
		c.close()
	}
}

// pause makes the client stop reading for d.
func (c *client) pause(d time.Duration) {
	if c.paused {
		return
	}
	c.paused = true
	c.w.net.Logf(c.name, "stops reading for %v", d)
	c.w.net.After(d, func() {
		c.paused, c.resumedAt = false, c.w.net.Now()
		c.onReady()
	})
}

// closeWrite sends a FIN and keeps reading.
func (c *client) closeWrite() {
	c.w.net.Logf(c.name, "closes its sending half")
	c.socket.CloseWrite()
	c.halfClosed = true
	c.leave()
}

func (c *client) reset() {
	c.socket.Reset()
	c.close()
}

func (c *client) close() {
	if c.closed {
		return
	}
	c.w.net.Logf(c.name, "closes with %d commands unanswered", len(c.pending))
	c.socket.Close()
	c.closed, c.closedAt = true, c.w.net.Now()
	c.leave()
	c.onClosed()
}

func (c *client) leave() {
	if !c.left {
		c.left = true
		c.w.watchAbandoned(c)
	}
}
