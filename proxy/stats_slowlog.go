package proxy

import (
	"slices"
	"sync"
	"time"
)

// Redis answers in order on each connection, so a delay is caused by the first command that is
// answered after a pause. That is checked once per read, not per command, and while replies
// come in time nothing is recorded.

// SlowCommand is a command that took long.
type SlowCommand struct {
	At       time.Time `json:"at"`      // when the reply came
	Took     float64   `json:"took"`    // seconds since the command was forwarded, or since the previous reply
	Command  string    `json:"command"` // without its arguments
	Bytes    int       `json:"bytes"`   // size of the command; 0 if it was too large to be kept
	Node     string    `json:"node"`    // the master that answered
	Client   uint64    `json:"client"`  // id of the client
	Address  string    `json:"address"` // where the client connects from
	Name     string    `json:"name,omitempty"`
	Library  string    `json:"library,omitempty"`
	User     string    `json:"user,omitempty"`
	Listener string    `json:"listener"`
}

// slowLog keeps the last slow commands.
type slowLog struct {
	threshold time.Duration // log.slow; 0: off

	mu      sync.Mutex    // guards what follows
	entries []SlowCommand // the oldest first
}

// maxSlowLogEntries is how many are kept.
const maxSlowLogEntries = 128

func (sl *slowLog) add(s SlowCommand) {
	sl.mu.Lock()
	defer sl.mu.Unlock()
	if len(sl.entries) == maxSlowLogEntries {
		sl.entries = append(sl.entries[:0], sl.entries[1:]...)
	}
	sl.entries = append(sl.entries, s)
}

// SlowCommands returns the last slow commands, the latest first. It is safe for concurrent use.
func (p *Proxy) SlowCommands() []SlowCommand {
	p.slowLog.mu.Lock()
	defer p.slowLog.mu.Unlock()
	all := append([]SlowCommand{}, p.slowLog.entries...)
	slices.Reverse(all)
	return all
}

// checkSlowReply is called when a reply begins to arrive.
func (l *upstreamIO) checkSlowReply(u *upstream) {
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

// recordSlowCommand records the command that is being answered, unless it was a blocking one.
func (l *upstreamIO) recordSlowCommand(u *upstream, s *session, took time.Duration) {
	p := s.pending
	if s.upstream != u || p == nil || !p.currentFullySent() || p.hasOnlyInternal() || s.state.ReceivesPushes() {
		return
	}
	cmd := p.firstClientCommand()
	if s.backend.master.route(cmd).Blocks {
		return
	}
	c := clientStats(s, l.now)
	l.proxy.slowLog.add(SlowCommand{
		At: l.now, Took: took.Seconds(), Command: c.Command, Bytes: len(cmd), Node: u.view.Master,
		Client: c.ID, Address: c.Address, Name: c.Name, Library: c.Library, User: c.User, Listener: c.Listener,
	})
}
