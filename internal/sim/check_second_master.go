//go:build sim

package sim

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"holdfast/internal/sim/redismodel"
	"holdfast/internal/sim/simnet"
	"holdfast/internal/testkit/respclient"
)

// secondLatency is how long a healthy second master may take to answer through holdfast.
const secondLatency = 100 * ms

// secondClient writes and reads its own key on the second master, one command at a time. Between the
// faults of that master, it must get the right replies at once, whatever happens to the first.
type secondClient struct {
	*secondMaster
	name     string
	holdfast *holdfast
	rand     *simnet.Rand

	conn   *client // only for its socket, input and process
	args   []string
	sentAt time.Duration
	writes int

	value     string // of its last write, or "" if the outcome is unknown
	writtenAt time.Duration
	servedAt  time.Duration // when it sent the last command that succeeded
}

func (m *secondMaster) startClients() {
	for _, h := range m.w.holdfasts {
		name := fmt.Sprint("other", len(m.clients)+1)
		c := &secondClient{secondMaster: m, name: name, holdfast: h, rand: m.w.net.Rand(name)}
		m.clients = append(m.clients, c)
		c.connect()
	}
}

func (m *secondMaster) onExecute(e *redismodel.Execution) {
	if e.Entry == nil {
		return
	}
	value := e.Args[len(e.Args)-1]
	if m.runs[value]++; m.runs[value] > 1 || !strings.HasPrefix(value, "other") {
		m.w.violate("second-master", "the second master runs %q, which is repeated or not for it", e.Args)
	}
}

func (c *secondClient) connect() {
	w := c.w
	retry := func() { w.net.After(100*ms, c.connect) }
	if w.shuttingDown {
		return
	}
	if !c.servedBy(c.holdfast.current) { // a new process may not reach a Sentinel yet
		retry()
		return
	}
	w.apps.Connect(c.holdfast.host.Addr(secondPort), func(s *simnet.Socket, err error) {
		if err != nil {
			retry()
			return
		}
		c.conn = &client{w: w, name: c.name, socket: s, clientHistory: clientHistory{process: c.holdfast.current}, closed: true} // not for the other checks
		w.clients[s.LocalAddr().String()], s.OnReady = c.conn, c.onReady
		c.send()
	})
}

func (c *secondClient) send() {
	if c.args, c.sentAt = []string{"GET", c.name}, c.w.net.Now(); c.value == "" || c.rand.OneIn(2) {
		c.writes++
		c.args, c.value = []string{"SET", c.name, fmt.Sprint(c.name, "-", c.writes)}, ""
	}
	c.w.net.Logf(c.name, "> %v", c.args)
	c.conn.socket.Write([]byte(respclient.Request(c.args...))) // an error also ends the input
}

func (c *secondClient) onReady() {
	w, conn, ended := c.w, c.conn, false
	if conn.in, ended = conn.socket.ReadAll(conn.in); w.shuttingDown {
		conn.socket.Close()
		return
	}
	if frame, complete, _ := conn.framer.Cut(&conn.in); complete {
		c.checkReply(frame)
		c.args = nil
		w.net.After(c.rand.Between(0, simnet.Pick(c.rand, ms, 300*ms)), func() {
			if !conn.socket.Closed() && !c.finished {
				c.send()
			}
		})
	}
	if ended {
		if !conn.process.killed && c.faultEnd < c.sentAt {
			w.violate("second-master", "%s is closed (%s), although its master is healthy", c.name, conn.closeReason)
		}
		conn.socket.Close()
		c.value = ""
		c.connect()
	}
}

func (c *secondClient) checkReply(frame string) {
	w, healthy := c.w, c.faultEnd < c.sentAt
	w.net.Logf(c.name, "< %s", shorten(frame, 150))
	var right bool
	switch {
	case c.args == nil:
	case frame[0] == '-':
		right = !healthy && (strings.HasPrefix(frame, "-MASTERDOWN") || strings.HasPrefix(frame, "-UNCERTAIN"))
	case c.args[0] == "SET":
		c.value, c.writtenAt, c.servedAt = c.args[2], c.sentAt, c.sentAt
		right = frame == ok && c.runs[c.value] == 1
	default:
		got := respclient.Decode(frame).Text
		right = got == c.value || c.faultEnd > c.writtenAt && (got == "" || strings.HasPrefix(got, c.name))
		c.servedAt = c.sentAt
	}
	if !right {
		w.violate("second-master", "%s's %v gets %s", c.name, c.args, shorten(frame, 150))
	}
	if !healthy {
		return
	}
	if !c.holdfast.current.serving {
		w.count("replies of the second master without the first")
	}
	start := max(c.sentAt, c.conn.process.sim.StalledUntil())
	if c.conn.process != c.holdfast.current || c.conn.movedAt >= c.sentAt {
		start += handoverPause
	}
	if waited := w.net.Now() - start; waited > secondLatency {
		w.violate("second-master", "%s's %v takes %v, although its master is healthy", c.name, c.args, waited)
	}
}

// checkProgress checks that all clients are served after the last fault.
func (m *secondMaster) checkProgress() {
	start := m.w.net.Now()
	if !m.w.net.Await(3*time.Minute, func() bool {
		return !slices.ContainsFunc(m.clients, func(c *secondClient) bool { return c.servedAt < max(start, m.faultEnd) })
	}) {
		m.w.violate("second-master", "its clients are not served three minutes after the last fault")
	}
	m.finished = true
}
