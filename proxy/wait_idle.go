package proxy

import (
	"context"
	"fmt"
	"strings"
	"time"
)

const (
	// blockedThreshold is how long a blocking command must be in flight to count as blocked. A command
	// that finds data is answered immediately.
	blockedThreshold = 10 * time.Millisecond
	// maxNamedClients is how many clients the error of WaitIdle names.
	maxNamedClients = 3
)

// WaitIdle waits until every command sent to the named master has been answered. Call it while the
// master's View is not serving. A blocked command is ignored; those behind it have not been sent. If
// ctx is done first, the error reports how many clients are still waiting for replies, and names the
// first few. WaitIdle is safe for concurrent use.
func (p *Proxy) WaitIdle(ctx context.Context, name string) error {
	var last int
	var clients []string
	var err error
	poll(ctx, time.Millisecond, func() bool {
		var n int
		var named []string // after an error, a loop may still write to it
		if n, err = p.sumOverLoops(ctx, func(l *loop) int { return l.countInFlight(name, &named) }); err == nil {
			last, clients = n, named
		}
		return err != nil || n == 0
	})
	if last > 0 {
		return fmt.Errorf("clients still waiting for replies: %d (%s)", last, strings.Join(clients, "; "))
	}
	return err
}

// countInFlight counts the sessions of the named master that have a command in flight, and adds
// them to named while that has room.
func (l *loop) countInFlight(name string, named *[]string) (n int) {
	for s := range l.allSessions() {
		if s.backend.master.name != name || !s.hasCommandInFlight(l.now) {
			continue
		}
		if n++; len(*named) < maxNamedClients {
			*named = append(*named, describeClient(clientStats(s, l.now)))
		}
	}
	return n
}

func describeClient(c ClientStats) string {
	text := fmt.Sprintf("id %d at %s", c.ID, c.Address)
	if c.Name != "" {
		text += fmt.Sprintf(", name %.64q", c.Name)
	}
	if c.Command != "" {
		text += ", command " + c.Command
	}
	return text
}

// hasCommandInFlight reports whether the node may still execute a command for the session. For a
// tunnel this is unknown, and the result is false.
func (s *session) hasCommandInFlight(now instant) bool {
	p := s.pending
	if s.upstream == nil || p == nil || !p.CurrentFullySent() || s.awaitsBackup() {
		return false
	}
	blocked := p.Len() == 1 && now.Sub(s.lastSend.at) > blockedThreshold && s.backend.master.route(p.CurrentCommand()).Blocks
	return !blocked
}
