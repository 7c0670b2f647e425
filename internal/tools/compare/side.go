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

// serverTimeout limits every wait for a real server.
const serverTimeout = 10 * time.Second

// side is one half of the comparison: a server pair and the clients connected to it, directly or
// through holdfast.
type side struct {
	*serverPair
	proxyAddr      string // "" if clients connect directly to the master
	clients        map[string]*conn
	ids            map[string]string // client IDs by name; nil unless the scenario uses IDs
	blockedClients string            // last result of listBlockedClients
	reconfigured   bool              // an admin step has changed the servers
}

// outcome is the result of a step on one side.
type outcome struct {
	received map[string]*clientOutput // by client name
	state    string                   // see serverPair.state
}

// clientOutput is what one client received.
type clientOutput struct {
	frames []string
	closed bool
}

// beginScenario disconnects all clients and resets the servers.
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

// flushScripts sends SCRIPT FLUSH as a client, so that holdfast also forgets the scripts that it
// would load on a new master.
func (s *side) flushScripts() error {
	c, err := dial(cmp.Or(s.proxyAddr, s.masterAddr()))
	if err != nil {
		return err
	}
	defer c.nc.Close()
	_, err = c.roundTrip(2, Command{"AUTH", "pw"}, Command{"SCRIPT", "FLUSH"}) // AUTH fails harmlessly if no password is required
	return err
}

// usesClientIDs matches scenarios that refer to client IDs.
var usesClientIDs = regexp.MustCompile(`(?i) #|client id`)

// awaitEmptyState waits until the clients of the previous scenario are gone, and kills any that
// remain after searchTimeout.
func (s *side) awaitEmptyState() error {
	for start := time.Now(); ; pollConns(nil, 0, time.Millisecond) {
		state, err := s.state()
		if err != nil || state == emptyState {
			return err
		}
		switch waited := time.Since(start); {
		case waited > serverTimeout:
			return fmt.Errorf("%w waiting for the previous scenario's clients to disconnect: %s", errTimeout, state)
		case waited > searchTimeout:
			if err := s.doAll(Command{"CLIENT", "KILL", "TYPE", "normal"}, Command{"CLIENT", "KILL", "TYPE", "pubsub"}); err != nil {
				return err
			}
		}
	}
}

// send makes the step's client send its commands or disconnect.
func (s *side) send(step Step) error {
	if step.Client == "" || step.Client == admin {
		return nil
	}
	if step.Event == eventLeave {
		if c := s.clients[step.Client]; c != nil {
			c.nc.Close()
			delete(s.clients, step.Client)
		}
		return nil
	}
	c, err := s.client(step.Client)
	if err != nil {
		return err
	}
	for _, piece := range step.withClientIDs(s.ids).writes() {
		if err := c.write(piece, serverTimeout); err != nil {
			return err
		}
	}
	return nil
}

// client returns the named client's connection, connecting first if necessary.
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

// recordClientID queries a client's ID if the scenario uses IDs.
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

// awaitProcessed waits until the server has processed all input. In each event loop iteration the
// server reads 16 KB per connection and then replies. It is therefore done once it has sent nothing
// for more iterations than the input needs.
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

// outcome returns what the clients have received in this step.
func (s *side) outcome(state string) *outcome {
	o := &outcome{received: map[string]*clientOutput{}, state: state}
	for name, c := range s.clients {
		o.received[name] = &clientOutput{frames: normalize(c.received(), s.ids), closed: c.peerClosed}
	}
	return o
}

// beginStep discards the output of the previous step.
func (s *side) beginStep() {
	for _, c := range s.clients {
		c.clearReceived()
	}
}

// runDirect runs a step on the direct side and waits for it to complete.
func (s *side) runDirect(step Step) (*outcome, error) {
	if err := s.send(step); err != nil {
		return nil, err
	}
	sent := 0
	for _, c := range step.Commands {
		sent += len(c.encode())
	}
	blockedBefore := s.blockedClients // these clients block indefinitely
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
			_, err = s.doMaster(Command{"PING"}) // once PING returns, any client that was just unblocked has been sent its reply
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

// A command that is still blocked after shortBlockLimit is assumed to block indefinitely. For WAIT
// the limit is waitBlockLimit.
const (
	shortBlockLimit = 40 * time.Millisecond
	waitBlockLimit  = time.Second
)

var blockedClientLine = regexp.MustCompile(`(?m)^id=(\d+) .* flags=\w*b\w* .* cmd=(\w+)`)

// listBlockedClients returns the ID and command of each blocked client.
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

// awaitOutcome waits until the outcome equals want or the timeout expires, and returns the last
// outcome.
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

// pollClients waits briefly for data on any client connection.
func (s *side) pollClients() {
	pollConns(slices.Collect(maps.Values(s.clients)), unix.POLLIN, time.Millisecond)
}

// halfCloseClients shuts down the write side of all client connections.
func (s *side) halfCloseClients() error {
	for _, c := range s.clients {
		if err := unix.Shutdown(c.fd, unix.SHUT_WR); err != nil && !errors.Is(err, unix.ENOTCONN) {
			return err
		}
	}
	return nil
}

// awaitClosed waits until the server has closed all connections, and returns the remaining output
// and the final state.
func (s *side) awaitClosed() (*outcome, error) {
	for deadline := time.Now().Add(serverTimeout); time.Now().Before(deadline); s.pollClients() {
		s.drain()
		if !slices.ContainsFunc(slices.Collect(maps.Values(s.clients)), func(c *conn) bool { return !c.peerClosed }) {
			state, err := s.state()
			return s.outcome(state), err
		}
	}
	return nil, fmt.Errorf("%w waiting for the server to close half-closed connections", errTimeout)
}

// diffOutcomes describes the first difference between two outcomes, or returns "" if they are
// equal. The patterns in knownDifferences depend on this wording.
func diffOutcomes(direct, proxied *outcome) string {
	for _, name := range slices.Sorted(maps.Keys(direct.received)) {
		d, p := direct.received[name], proxied.received[name]
		if p == nil {
			return fmt.Sprintf("%s is not connected", name)
		}
		for i := range max(len(d.frames), len(p.frames)) {
			if i >= len(d.frames) || i >= len(p.frames) || d.frames[i] != p.frames[i] {
				d, p, from := formatFrames(d, i), formatFrames(p, i), 0
				for from < min(len(d), len(p)) && d[from] == p[from] {
					from++
				}
				from = max(0, from-100)
				return fmt.Sprintf("%s received\n  directly %s\n  holdfast %s", name, truncate(d[from:]), truncate(p[from:]))
			}
		}
		if d.closed != p.closed {
			return fmt.Sprintf("%s's connection is closed: directly %v, through holdfast %v", name, d.closed, p.closed)
		}
	}
	if direct.state != proxied.state {
		return fmt.Sprintf("server state differs\n  directly %s\n  holdfast %s", direct.state, proxied.state)
	}
	return ""
}

// formatFrames formats the frames from the given index on, preceded by the number of frames
// skipped.
func formatFrames(out *clientOutput, from int) string {
	var b strings.Builder
	if from > 0 {
		fmt.Fprintf(&b, "(%d identical frames) ", from)
	}
	for _, f := range out.frames[min(from, len(out.frames)):] {
		fmt.Fprintf(&b, "%q ", f)
	}
	if out.closed {
		b.WriteString("<closed>")
	}
	return b.String()
}

func truncate(s string) string {
	if len(s) > 500 {
		return fmt.Sprintf("%s ... (%d bytes)", s[:400], len(s))
	}
	return s
}
