package proxy

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"holdfast/proxy/command"
	"holdfast/resp"
)

// record holds figures about a client that influence nothing.
type record struct {
	since    int64 // when it connected, in Unix nanoseconds
	commands uint64
	in, out  uint64 // bytes
}

// received counts bytes from the client.
func (s *session) received(n int) {
	s.record.in += uint64(n)
	s.traffic.BytesIn += uint64(n)
	s.site.count.add(statBytesIn, n)
}

// delivered counts bytes that the client's socket has taken.
func (s *session) delivered(n int) {
	s.record.out += uint64(n)
	s.traffic.BytesOut += uint64(n)
	s.site.count.add(statBytesOut, n)
}

// accepted counts commands.
func (s *session) accepted(n int) {
	s.record.commands += uint64(n)
	s.traffic.Commands += uint64(n)
	s.site.count.add(statAccepted, n)
}

// answered counts commands of s that were answered, other than with an error of holdfast.
func (site *site) answered(s *session, n int) {
	s.watch.answered += uint32(n)
	site.count.add(statAnswered, n)
}

// refuse counts a command of s that holdfast answers with an error.
func (site *site) refuse(s *session, why refused) {
	s.watch.answered++
	site.count.refuse(why)
}

// cut counts commands of s that will never be answered.
func (site *site) cut(s *session, n int) {
	s.watch.answered += uint32(n)
	site.count.add(statCutCommands, n)
}

// ClientStats is one client as it stands.
type ClientStats struct {
	ID       uint64    `json:"id"`                // the client's CLIENT ID
	Address  string    `json:"address"`           // where it connects from
	Name     string    `json:"name,omitempty"`    // set by CLIENT SETNAME
	Library  string    `json:"library,omitempty"` // set by CLIENT SETINFO
	User     string    `json:"user,omitempty"`    // at the master; missing without a login
	Listener string    `json:"listener"`          // as configured
	Master   string    `json:"master"`
	State    string    `json:"state"`             // idle; active: a reply is due; transaction; listening; waiting: for a master or a connection to it
	Pin      string    `json:"pin,omitempty"`     // why it has its own connection to the master; missing if it shares one
	Since    time.Time `json:"since"`             // when it connected
	Idle     float64   `json:"idle"`              // seconds since its last command was forwarded
	Waits    float64   `json:"waits,omitempty"`   // seconds that a command has waited for a master
	Command  string    `json:"command,omitempty"` // the oldest command in flight, without arguments
	Commands uint64    `json:"commands"`
	BytesIn  uint64    `json:"bytes_in"`
	BytesOut uint64    `json:"bytes_out"`
}

// lookAtOnce is how many descriptors a loop examines before it handles other work.
const lookAtOnce = 256

// Clients returns all clients, the oldest first. It is safe for concurrent use.
func (p *Proxy) Clients() []ClientStats {
	all := []ClientStats{}
	for _, l := range p.loops {
		for from, more := 0, true; more; from += lookAtOnce {
			ran := l.ask(func(l *loop) {
				more = from+lookAtOnce < len(l.slots)
				for _, slot := range l.slots[min(from, len(l.slots)):min(from+lookAtOnce, len(l.slots))] {
					if slot.s != nil {
						all = append(all, statsOf(slot.s, l.now))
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

// statsOf describes one client.
func statsOf(s *session, now time.Time) ClientStats {
	since := time.Unix(0, s.record.since)
	c := ClientStats{
		ID: s.id, Address: s.ends().Peer.String(), Name: string(s.state.Name()), Library: string(s.state.Library()), User: keyOf(s).user,
		Listener: s.on.cfg.Address, Master: s.site.m.name, State: doing(s), Since: since,
		Commands: s.record.commands, BytesIn: s.record.in, BytesOut: s.record.out,
	}
	if s.pin.why != command.PinNone {
		c.Pin = s.pin.why.String()
	}
	if c.Idle = now.Sub(since).Seconds(); !s.sent.at.IsZero() {
		c.Idle = now.Sub(s.sent.at).Seconds()
	}
	if !s.wait.since.IsZero() {
		c.Waits = now.Sub(s.wait.since).Seconds()
	}
	c.Idle = max(c.Idle, 0)
	if s.pend != nil {
		c.Command = nameOf(s.site.m.table.Load(), s.pend.asked())
	}
	return c
}

// doing returns the state of a client as one word.
func doing(s *session) string {
	switch {
	case s.phase == phaseWaiting || s.phase == phasePreparing || s.phase == phasePaused:
		return "waiting"
	case s.pend != nil:
		return "active"
	case s.state.InMulti():
		return "transaction"
	case s.state.Listens():
		return "listening"
	}
	return "idle"
}

// nameOf returns the name of a command as it is shown. An unknown name is not shown, because it
// may be or contain a password.
func nameOf(t *command.Table, cmd []byte) string {
	if len(cmd) == 0 {
		return ""
	}
	if name := resp.Name(cmd); t.Knows(name) {
		return strings.ToUpper(string(name))
	}
	return "(unknown)"
}

// Kill closes the client with this id and reports whether there was one. It is safe for
// concurrent use.
func (p *Proxy) Kill(id uint64) (found bool) {
	p.homeOf(id).ask(func(l *loop) { found = l.local.kill(id) })
	return found
}
