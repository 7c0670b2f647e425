package proxy

import (
	"fmt"
	"slices"
	"time"
	"unsafe"

	"holdfast/config"
	"holdfast/proxy/command"
	"holdfast/sentinel"
)

// withheld is what a client does not get yet: the reply to its oldest write that replicas have not
// confirmed (see confirm.go), and everything after that reply.
type withheld struct {
	text   []byte
	writes []write // divide text, oldest first; never empty
	sliced bool    // their beginnings are gone, so that they may occupy more memory than their capacities say
}

// write is a write whose reply waits for replicas.
type write struct {
	reply    int            // length of its own reply; 0: that reply is forwarded while it arrives
	behind   int            // length of what follows that reply, up to the next write's
	view     *sentinel.View // the View under which it was answered
	question uint64         // the first question that covers it
	replicas int            // how many replicas must confirm it
	at       time.Time
	yield    command.Yield
}

// writeSize counts as unread for each write, because it is many times the size of a usual reply.
const writeSize = int(unsafe.Sizeof(write{}))

// size returns how many bytes are kept. h may be nil.
func (h *withheld) size() int {
	if h == nil {
		return 0
	}
	return len(h.text) + len(h.writes)*writeSize
}

func (h *withheld) newest() *write { return &h.writes[len(h.writes)-1] }

// extend adds bytes behind the reply to the newest write.
func (h *withheld) extend(p []byte) {
	h.text = append(h.text, p...)
	h.newest().behind += len(p)
}

// withhold keeps the reply to a write back, unless too few replicas could confirm it and the
// listener is configured to continue. An empty reply stands for one that is forwarded while it
// arrives.
func (l *answers) withhold(s *session, reply []byte) {
	if s.on.cfg.AcknowledgeWithout == config.Continue && l.lacking(s) {
		s.site.count.add(statUnconfirmed, 1)
		l.send(s, reply)
		return
	}
	c := s.confirming()
	if s.out.held == nil {
		s.out.held = l.spare.getWithheld()
		c.clients = append(c.clients, s)
	}
	h := s.out.held
	h.text = append(h.text, reply...)
	h.writes = append(h.writes, write{reply: len(reply), view: s.up.view, question: c.asked + 1, replicas: s.on.wanted(s.up.view), at: l.now, yield: s.out.yield})
	l.unread += len(reply) + writeSize
	l.hold.arm()
}

// giveHeld gives each client everything before its first write that still waits.
func (l *answers) giveHeld(c *confirming, confirmed func(*write) bool) {
	c.clients = slices.DeleteFunc(c.clients, func(s *session) bool {
		return s.phase == phaseClosed || l.release(s, confirmed)
	})
}

// release is giveHeld for one client, with one system call however long its pipeline is. It reports
// whether nothing is withheld any more.
func (l *answers) release(s *session, confirmed func(*write) bool) (all bool) {
	h := s.out.held
	var out []byte
	rest, torn := *h, false
	for ; len(rest.writes) > 0; rest.writes = rest.writes[1:] {
		w := &rest.writes[0]
		reply := rest.text[:w.reply]
		if !confirmed(w) {
			over, failure := w.ends(s.confirming(), l.now)
			if !over {
				break
			}
			s.site.count.add(statUnconfirmed, 1)
			if failure != nil {
				reply = failure
			}
			if torn = failure != nil && w.reply == 0; torn { // where that reply ends is unknown
				break
			}
		}
		out = append(l.spare.join(out, reply), rest.text[w.reply:][:w.behind]...)
		rest.text = rest.text[w.reply+w.behind:]
	}
	l.unread -= h.size() - rest.size()
	l.put(s, out)
	l.spare.put(out)
	if all = len(rest.writes) == 0; all {
		s.out.held = nil
		l.spare.putWithheld(h)
		s.excuse()
	} else if len(rest.writes) < len(h.writes) {
		*h = withheld{text: rest.text, writes: rest.writes, sliced: true}
	}
	switch {
	case torn:
		l.close(s, cutHalfReply)
	case all && s.end.closing && len(s.out.buf) == 0:
		l.close(s, s.end.why)
	}
	return all || torn
}

// ends reports whether an unconfirmed write has waited long enough, and returns the error that
// replaces its reply. That is nil if the client gets the reply all the same, because an error would
// lose the data in it.
func (w *write) ends(c *confirming, now time.Time) (over bool, failure []byte) {
	v, limit := c.site.view, time.Duration(c.on.cfg.AcknowledgeTimeout)
	lost, due := v.Serving() && otherProcess(v, w.view), w.at.Add(limit)
	switch {
	case !lost && now.Before(due):
		return false, nil
	case w.yield == command.Taken:
		return true, nil // if the next master still has the elements, they are delivered twice
	case lost:
		return true, fmt.Appendf(nil, "-UNCERTAIN executed, but the master was lost before %d replicas confirmed it\r\n", w.replicas)
	case w.yield == command.Mixed:
		// The reply may acknowledge a write, so it waits until it is known whether the master has crashed.
		failoverTime := config.Hold{MaxWait: config.Auto}.Wait(c.site.m.tracker.DownAfter())
		if over = now.Sub(due) >= failoverTime || v.Serving() && !c.alive.Before(due); !over || v.Serving() {
			return over, nil
		}
	}
	return true, fmt.Appendf(nil, "-UNCERTAIN executed, but %d replicas did not confirm it within %v\r\n", w.replicas, limit)
}
