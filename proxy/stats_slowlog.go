package proxy

import (
	"slices"
	"sync"
	"time"
)

// Redis replies in order on each connection, so a delay is attributed to the first command that is
// answered after it. This is checked once per read, not per command, and nothing is recorded while
// replies arrive on time.

// SlowCommand is an entry in the slow log.
type SlowCommand struct {
	At       time.Time `json:"at"`      // when the reply arrived
	Took     float64   `json:"took"`    // seconds since the command was forwarded, or since the previous reply
	Command  string    `json:"command"` // the command name, without arguments
	Bytes    int       `json:"bytes"`   // size of the command; 0 if it was too large to be retained
	Node     string    `json:"node"`    // the master that replied
	Client   uint64    `json:"client"`  // the client's id
	Address  string    `json:"address"` // the client's remote address
	Name     string    `json:"name,omitempty"`
	Library  string    `json:"library,omitempty"`
	User     string    `json:"user,omitempty"`
	Listener string    `json:"listener"`
}

// slowLog keeps the most recent slow commands.
type slowLog struct {
	threshold time.Duration // log.slow; 0 disables the log

	mu      sync.Mutex    // guards entries
	entries []SlowCommand // oldest first
}

const maxSlowLogEntries = 128

func (sl *slowLog) add(entry SlowCommand) {
	sl.mu.Lock()
	defer sl.mu.Unlock()
	if len(sl.entries) == maxSlowLogEntries {
		sl.entries = append(sl.entries[:0], sl.entries[1:]...)
	}
	sl.entries = append(sl.entries, entry)
}

// SlowCommands returns the most recent slow commands, newest first. It is safe for concurrent use.
func (p *Proxy) SlowCommands() []SlowCommand {
	p.slowLog.mu.Lock()
	defer p.slowLog.mu.Unlock()
	all := append([]SlowCommand{}, p.slowLog.entries...)
	slices.Reverse(all)
	return all
}

// checkSlowReply records a slow command if the reply that is starting to arrive took too long.
func (l *loop) checkSlowReply(u *upstream) {
	s, since := u.session, u.lastReadAt
	if u.shared != nil {
		s, since = u.shared.replyOrder.next(), u.shared.lastProgressAt
	} else if s.lastSend.at.After(since) {
		since = s.lastSend.at
	}
	if l.proxy.slowLog.threshold > 0 && l.now.Sub(since) >= l.proxy.slowLog.threshold && s != nil {
		l.recordSlowCommand(u, s, l.now.Sub(since))
	}
}

// recordSlowCommand logs the command that is being answered, unless it is a blocking command.
func (l *loop) recordSlowCommand(u *upstream, s *session, took time.Duration) {
	p := s.pending
	if s.upstream != u || p == nil || !p.CurrentFullySent() || p.HasOnlyInternal() || s.state.ReceivesPushes() {
		return
	}
	cmd := p.FirstClientCommand()
	if s.backend.master.route(cmd).Blocks {
		return
	}
	c := clientStats(s, l.now)
	l.proxy.slowLog.add(SlowCommand{
		At: l.now, Took: took.Seconds(), Command: c.Command, Bytes: len(cmd), Node: u.view.Master,
		Client: c.ID, Address: c.Address, Name: c.Name, Library: c.Library, User: c.User, Listener: c.Listener,
	})
}
