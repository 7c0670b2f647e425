package proxy

import (
	"fmt"
	"time"

	"holdfast/config"
	"holdfast/sentinel"
)

// A listener may define what happens to writes while the master has too few replicas to confirm
// them (acknowledge_without), and for how long a write may exist on the master only
// (max_unreplicated). Both use the answers to the questions in confirm.go. One is sent per beat
// while such a listener writes or refuses writes.

// replication is what is known about the replication of a master's writes.
type replication struct {
	view   *sentinel.View // the last one that served, if any has
	linked int            // number of replicas that follow it; -1: unknown
	since  time.Time      // when that number last fell

	written time.Time // the oldest write that no question covers yet; zero: none
	covered time.Time // the oldest write that the current question covers
}

// about applies a View that serves. It resets the state if that names another process.
func (r *replication) about(v *sentinel.View) {
	if otherProcess(r.view, v) {
		*r = replication{linked: -1}
	}
	r.view = v
}

// covers records that the next question covers all writes so far.
func (r *replication) covers() { r.covered, r.written = r.written, time.Time{} }

// heard records how many replicas follow the master, and whether enough of them have confirmed
// what the question covered.
func (r *replication) heard(linked int, confirmed bool, now time.Time) {
	if linked < r.linked || r.linked < 0 {
		r.since = now
	}
	r.linked = linked
	if !confirmed && !r.covered.IsZero() {
		r.written = r.covered
	}
	r.covered = time.Time{}
}

// lacks reports whether fewer than n replicas have followed the master for at least this long.
func (r *replication) lacks(n int, longer time.Duration, now time.Time) bool {
	return r.linked >= 0 && r.linked < n && now.Sub(r.since) >= longer
}

// alone returns for how long the oldest unconfirmed write has existed on the master only.
func (r *replication) alone(now time.Time) time.Duration {
	switch {
	case !r.covered.IsZero():
		return now.Sub(r.covered)
	case !r.written.IsZero():
		return now.Sub(r.written)
	}
	return 0
}

// guards reports whether a listener refuses writes when replicas do not follow.
func guards(cfg config.Listener) bool {
	return cfg.MaxUnreplicated > 0 || cfg.Acknowledge != config.ByMaster && cfg.AcknowledgeWithout == config.Refuse
}

// wanted returns how many replicas must confirm the writes of this listener's clients. A replica
// that no Sentinel lists confirms like any other, so all of them are as many as the master says.
func (on *listener) wanted(v *sentinel.View) int {
	if on.cfg.Acknowledge == config.ByAll {
		return max(1, linked(v), v.Attached())
	}
	return max(1, int(on.cfg.Acknowledge))
}

// lacking reports whether the master has had too few replicas for a client's listener for
// longer than a client would wait for them.
func (l *answers) lacking(s *session) bool {
	c := s.confirming()
	if !c.lacks(s.on.wanted(c.view), time.Duration(s.on.cfg.AcknowledgeTimeout), l.now) {
		return false
	}
	c.unsettled = true
	return true
}

// judge applies the answer to a question. Another follows until the replicas have confirmed, so
// that the next write, which may come much later, is not refused for a problem that is over.
func (c *confirming) judge(v *sentinel.View, linked int, confirmed bool, err error, now time.Time) {
	if otherProcess(c.view, v) {
		return
	}
	if err != nil {
		linked = c.linked
	}
	if c.heard(linked, confirmed, now); !confirmed {
		c.unsettled = true
	}
}

// mayWrite reports whether a client of a guarding listener may write now.
func (l *answers) mayWrite(s *session) bool {
	most := time.Duration(s.on.cfg.MaxUnreplicated)
	switch {
	case !s.site.view.Serving():
		return true // the write waits, and is judged when a master serves
	case s.on.cfg.Acknowledge != config.ByMaster && s.on.cfg.AcknowledgeWithout == config.Refuse && l.lacking(s):
		return false
	case most == 0:
		return true
	}
	return s.confirming().alone(l.now) <= most
}

// wrote records a write that the master has answered. A question that was asked earlier may not cover it.
func (c *confirming) wrote(now time.Time) {
	if c.unsettled = true; c.written.IsZero() {
		c.written = now
	}
}

// unguarded returns the reply to a refused write, with the reason.
func (on *listener) unguarded(r *replication, v *sentinel.View, now time.Time) []byte {
	if alone := r.alone(now); on.cfg.MaxUnreplicated > 0 && alone > time.Duration(on.cfg.MaxUnreplicated) {
		return fmt.Appendf(nil, "-NOREPLICAS what was written %v ago is not replicated yet (max_unreplicated); the command was not executed\r\n", alone.Round(time.Millisecond))
	}
	return fmt.Appendf(nil, "-NOREPLICAS %d of %d replicas follow the master (acknowledge); the command was not executed\r\n", max(0, r.linked), on.wanted(v))
}
