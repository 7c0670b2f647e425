//go:build sim

package sim

import (
	"slices"
	"strings"
	"time"

	"holdfast/internal/sim/simnet"
	"holdfast/internal/testkit/respclient"
)

// The history of a command is taken from the bytes between holdfast and the nodes, so it does not
// depend on what holdfast believes.

// upstream is a connection from one of holdfast's loops to a node.
type upstream struct {
	*simnet.Socket // holdfast's end
	node           *node
	term           int
	openedAt       time.Duration
	user           *client // whose token it has carried last
	refused        bool    // the node has returned an error on it
	control        bool    // it asks for confirmations

	requests, replies frameStream
	unanswered        []*attempt
	partial           *attempt // is being written
}

// attempt is one transmission of a command to a node.
type attempt struct {
	*upstream
	by         *process
	at         time.Duration // of its first byte
	completeAt time.Duration // of its last byte, or never
	repliedAt  time.Duration // when the whole reply had reached holdfast's socket, or never
	refusal    string        // the reply, if it is an error
	own        bool          // holdfast names or checks the connection with it, or aborts a transaction
	owners     int           // how many commands it may belong to; can exceed 1 without a token
}

// commandHistory is what has happened to a command inside holdfast.
type commandHistory struct {
	attempts []*attempt
	previous *command // of its client, if that was unanswered when this one was issued
	failure  string   // its reply, if that is an error and not the command's own result
	waits    waitTimes

	failingSince       time.Duration // its client's last result before it was first sent
	behindRefusedBytes bool          // holdfast may still have been discarding a refused command when it arrived
}

// clientHistory is what has happened to a client inside holdfast.
type clientHistory struct {
	process         *process
	formerProcesses []*process
	expiredAt       time.Duration // when it last got -MASTERDOWN
	largeRefusedAt  time.Duration // the same for a large command
	movedAt         time.Duration
}

// holdfastHistory has the connections of all processes of a holdfast.
type holdfastHistory struct {
	upstreams   []*upstream
	subscribing map[*simnet.Socket]*frameStream // the replies on connections that no loop has yet
	bySocket    map[*simnet.Socket]*upstream
	clients     []*client // that are checked and may still be connected
}

type frameStream struct {
	rest   []byte
	framer respclient.Framer
}

// write calls found for each frame that b completes. Scenarios may send invalid frames, which end it.
func (s *frameStream) write(b []byte, found func(frame string)) {
	s.rest = append(s.rest, b...)
	for {
		frame, ok, _ := s.framer.Cut(&s.rest)
		if !ok {
			return
		}
		found(frame)
	}
}

// recordSocket records that a loop of p has taken over a socket.
func (w *world) recordSocket(p *process, s *simnet.Socket) {
	h, addr := p.owner, s.RemoteAddr().String()
	if c := w.clients[addr]; c != nil && c.process != nil && c.process != p {
		c.formerProcesses, c.process, c.movedAt = append(c.formerProcesses, c.process), p, w.net.Now()
	}
	if n := w.nodeAt(addr); n != nil && h.bySocket[s] == nil {
		if h.bySocket == nil {
			h.bySocket = map[*simnet.Socket]*upstream{}
		}
		u := &upstream{Socket: s, node: n, term: n.term, openedAt: w.net.Now()}
		if replies := h.subscribing[s]; replies != nil {
			u.replies = *replies
		}
		h.bySocket[s], h.upstreams = u, append(h.upstreams, u)
		s.OnReceive = func(b []byte) { w.recordReplies(u, b) }
	}
}

// watchSubscribing follows the replies to a handshake that subscribes, because a loop may take over
// its socket in the middle of a message.
func (h *holdfast) watchSubscribing(s *simnet.Socket) {
	if h.subscribing == nil {
		h.subscribing = map[*simnet.Socket]*frameStream{}
	}
	if h.subscribing[s] == nil {
		replies := &frameStream{}
		h.subscribing[s], s.OnReceive = replies, func(b []byte) { replies.write(b, func(string) {}) }
	}
}

// tokenRange is how far from the start of a command its token may be.
const tokenRange = 400

// recordRequests records what a loop of p has written to a socket.
func (w *world) recordRequests(p *process, s *simnet.Socket, b []byte) {
	u := p.owner.bySocket[s]
	if u == nil {
		return
	}
	record := func(start string) *attempt {
		if u.partial == nil {
			u.partial = &attempt{upstream: u, by: p, at: w.net.Now(), completeAt: never, repliedAt: never}
			u.unanswered = append(u.unanswered, u.partial)
		}
		if i := strings.IndexByte(start, '#'); i >= 0 && u.partial.owners == 0 {
			if cmd := w.commandOf(start[i:]); cmd != nil {
				w.recordAttempt(p, cmd, u.partial)
			}
		}
		return u.partial
	}
	u.requests.write(b, func(frame string) {
		a := record(frame)
		if a.completeAt, u.partial = w.net.Now(), nil; a.owners == 0 && len(p.owner.clients) > 0 {
			a.matchByText(frame)
		}
	})
	if rest := u.requests.rest; len(rest) > 0 {
		record(string(rest[:min(len(rest), tokenRange)]))
	}
}

