package proxy

import (
	"time"

	"holdfast/config"
	"holdfast/proxy/command"
)

// session is one client. Only its loop touches it. An idle session takes no memory beyond this
// struct.
type session struct {
	on   *listener
	site *site
	id   uint64 // the client's CLIENT ID
	fd   int
	tls  *secure // nil: no TLS
	via  *via    // nil: fd is the client's own socket

	phase phase
	state *command.State // what commands have made of its connection; nil: nothing yet
	pend  *pending       // accepted and not yet answered; nil: nothing
	up    *upstream

	in     intake    // what the client has sent
	out    outlet    // replies to the client
	sent   sent      // its last writes to a node
	wait   waiting   // its wait for an upstream
	seat   seat      // its place on a shared upstream
	pin    pinning   // why it has its own upstream
	login  standing  // whether it may send commands
	others naming    // other clients that it has named by id
	sight  sight     // how far it has seen the master's data
	end    ending    // how it ends
	record record    // figures for the status
	watch  stopwatch // times one of its commands

	traffic *traffic // what its listener counts
}

// sent is what was last written to a node for a client, and where.
type sent struct {
	at        time.Time // when anything was last written for it; for a deaf client, also when it was last answered
	on        *upstream // the upstream of its last write command; nil: it has not written. That upstream may be closed or belong to another session now
	scattered bool      // earlier write commands went to the same process over another connection
}

// waiting describes a session's wait for an upstream.
type waiting struct {
	since     time.Time // when its oldest waiting command began to wait; zero: none waits
	notBefore time.Time // no new attempt before this time
	turn      uint32    // number of its current order for an upstream
	tries     int       // upstreams in a row on which it got only refusals
	trunk     *trunk    // the trunk in whose waiting list it stands
	weight    int       // bytes it contributes to holding.heldBytes
}

// seat is a session's place on a shared upstream.
type seat struct {
	lane    lane   // the lane in which its outstanding commands travel
	heading *key   // the key that a SELECT or HELLO in flight leads to; nil: none is
	no      int    // index in sharing.members
	place   uint32 // number of its valid entry in sharing.writers
	queued  bool   // it has such an entry
	parked  bool   // it is in sharing.parked
}

// pinning is why a session has its own upstream, or is to get one.
type pinning struct {
	why     command.Pin
	forGood bool        // it never returns to a shared upstream
	unknown bool        // because a command has done something to its upstream that no other can be given
	run     uint8       // how many more commands need an own upstream
	runWhy  command.Pin // and why
}

// standing is whether a client may send commands.
type standing struct {
	access  access // whether the node admits it without a login
	authed  bool   // it has presented the listener's password
	excused bool   // it only counts as authed, because it was connected before the listener had a password
	prove   bool   // the node must state its role before anything else is sent
}

// naming holds the ids of other clients that a client has used.
type naming struct {
	asked    *inquiry // the search for the clients named by its last such command; nil: none
	redirect uint64   // the client that receives its invalidations (CLIENT TRACKING REDIRECT)
}

// ending is how a session ends, or continues in another process.
type ending struct {
	failed   error // a protocol error: it ends the session once everything is answered
	closing  bool  // the session closes once out is written
	why      cut
	parting  parting
	told     time.Time // when the client was told to reconnect, see leaves
	called   time.Time // when the session was called to move to a successor, see summoned
	unwanted bool      // the successor does not accept it
	doubled  uint32    // the version of its state that was told to another node, see Subscribers
	fetched  bool      // the master was asked for what came before that node subscribed, see hasFetched
}

// phase is where a session stands with its upstream:
//
//	     something to send        its turn             it is ready
//	idle ----------------> waiting -------> preparing -------------> attached <---> paused
//	 ^                        ^                 |                      |      refused; sent
//	 |                        +-----------------+                      |      again later
//	 |                       failed, or View over                      |
//	 +-----------------------------------------------------------------+
//	            its upstream is left, and there is nothing to send
//
// A session that shares upstreams is attached at once if one has room. It may be closed from
// any phase.
type phase uint8

const (
	phaseIdle      phase = iota // has no upstream and needs none
	phaseWaiting                // needs one: the View does not serve, or the gate is shut
	phasePreparing              // one is being prepared for it, or its order is queued
	phaseAttached
	phasePaused // attached; what was refused is sent again at notBefore
	phaseClosed
)

// become changes the phase. A closed session stays closed.
func (s *session) become(p phase) {
	if s.phase != phaseClosed {
		if s.pin.why == command.PinMode {
			s.on.p.files.countAttached(s.phase, p)
		}
		s.phase = p
	}
}

// open begins a session with a client that has just connected.
func (l *loop) open(g guest, on *listener) {
	s := &session{on: on, id: g.id, fd: g.fd, tls: g.tls, in: intake{buf: g.early}, site: l.sites[on.master.index], traffic: l.traffic[on.index], record: record{since: l.now.UnixNano()}}
	if !on.shared {
		s.pin.why = command.PinMode
	}
	if on.cfg.Consistency == config.BySession {
		s.sight.seen = unknown // other clients may have told it what they wrote
	}
	s.presented(on.cfg.Password == "")
	if _, err := l.adopt(g.fd, s, nil); err != nil {
		l.drop(g.fd)
		l.p.clients.Add(-1)
		return
	}
	l.sessions++
	s.traffic.Connections++
	on.clients.Add(1)
	if l.draining {
		l.close(s, cutDrain)
		return
	}
	switch {
	case on.tunnel:
		l.hold.need(s)
	case s.login.authed && s.site.view.Serving() && len(s.site.trunks) > 0:
		l.hold.entered(s) // admitted as of now, even if it sends its first command later
	}
	if g.tls != nil {
		l.useTLS()
		s.received(len(s.in.buf))
		if s.in.left = g.tls.end != endNone; s.in.left || len(s.in.buf) > 0 {
			l.again(s)
		}
	}
}

// close ends a session at once. Commands that it had accepted and not answered count as cut.
func (l *loop) close(s *session, why cut) {
	if s.phase == phaseClosed {
		return
	}
	s.site.count.cut(why)
	s.pinnedBy(command.PinNone)
	l.answers.detach(s)
	l.answers.cutPending(s)
	if s.tls != nil && len(s.out.buf) == 0 {
		s.tls.farewell(s.fd)
	}
	l.strike(s)
	l.drop(s.fd)
}

// strike removes a session from all books. Its descriptor belongs to the caller.
func (l *loop) strike(s *session) {
	l.hold.stopWaiting(s)
	l.hold.dropBacklog(s)
	l.reads.abandon(s)
	s.become(phaseClosed)
	l.releasePending(s)
	l.unread -= s.out.size()
	l.kept, s.in.kept = l.kept-s.in.kept, 0
	s.in.buf, s.out.buf, s.tls = l.spare.put(s.in.buf), l.spare.put(s.out.buf), nil
	l.sessions--
	s.on.clients.Add(-1)
	l.p.clients.Add(-1)
	l.p.via.add(s, -1)
}

// finish closes the session once everything it is owed is written.
func (l *loop) finish(s *session, why cut) {
	if s.end.closing {
		return
	}
	if why == cutNone && s.out.deaf {
		why = cutClient
	}
	l.answers.detach(s) // no reply may follow the last one
	s.end.closing, s.end.why = true, why
	if len(s.out.buf) == 0 && s.out.held == nil {
		l.close(s, why)
	}
}

// releasePending keeps the log of a session with nothing outstanding for reuse.
func (l *loop) releasePending(s *session) {
	if s.pend != nil {
		l.spare.putPending(s.pend)
		s.pend = nil
	}
}
