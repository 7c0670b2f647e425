package proxy

import (
	"context"
	"encoding/json"
	"errors"
	"net/netip"
	"slices"
	"time"

	"holdfast/proxy/command"
)

// A client that only listens must miss no message on its way to another node. So that node
// subscribes first: a stand-in receives the messages there, in place of the client and with a
// pair of sockets in place of its connection. When the client comes, it gets what the stand-in has
// received, and its connection to the master. Messages that were published meanwhile come twice.

// receivesMessages reports whether the client may receive messages without sending a command.
func (s *session) receivesMessages() bool { return s.state.Subscribed() || s.state.Monitors() }

// Subscribers returns the forms of the clients that are connected to one of these addresses and
// can move once another node stands in for them (StartShadowSubscribers). They are served meanwhile.
func (p *Proxy) Subscribers(addrs []netip.Addr) (snapshots [][]byte) {
	p.runOnAllLoops(func(l *loop) {
		for s := range l.allSessions() {
			if s.receivesMessages() && !s.cannotMigrate(l.now) && slices.Contains(addrs, s.endpoints().Local.Addr()) {
				if snapshot, err := s.shadowSnapshot(); err == nil {
					snapshots, s.closure.shadowVersion, s.closure.catchUpSent = append(snapshots, snapshot), s.state.Version(), false
				}
			}
		}
	})
	return snapshots
}

// ensureCaughtUp reports whether the master was asked, on the client's own connection, for what it had
// published before the stand-in subscribed; if not, it is asked. That comes before the answer to any
// command. The client moves once it has the answer.
func (l *loop) ensureCaughtUp(s *session) bool {
	if s.closure.catchUpSent || !s.receivesMessages() || s.upstream == nil || s.state.Transient() { // a command would change that state
		return true
	}
	if s.pending == nil {
		s.closure.catchUpSent = true
		l.placement.enqueueInternal(s, cmdPing)
		l.upstreams.flush(s)
	}
	return false
}

// shadowSnapshot returns the form of the session's stand-in.
func (s *session) shadowSnapshot() ([]byte, error) {
	endpoints := s.endpoints()
	snap := sessionSnapshot{Version: snapshotVersion, Master: s.backend.master.name, ID: s.id, Authenticated: s.auth.authenticated, Access: s.auth.access, ReplyMode: s.out.replyMode,
		PinPermanent: s.pin.permanent, Pin: s.pin.reason, RelayedBy: &endpoints}
	snap.State, _ = s.state.AppendBinary(nil)
	return json.Marshal(snap)
}

// ShadowSubscribers receive messages for clients that are about to come from another node.
type ShadowSubscribers struct {
	proxy    *Proxy
	byID     map[uint64]shadowSubscriber // by the client's id
	deadline time.Time                   // when no client waits any longer for its stand-in; zero: none has come
}

type shadowSubscriber struct {
	clientFD  int // the client's end of its pair of sockets
	sessionFD int // belongs to its session
}

// StartShadowSubscribers subscribes for clients of another node, and returns when all subscriptions are made, or
// ctx ends.
func (p *Proxy) StartShadowSubscribers(ctx context.Context, snapshots [][]byte) *ShadowSubscribers {
	ss := &ShadowSubscribers{proxy: p, byID: map[uint64]shadowSubscriber{}}
	for _, snapshot := range snapshots {
		_ = ss.add(snapshot) // a client without a stand-in does not come
	}
	for len(ss.Ready()) < len(ss.byID) && ctx.Err() == nil {
		time.Sleep(time.Millisecond)
	}
	return ss
}

func (ss *ShadowSubscribers) add(snapshot []byte) error {
	snap, state, _, err := decodeSnapshot(snapshot)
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
	clientFD, sessionFD, err := socketPair()
	if err != nil {
		return err
	}
	snap.migrated = true
	if !ss.proxy.loopForClient(snap.ID).post(func(l *loop) { l.restoreSession([]int{sessionFD}, snap, lis, state, nil) }) {
		closeFD(clientFD)
		closeFD(sessionFD)
		return errShuttingDown
	}
	ss.byID[snap.ID] = shadowSubscriber{clientFD, sessionFD}
	return nil
}

// findSession returns the session of a stand-in if it is subscribed.
func (shadow shadowSubscriber) findSession(l *loop, id uint64) *session {
	if s := l.slots[shadow.sessionFD].session; s != nil && s.id == id && s.phase == phaseAttached {
		return s
	}
	return nil
}

// Ready returns the clients for which subscriptions are made.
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

// Close ends those whose clients have not come.
func (ss *ShadowSubscribers) Close() {
	for _, shadow := range ss.byID {
		closeFD(shadow.clientFD) // the session ends like any whose client has gone
	}
}

// takeOver gives the client what its stand-in has: its state, the messages and the connection to
// the master, whose descriptor is returned.
func (ss *ShadowSubscribers) takeOver(snap *sessionSnapshot) (state *command.State, upstreamFDs []int) {
	shadow, ok := ss.byID[snap.ID]
	if !ok {
		return nil, nil
	}
	delete(ss.byID, snap.ID)
	defer closeFD(shadow.clientFD)
	c, messages := ss.detach(shadow, snap.ID)
	if c.Form == nil {
		return nil, nil
	}
	closeFD(c.Files[0])
	shadowSnap, state, _, err := decodeSnapshot(c.Form)
	if err != nil || shadowSnap.Upstream == nil {
		return nil, nil
	}
	snap.Out, snap.Upstream, snap.Pin = slices.Concat(snap.Out, messages, shadowSnap.Out), shadowSnap.Upstream, shadowSnap.Pin
	return state, c.Files[1:]
}

// partialMessageTimeout is how long clients wait, all together, for the rest of messages that are just
// arriving.
const partialMessageTimeout = 400 * time.Millisecond

// detach takes a stand-in off its loop and returns what it has heard. The Client is empty if the
// stand-in has ended, or is still in the middle of a message at the end of partialMessageTimeout, or of one that is
// too large to be kept for a client.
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
		for n, _ := rawRead(shadow.clientFD, b); n > 0; n, _ = rawRead(shadow.clientFD, b) {
			if messages = append(messages, b[:n]...); c.Form == nil && len(messages) > ss.proxy.maxOutputBytes {
				return c, messages
			}
		}
		if c.Form != nil || !found || time.Now().After(ss.deadline) {
			return c, messages
		}
	}
}
