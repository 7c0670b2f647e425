package redismodel

import (
	"slices"
	"time"

	"holdfast/internal/sim/simnet"
)

const (
	networkDelay = 200 * time.Microsecond // the default lag
	stallPoll    = 50 * time.Millisecond
)

// linkState is a replica's view of its link, as ROLE reports it.
type linkState string

const (
	linkDown      linkState = "connect"
	linkHandshake linkState = "handshake" // includes SyncDelay
	linkSyncing   linkState = "sync"
	linkUp        linkState = "connected"
)

// link is a replication connection. Each side learns separately that the other has closed it.
type link struct {
	master, replica *Node
	queue           []delivery
	timer           *simnet.Timer // the next call of deliver

	// The replica's side.
	state     linkState
	heardAt   time.Duration
	abandoned bool // the replica has closed it

	// The master's side.
	streaming bool // false until the snapshot is taken
	online    bool
	acked     int64
	ackedAt   time.Duration
	ended     bool // the master has closed it
}

// delivery is a segment or a snapshot on its way to a replica.
type delivery struct {
	due      time.Duration
	segment  *segment
	snapshot *snapshot
}

func (n *Node) linkState() linkState {
	if n.link == nil {
		return linkDown
	}
	return n.link.state
}

func (l *link) connected() bool { return l.master.Host.Reaches(l.replica.Host) }

// connectToMaster makes one attempt. If it fails, cron makes the next.
func (n *Node) connectToMaster() {
	m := n.cluster.Node(n.masterAddr)
	if m == nil {
		return
	}
	l := &link{master: m, replica: n, state: linkHandshake, heardAt: n.net.Now()}
	n.link = l
	n.after(4*networkDelay, func() {
		switch {
		case l.abandoned:
		case !l.connected() || !m.Responsive() || m.Loading() || !m.IsMaster() && !m.LinkUp():
			n.link = nil
		case n.hasPosition && m.canContinue(n.id, n.offset):
			l.syncPartially()
		default:
			l.syncFully()
		}
	})
}

func (l *link) syncPartially() {
	m, r := l.master, l.replica
	r.logf("continues from offset %d of %s", r.offset, m.Host.Name)
	m.partialSyncs++
	m.replicas = append(m.replicas, l)
	l.streaming, l.online, l.ackedAt = true, true, m.net.Now()
	l.state, r.downSince = linkUp, never
	if r.id != m.id {
		r.switchID(m.id)
	}
	if r.backlog == nil {
		r.backlog = &backlog{start: r.offset}
	}
	for _, s := range m.backlog.segments {
		if s.end > r.offset {
			l.send(delivery{segment: s})
		}
	}
}

func (l *link) syncFully() {
	m, r := l.master, l.replica
	r.logf("needs a full sync from %s", m.Host.Name)
	if m.fullSyncs++; r.hasPosition {
		if m.deniedPartialSyncs++; m.hadStream(r.id, r.offset) {
			m.backlogOverflows++
		}
	}
	if m.backlog == nil { // earlier writes have not moved the offset, so the old id must not be continued
		m.id, m.secondID, m.secondOffset, m.backlog = m.newID(), "", -1, &backlog{start: m.offset}
	}
	m.replicas = append(m.replicas, l)
	m.after(m.cluster.opts.SyncDelay, func() {
		if !l.ended && !l.abandoned {
			l.streaming, l.state, l.heardAt, m.streamDB = true, linkSyncing, m.net.Now(), -1
			l.send(delivery{snapshot: &snapshot{m.history, m.id, m.offset}})
		}
	})
}

func (l *link) send(d delivery) {
	if l.abandoned {
		return
	}
	d.due = l.replica.net.Now() + l.replica.lag
	if l.queue = append(l.queue, d); len(l.queue) == 1 {
		l.schedule(l.replica.lag)
	}
}

func (l *link) schedule(d time.Duration) {
	if l.timer.Stop(); !l.abandoned {
		l.timer = l.replica.after(d, l.deliver)
	}
}

// deliver applies what is due. The end of a load or a pause calls it again.
func (l *link) deliver() {
	r, now := l.replica, l.replica.net.Now()
	for !l.abandoned && !r.Loading() && !r.paused() && (len(l.queue) > 0 || l.ended) {
		switch {
		case !l.connected(): // a frozen master has already passed its stream to the kernel
			l.schedule(stallPoll)
			return
		case len(l.queue) == 0:
			r.loseLink()
			return
		case l.queue[0].due > now:
			l.schedule(l.queue[0].due - now)
			return
		}
		d := l.queue[0]
		l.queue, l.heardAt = l.queue[1:], now
		if d.snapshot != nil {
			l.loadSnapshot(d.snapshot)
		} else {
			l.applySegment(d.segment)
		}
	}
}

func (l *link) applySegment(s *segment) {
	r := l.replica
	if s.entry != nil {
		r.replay(s.entry)
	}
	for _, m := range s.messages {
		r.deliver(m)
	}
	if s.wantsAck {
		l.sendAck()
	}
	r.forward(s)
}

func (l *link) loadSnapshot(s *snapshot) {
	r := l.replica
	r.logf("replaces its %d writes with the %d of %s", len(r.history), len(s.history), l.master.Host.Name)
	l.online, l.ackedAt = true, r.net.Now()
	r.disconnectReplicas()
	r.hasPosition, r.backlog = false, nil
	r.load(s.history, func() {
		r.logf("link is up at offset %d", s.offset)
		r.id, r.offset, r.secondID, r.secondOffset = s.id, s.offset, "", -1
		r.hasPosition, r.backlog, r.downSince = true, &backlog{start: s.offset}, never
		l.state, l.heardAt = linkUp, r.net.Now()
		l.sendAck()
		l.schedule(0)
	})
}

// sendAck is REPLCONF ACK. A partition drops it; the one of the next second replaces it.
func (l *link) sendAck() {
	m, offset := l.master, l.replica.offset
	m.after(l.replica.lag, func() {
		if !l.ended && l.connected() {
			l.acked, l.ackedAt = max(l.acked, offset), m.net.Now()
			m.serveWaits()
		}
	})
}

// closeLink closes the replica's side, and drops what it has not applied.
func (n *Node) closeLink() {
	l := n.link
	if l == nil {
		return
	}
	if l.state == linkUp {
		n.downSince = n.net.Now()
	}
	n.link, l.abandoned, l.queue = nil, true, nil
	l.timer.Stop()
	l.master.after(networkDelay, func() {
		if l.connected() { // otherwise the master's cron finds out
			l.disconnect()
		}
	})
}

func (n *Node) loseLink() {
	n.logf("link is down at offset %d", n.offset)
	n.closeLink()
	n.connectToMaster()
}

// disconnect closes the master's side. Lag counts as the master's output buffer, so only what is
// about to arrive still does.
func (l *link) disconnect() {
	m := l.master
	if l.ended {
		return
	}
	l.ended, m.replicas = true, without(m.replicas, l)
	sent := 0
	for sent < len(l.queue) && l.queue[sent].due <= m.net.Now()+networkDelay && l.connected() && !m.frozen {
		sent++
	}
	l.queue = l.queue[:sent]
	l.schedule(networkDelay)
}

func (n *Node) disconnectReplicas() {
	for _, l := range slices.Clone(n.replicas) {
		l.disconnect()
	}
}
