package compare

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// serverTimeout bounds the wait for what a real server does.
const serverTimeout = 10 * time.Second

// side is one of the two that are told the same: servers, and the way to them.
type side struct {
	*serverPair
	proxyAddr      string // where clients connect; "": the master itself
	clients        map[string]*conn
	ids            map[string]string // of clients, where a talk names them
	blockedClients string            // who is blocked
	reconfigured   bool              // the servers are not as they were at first
}

// outcome is what came of a turn.
type outcome struct {
	received map[string]*clientOutput // by client
	state    string                   // of the master
}

// clientOutput is what one client has received.
type clientOutput struct {
	frames []string
	closed bool
}

// beginScenario makes the servers as new, and everybody a stranger.
func (s *side) beginScenario(scenario Scenario) error {
	for _, c := range s.clients {
		c.nc.Close()
	}
	s.clients, s.ids, s.blockedClients = map[string]*conn{}, nil, ""
	if usesClientIDs.MatchString(scenario.String()) {
		s.ids = map[string]string{}
	}
	if err := s.reset(s.reconfigured); err != nil {
		return err
	}
	s.reconfigured = false
	if err := s.flushScripts(); err != nil {
		return err
	}
	return s.awaitEmptyState()
}

// flushScripts has holdfast forget them, too: it brings those that clients know to
// the next master.
func (s *side) flushScripts() error {
	c, err := dial(cmp.Or(s.proxyAddr, s.masterAddr()))
	if err != nil {
		return err
	}
	defer c.nc.Close()
	_, err = c.roundTrip(2, Command{"AUTH", "pw"}, Command{"SCRIPT", "FLUSH"}) // whoever wants no password is told one all the same
	return err
}

// usesClientIDs is a talk in which clients' ids matter.
var usesClientIDs = regexp.MustCompile(`(?i) #|client id`)

// awaitEmptyState waits until nobody is left of an earlier talk; whoever does not go by
// himself is made to.
func (s *side) awaitEmptyState() error {
	for start := time.Now(); ; pollConns(nil, 0, time.Millisecond) {
		state, err := s.state()
		if err != nil || state == emptyState {
			return err
		}
		switch waited := time.Since(start); {
		case waited > serverTimeout:
			return fmt.Errorf("%w to see clients of an earlier talk go: %s", errTimeout, state)
		case waited > searchTimeout:
			if err := s.doAll(Command{"CLIENT", "KILL", "TYPE", "normal"}, Command{"CLIENT", "KILL", "TYPE", "pubsub"}); err != nil {
				return err
			}
		}
	}
}

// send has a client say its turn, or go.
func (s *side) send(t Step) error {
	if t.Client == "" || t.Client == admin {
		return nil
	}
	if t.Event == eventLeave {
		if c := s.clients[t.Client]; c != nil {
			c.nc.Close()
			delete(s.clients, t.Client)
		}
		return nil
	}
	c, err := s.client(t.Client)
	if err != nil {
		return err
	}
	for _, piece := range t.withClientIDs(s.ids).writes() {
		if err := c.write(piece, serverTimeout); err != nil {
			return err
		}
	}
	return nil
}

// client is the connection of a client, which is made if there is none.
func (s *side) client(name string) (c *conn, err error) {
	if c = s.clients[name]; name == "" || c != nil && !c.peerClosed {
		return c, nil
	}
	if c, err = dial(cmp.Or(s.proxyAddr, s.masterAddr())); err != nil {
		return nil, err
	}
	s.clients[name] = c
	return c, s.recordClientID(name, c)
}

// recordClientID learns a client's id, if the talk names any.
func (s *side) recordClientID(name string, c *conn) error {
	if s.ids == nil {
		return nil
	}
	id, err := c.roundTrip(1, Command{"CLIENT", "ID"})
	if err == nil && id[0][0] == ':' {
		s.ids[name] = strings.Trim(id[0], ":\r\n")
	}
	return err
}

func (s *side) drain() (progressed bool) {
	for _, c := range s.clients {
		progressed = c.drain() || progressed
	}
	return progressed
}

// awaitProcessed waits until the server has done all that it was told. It reads 16 KB of
// each connection in a round and answers at the end of it, so that nothing new in
// more rounds than the bytes need is the end.
func (s *side) awaitProcessed(sent int) error {
	for quietRounds := -sent / (16 << 10); quietRounds < 2; quietRounds++ {
		if _, err := s.doMaster(Command{"PING"}); err != nil {
			return err
		}
		if s.drain() {
			quietRounds = min(quietRounds, 0)
		}
	}
	return nil
}

// outcome is what the clients have received in this turn.
func (s *side) outcome(state string) *outcome {
	o := &outcome{received: map[string]*clientOutput{}, state: state}
	for name, c := range s.clients {
		o.received[name] = &clientOutput{frames: normalize(c.received(), s.ids), closed: c.peerClosed}
	}
	return o
}

// beginStep begins another turn.
func (s *side) beginStep() {
	for _, c := range s.clients {
		c.clearReceived()
	}
}

