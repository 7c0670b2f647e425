package proxy

import "fmt"

// check returns an error if an invariant of the loop does not hold. It must be called between two
// rounds.
func (l *loop) check() error {
	for s := range l.allSessions() {
		if outstanding := uint32(s.stats.commands) - s.stopwatch.answered; !s.listener.tunnel && (s.pending == nil && outstanding != 0 || s.pending != nil && outstanding != uint32(s.pending.numClientCommands())) {
			return fmt.Errorf("%d of %d commands are outstanding, but the pending queue is %+v", outstanding, s.stats.commands, s.pending)
		}
		if s.upstream == nil || !s.upstream.usable() || s.hasPlainState() {
			continue
		}
		if s.upstream.shared != nil || s.upstream.stateVersion != s.state.Version() {
			return fmt.Errorf("a session's upstream lacks its state %+v", s.state)
		}
	}
	return nil
}
