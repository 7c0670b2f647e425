package proxy

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"
	"time"

	"holdfast/proxy/command"
	"holdfast/proxy/internal/endpoint"
	"holdfast/resp"
)

// sessionStats contains the statistics of one client.
type sessionStats struct {
	connectedAt       int64 // in Unix nanoseconds
	commands          uint64
	bytesIn, bytesOut uint64
}

// countConnection counts a newly accepted client.
func (s *session) countConnection(host netip.Addr) {
	s.startMeter(host)
	s.meter.connections++
	s.traffic().Connections++
}

// countBytesIn counts bytes read from the client.
func (s *session) countBytesIn(n int) {
	s.ensureMeter()
	s.stats.bytesIn += uint64(n)
	s.traffic().BytesIn += uint64(n)
	s.backend.counters.add(statBytesIn, n)
}

// countBytesOut counts bytes written to the client's socket.
func (s *session) countBytesOut(n int) {
	s.ensureMeter()
	s.stats.bytesOut += uint64(n)
	s.traffic().BytesOut += uint64(n)
	s.backend.counters.add(statBytesOut, n)
}

// countAccepted counts accepted commands with the name s.in.command. Reads from a replica count only
// once they are answered; see countReplicaReads.
func (s *session) countAccepted(n int) {
	s.backend.commands.of(s.in.command).calls += uint64(n)
	s.addAccepted(n)
}

// addAccepted is countAccepted for commands that the caller has counted by name.
func (s *session) addAccepted(n int) {
	s.ensureMeter()
	s.stats.commands += uint64(n)
	s.traffic().Commands += uint64(n)
	s.backend.counters.add(statAccepted, n)
}

// countAnswered counts commands of s that got a reply other than an error from holdfast.
func (backend *backend) countAnswered(s *session, n int) {
	s.stopwatch.answered += uint32(n)
	backend.counters.add(statAnswered, n)
}

// countRefused counts a command of s that holdfast answers with an error.
func (backend *backend) countRefused(s *session, reason refuseReason) {
	s.stopwatch.answered++
	backend.counters.addRefused(reason)
}

// countCut counts commands of s that will never be answered.
func (backend *backend) countCut(s *session, n int) {
	s.stopwatch.answered += uint32(n)
	backend.counters.add(statCommandsCut, n)
}

// ClientStats is a snapshot of one client.
type ClientStats struct {
	ID       uint64    `json:"id"`                // the client's CLIENT ID
	Address  string    `json:"address"`           // the client's remote address
	Name     string    `json:"name,omitempty"`    // set by CLIENT SETNAME
	Library  string    `json:"library,omitempty"` // set by CLIENT SETINFO
	User     string    `json:"user,omitempty"`    // the Redis user; absent without a login
	Listener string    `json:"listener"`          // the listener's configured address
	Master   string    `json:"master"`
	State    string    `json:"state"`             // idle, active (awaiting a reply), transaction, listening (receives pushed messages), or waiting (for a master or a connection to it)
	Pin      string    `json:"pin,omitempty"`     // why the client has its own connection to the master; absent if it shares one
	Since    time.Time `json:"since"`             // when the client connected
	Idle     float64   `json:"idle"`              // seconds since the client's last command was forwarded
	Waits    float64   `json:"waits,omitempty"`   // seconds that the client has been waiting for a master
	Command  string    `json:"command,omitempty"` // the oldest command in flight, without arguments
	Commands uint64    `json:"commands"`
	BytesIn  uint64    `json:"bytes_in"`
	BytesOut uint64    `json:"bytes_out"`
}

// clientListBatchSize is how many descriptors a loop examines before it handles other work.
const clientListBatchSize = 256

// Clients returns all clients, oldest first. It is safe for concurrent use.
func (p *Proxy) Clients() []ClientStats {
	all := append([]ClientStats{}, p.endpointClients(time.Now())...)
	for _, l := range p.loops {
		for from, more := 0, true; more; from += clientListBatchSize {
			ran := l.runSync(func(l *loop) {
				more = from+clientListBatchSize < len(l.slots)
				for _, slot := range l.slots[min(from, len(l.slots)):min(from+clientListBatchSize, len(l.slots))] {
					if slot.session != nil {
						all = append(all, clientStats(slot.session, l.now))
					}
				}
			})
			if !ran {
				break
			}
		}
	}
	slices.SortFunc(all, func(a, b ClientStats) int { return cmp.Or(a.Since.Compare(b.Since), cmp.Compare(a.ID, b.ID)) })
	return all
}

// clientStats returns a snapshot of one client.
func clientStats(s *session, now instant) ClientStats {
	since := time.Unix(0, s.stats.connectedAt)
	c := ClientStats{
		ID: s.id, Address: s.endpoints().Peer.String(), Name: string(s.state.Name()), Library: string(s.state.Library()), User: sessionKey(s).user,
		Listener: s.listener.cfg.Address, Master: s.backend.master.name, State: clientStateName(s), Since: since,
		Commands: s.stats.commands, BytesIn: s.stats.bytesIn, BytesOut: s.stats.bytesOut,
	}
	if s.pin.reason != command.PinNone {
		c.Pin = s.pin.reason.String()
	}
	c.Idle = time.Since(since).Seconds()
	if s.lastSend.at != 0 {
		c.Idle = now.Sub(s.lastSend.at).Seconds()
	}
	if s.isHolding() {
		c.Waits = now.Sub(s.wait.since).Seconds()
	}
	c.Idle = max(c.Idle, 0)
	c.Command = commandDisplayName(s.backend.master.server.Table(), s.oldestCommand())
	return c
}

// oldestCommand returns the client's oldest command in flight, or nil.
func (s *session) oldestCommand() []byte {
	if b := s.batch; b != nil {
		cmds := b.unanswered()
		n, _, _ := new(resp.Request).Scan(cmds)
		return cmds[:n]
	}
	if s.pending != nil {
		return s.pending.FirstClientCommand()
	}
	return nil
}

// clientStateName returns the state of a client as one word.
func clientStateName(s *session) string {
	switch {
	case s.phase == phaseWaiting || s.phase == phaseDialing || s.phase == phaseRetryWait:
		return "waiting"
	case s.has(awaitsReply):
		return "active"
	case s.state.InMulti():
		return "transaction"
	case s.state.ReceivesPushes():
		return "listening"
	}
	return "idle"
}

// commandDisplayName returns a command's name for display. Unknown names are hidden, because they
// may be or contain a password.
func commandDisplayName(t *command.Table, cmd []byte) string {
	if len(cmd) == 0 {
		return ""
	}
	if name := resp.Name(cmd); t.IsCommandName(name) {
		return strings.ToUpper(string(name))
	}
	return "(unknown)"
}

// Kill closes the client with this id and reports whether there was one. It is safe for
// concurrent use.
func (p *Proxy) Kill(id uint64) (found bool) {
	p.loopForClient(id).runSync(func(l *loop) { found = l.killClient(id) })
	return found || p.closeEndpointClients(func(c endpoint.Client) bool { return c.ID == id }) > 0
}