// runDirect has the server itself do a turn.
func (s *side) runDirect(t Step) (*outcome, error) {
	if err := s.send(t); err != nil {
		return nil, err
	}
	sent := 0
	for _, c := range t.Commands {
		sent += len(c.encode())
	}
	blockedBefore := s.blockedClients // for good
	for since := time.Now(); ; s.pollClients() {
		waited := time.Since(since)
		if err := s.awaitProcessed(sent); err != nil {
			return nil, err
		}
		state, err := s.state()
		if err != nil {
			return nil, err
		}
		blocked, err := s.listBlockedClients(state)
		if err == nil {
			_, err = s.doMaster(Command{"PING"}) // who has just ceased to wait has been told so when this is answered
		}
		switch sent = 0; {
		case err != nil:
			return nil, err
		case s.drain() || blocked != s.blockedClients || blocked == "" && !strings.Contains(state, "blocked_clients:0"):
			s.blockedClients, since = blocked, time.Now()
		case blocked == "" || blocked == blockedBefore || waited > shortBlockLimit && !strings.Contains(blocked, "wait") || waited > waitBlockLimit:
			return s.outcome(state), nil
		}
	}
}

// shortBlockLimit is longer than a command waits that does not wait for good, and waitBlockLimit longer than
// a WAIT.
const (
	shortBlockLimit = 40 * time.Millisecond
	waitBlockLimit  = time.Second
)

var blockedClientLine = regexp.MustCompile(`(?m)^id=(\d+) .* flags=\w*b\w* .* cmd=(\w+)`)

// listBlockedClients lists those who are blocked, and by what.
func (s *side) listBlockedClients(state string) (string, error) {
	if strings.Contains(state, "blocked_clients:0") {
		return "", nil
	}
	list, err := s.doMaster(Command{"CLIENT", "LIST"})
	if err != nil {
		return "", err
	}
	var clients []string
	for _, m := range blockedClientLine.FindAllStringSubmatch(list[0], -1) {
		clients = append(clients, m[1]+" "+m[2])
	}
	return strings.Join(clients, ", "), nil
}

// awaitOutcome waits until it has come to the outcome that is wanted, or the patience with
// it is over.
func (s *side) awaitOutcome(want *outcome, timeout time.Duration) (*outcome, error) {
	for deadline := time.Now().Add(timeout); ; s.pollClients() {
		s.drain()
		got := s.outcome(want.state)
		late := time.Now().After(deadline)
		if late || diffOutcomes(want, got) == "" {
			var err error
			if got.state, err = s.state(); err != nil || late || got.state == want.state {
				return got, err
			}
		}
	}
}

// pollClients waits until a client hears something, but not for long.
func (s *side) pollClients() {
	pollConns(slices.Collect(maps.Values(s.clients)), unix.POLLIN, time.Millisecond)
}

// halfCloseClients ends all connections from the clients' side.
func (s *side) halfCloseClients() error {
	for _, c := range s.clients {
		if err := unix.Shutdown(c.fd, unix.SHUT_WR); err != nil && !errors.Is(err, unix.ENOTCONN) {
			return err
		}
	}
	return nil
}

// awaitClosed waits until the server has ended all connections, too, and returns what it
// still said, and what is left.
func (s *side) awaitClosed() (*outcome, error) {
	for deadline := time.Now().Add(serverTimeout); time.Now().Before(deadline); s.pollClients() {
		s.drain()
		if !slices.ContainsFunc(slices.Collect(maps.Values(s.clients)), func(c *conn) bool { return !c.peerClosed }) {
			state, err := s.state()
			return s.outcome(state), err
		}
	}
	return nil, fmt.Errorf("%w to end connections whose clients have gone", errTimeout)
}

// diffOutcomes says in what two outcomes differ, "" if in nothing.
func diffOutcomes(direct, proxied *outcome) string {
	for _, name := range slices.Sorted(maps.Keys(direct.received)) {
		d, h := direct.received[name], proxied.received[name]
		if h == nil {
			return fmt.Sprintf("%s is not connected", name)
		}
		for i := range max(len(d.frames), len(h.frames)) {
			if i >= len(d.frames) || i >= len(h.frames) || d.frames[i] != h.frames[i] {
				d, h, from := formatFrames(d, i), formatFrames(h, i), 0
				for from < min(len(d), len(h)) && d[from] == h[from] {
					from++
				}
				from = max(0, from-100)
				return fmt.Sprintf("%s is told\n  directly %s\n  holdfast %s", name, truncate(d[from:]), truncate(h[from:]))
			}
		}
		if d.closed != h.closed {
			return fmt.Sprintf("%s's connection has ended: directly %v, through holdfast %v", name, d.closed, h.closed)
		}
	}
	if direct.state != proxied.state {
		return fmt.Sprintf("the server has\n  directly %s\n  holdfast %s", direct.state, proxied.state)
	}
	return ""
}

// formatFrames are the frames from the first that differs, and how many came before.
func formatFrames(h *clientOutput, from int) string {
	var b strings.Builder
	if from > 0 {
		fmt.Fprintf(&b, "(%d that are the same) ", from)
	}
	for _, f := range h.frames[min(from, len(h.frames)):] {
		fmt.Fprintf(&b, "%q ", f)
	}
	if h.closed {
		b.WriteString("and the end")
	}
	return b.String()
}

func truncate(f string) string {
	if len(f) > 500 {
		return fmt.Sprintf("%s ... (%d bytes)", f[:400], len(f))
	}
	return f
}
