package proxy

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"time"

	"holdfast/proxy/internal/snapshot"
	"holdfast/proxy/internal/sys"
)

// A subscriber must not miss messages while it migrates, so the target machine subscribes first. A
// shadow subscriber is a session that receives the messages there on the client's behalf, with a
// socket pair in place of the client's connection. When the client arrives, it takes over the
// shadow's buffered messages and its upstream. Messages published while both were subscribed are
// delivered twice.

// receivesMessages reports whether the client may receive messages without sending a command.
func (s *session) receivesMessages() bool { return s.state.Subscribed() || s.state.Monitors() }

// Subscribers returns snapshots of the clients that are connected to any of these addresses and can
// migrate once another machine has a shadow subscriber for them (see StartShadowSubscribers). The
// clients continue to be served.
func (p *Proxy) Subscribers(addrs []netip.Addr) (snapshots [][]byte) {
	p.runOnAllLoops(func(l *loop) {
		for s := range l.allSessions() {
			if s.receivesMessages() && !s.cannotMigrate(l.now) && slices.Contains(addrs, s.endpoints().Local.Addr()) {
				if snapshot, err := s.shadowSnapshot(); err == nil {
					snapshots, s.editExtras().shadowVersion, s.editExtras().catchUpSent = append(snapshots, snapshot), s.state.Version(), false
				}
			}
		}
	})
	return snapshots
}

// ensureCaughtUp makes sure that a subscriber receives all messages published before its shadow
// subscribed. It sends a PING on the client's upstream, because those messages precede the reply to
// any later command. It returns true if the PING was sent earlier or is not needed. The client
// migrates once the reply has arrived.
func (l *loop) ensureCaughtUp(s *session) bool {
	if s.extras().catchUpSent || !s.receivesMessages() || s.upstream == nil || s.state.Transient() { // a PING would change transient state
		return true
	}
	if s.pending == nil {
		s.editExtras().catchUpSent = true
		l.enqueueInternal(s, cmdPing)
		l.flush(s)
	}
	return false
}

// shadowSnapshot returns the snapshot from which another machine creates the session's shadow
// subscriber. RelayedBy carries the client's addresses, from which that machine finds the listener.
func (s *session) shadowSnapshot() ([]byte, error) {
	endpoints := s.endpoints()
	snap := snapshot.Session{State: s.state, Master: s.backend.master.name, ID: s.id, Authenticated: s.auth.authenticated, Access: uint8(s.auth.access), ReplyMode: uint8(s.out.replyMode),
		PinPermanent: s.pin.permanent, Pin: s.pin.reason, RelayedBy: &endpoints}
	return snap.Encode()
}

// ShadowSubscribers receives messages on behalf of clients that are about to migrate from another
// machine.
type ShadowSubscribers struct {
	proxy    *Proxy
	byID     map[uint64]shadowSubscriber // by client id
	deadline time.Time                   // when to stop waiting for partial messages; zero until the first client arrives
}

type shadowSubscriber struct {
	clientFD  int // the end of the socket pair that acts as the client
	sessionFD int // the other end, owned by the shadow's session
}

// StartShadowSubscribers subscribes on behalf of another machine's clients. It returns when all
// subscriptions are established or ctx is done.
func (p *Proxy) StartShadowSubscribers(ctx context.Context, snapshots [][]byte) *ShadowSubscribers {
	ss := &ShadowSubscribers{proxy: p, byID: map[uint64]shadowSubscriber{}}
	for _, snapshot := range snapshots {
		_ = ss.add(snapshot) // a client without a shadow subscriber does not migrate
	}
	poll(ctx, time.Millisecond, func() bool { return len(ss.Ready()) == len(ss.byID) })
	return ss
}