// recordAttempt records and checks an attempt when p writes its token. In a reload, another process
// may have begun it.
func (w *world) recordAttempt(p *process, cmd *command, a *attempt) {
	n := a.node
	cmd.addAttempt(a)
	a.owners, a.user = 1, cmd.client
	if w.net.Tracing() {
		w.net.Logf(p.name, "sends %s to %s from port %d", cmd.token(), n.Host.Name, a.LocalAddr().Port())
	}
	w.checkSend(p, cmd, n)
}

func (cmd *command) addAttempt(a *attempt) {
	if cmd.attempts = append(cmd.attempts, a); len(cmd.attempts) == 1 {
		cmd.failingSince = max(cmd.client.lastResultAt, cmd.client.connectedAt)
	}
}

// matchByText adds an attempt without a token to each unanswered command that it may belong to.
func (a *attempt) matchByText(frame string) {
	words := respclient.Decode(frame).Elems
	if len(words) == 0 {
		return
	}
	name := words[0].Text
	a.own = name == "HELLO" && (len(words) == 1 || len(words) == 4 && words[2].Text == "SETNAME") || strings.HasPrefix(name, "HOLDFAST.") || name == "CLIENT" && len(words) > 1 && (words[1].Text == "SETNAME" || words[1].Text == "SETINFO")
	if a.control = a.control || name == "ROLE"; a.control {
		return
	}
	rewritten := name == "SCAN" || name == "HELLO" || name == "AUTH" || name == "WAIT"
	for _, c := range a.by.owner.clients {
		found := false
		for _, cmd := range c.pending {
			matches := cmd.args[0] == name && (rewritten || slices.EqualFunc(cmd.args, words, func(arg string, word respclient.Reply) bool { return arg == word.Text }))
			if (matches || name == "DISCARD" && cmd.kind == kindExec) && c.closeReason == "" && !cmd.isAtNode() {
				cmd.addAttempt(a)
				found = true
			}
			if cmd.kind == kindPop && !c.tunnel() && slices.ContainsFunc(cmd.attempts, (*attempt).open) {
				break // holdfast sends nothing behind it
			}
		}
		if found {
			a.owners++
		}
	}
}

// isAtNode reports whether cmd is a WAIT that is known to be in progress.
func (cmd *command) isAtNode() bool {
	return cmd.kind == kindWait && cmd == cmd.client.pending[0] && slices.ContainsFunc(cmd.attempts, func(a *attempt) bool { return a.owners == 1 && a.open() })
}

func (w *world) recordReplies(u *upstream, b []byte) {
	u.replies.write(b, func(frame string) {
		if len(u.unanswered) == 0 || strings.HasPrefix(frame[1:], "3\r\n$7\r\nmessage\r\n") {
			return
		}
		a := u.unanswered[0]
		if a.repliedAt, u.unanswered = w.net.Now(), u.unanswered[1:]; frame[0] == '-' {
			a.refusal, u.refused = frame, true
		}
	})
}

// recordIssued is called before cmd is added to the pending commands of its client.
func (cmd *command) recordIssued() {
	c := cmd.client
	cmd.behindRefusedBytes = c.largeRefusedAt > 0 && c.w.net.Now()-c.largeRefusedAt < sampleInterval
	if n := len(c.pending); n > 0 {
		cmd.previous = c.pending[n-1]
	} else if !slices.Contains(c.holdfast.clients, c) {
		c.holdfast.clients = append(slices.DeleteFunc(c.holdfast.clients, func(c *client) bool { return c.closed && c.closeReason != "" }), c)
	}
}

// lastAttempts returns the newest attempt of cmd, or if it has no token, all that may be it.
func (cmd *command) lastAttempts() []*attempt {
	if n := len(cmd.attempts); n > 0 && cmd.hasToken() {
		return cmd.attempts[n-1:]
	}
	return cmd.attempts
}

// open reports whether holdfast can still expect the reply.
func (a *attempt) open() bool { return a.repliedAt == never && !a.Closed() && !a.Ended() }

// awaitsLaterReplies reports whether a was refused, and the node has yet to answer what follows it.
func (a *attempt) awaitsLaterReplies() bool {
	return a.refusal != "" && len(a.unanswered) > 0 && a.unanswered[0].open()
}