func (ss *ShadowSubscribers) add(form []byte) error {
	snap, err := snapshot.Decode(form)
	if err != nil || snap.RelayedBy == nil {
		return errors.Join(err, errNoListener)
	}
	lis := ss.proxy.listenerAt(snap.RelayedBy.Local, snap.Master)
	switch {
	case lis == nil:
		return errNoListener
	case ss.proxy.FreeClientSlots() == 0:
		return errClientLimit
	}
	clientFD, sessionFD, err := sys.SocketPair()
	if err != nil {
		return err
	}
	if !ss.proxy.loopForClient(snap.ID).post(func(l *loop) { l.restoreSession([]int{sessionFD}, snap, lis, true) }) {
		sys.Close(clientFD)
		sys.Close(sessionFD)
		return errShuttingDown
	}
	ss.byID[snap.ID] = shadowSubscriber{clientFD, sessionFD}
	return nil
}

// findSession returns the shadow's session if it is subscribed, or nil.
func (shadow shadowSubscriber) findSession(l *loop, id uint64) *session {
	if s := l.slots[shadow.sessionFD].session; s != nil && s.id == id && s.phase == phaseAttached {
		return s
	}
	return nil
}

// Ready returns the ids of the clients whose shadow subscribers are subscribed.
func (ss *ShadowSubscribers) Ready() (ids []uint64) {
	ss.proxy.runOnAllLoops(func(l *loop) {
		for id, shadow := range ss.byID {
			if ss.proxy.loopForClient(id) == l && shadow.findSession(l, id) != nil {
				ids = append(ids, id)
			}
		}
	})
	return ids
}

// Close closes the shadow subscribers whose clients have not arrived.
func (ss *ShadowSubscribers) Close() {
	for _, shadow := range ss.byID {
		sys.Close(shadow.clientFD) // the session closes as if its client had disconnected
	}
}

// takeOver transfers a shadow subscriber's state, messages and upstream to the client's snapshot.
// It returns the descriptor of that upstream, or nil if there is no usable shadow.
func (ss *ShadowSubscribers) takeOver(snap *snapshot.Session) (upstreamFDs []int) {
	shadow, ok := ss.byID[snap.ID]
	if !ok {
		return nil
	}
	delete(ss.byID, snap.ID)
	defer sys.Close(shadow.clientFD)
	c, messages := ss.detach(shadow, snap.ID)
	if c.Form == nil {
		return nil
	}
	sys.Close(c.Files[0])
	shadowSnap, err := snapshot.Decode(c.Form)
	if err != nil || shadowSnap.Upstream == nil {
		return nil
	}
	snap.Out, snap.Upstream, snap.Pin = slices.Concat(snap.Out, messages, shadowSnap.Out), shadowSnap.Upstream, shadowSnap.Pin
	snap.State = shadowSnap.State
	return c.Files[1:]
}

// partialMessageTimeout is how long all migrating clients wait, in total, for partly received
// messages to complete.
const partialMessageTimeout = 400 * time.Millisecond

// detach detaches a shadow subscriber from its loop and returns it with the messages that it
// received. The Client is empty if the shadow is closed, is still in the middle of a message after
// partialMessageTimeout, or is receiving a message too large to buffer for a client.
func (ss *ShadowSubscribers) detach(shadow shadowSubscriber, id uint64) (c Client, messages []byte) {
	if ss.deadline.IsZero() {
		ss.deadline = time.Now().Add(partialMessageTimeout)
	}
	for b := make([]byte, maxBufferedReply); ; time.Sleep(time.Millisecond) {
		found := false
		ss.proxy.loopForClient(id).runSync(func(l *loop) {
			s := shadow.findSession(l, id)
			if found = s != nil; found && s.isQuiescent() {
				c, _ = l.detachSession(s)
			}
		})
		for n, _ := sys.Read(shadow.clientFD, b); n > 0; n, _ = sys.Read(shadow.clientFD, b) {
			if messages = append(messages, b[:n]...); c.Form == nil && len(messages) > ss.proxy.maxOutputBytes {
				return c, messages
			}
		}
		if c.Form != nil || !found || time.Now().After(ss.deadline) {
			return c, messages
		}
	}
}
