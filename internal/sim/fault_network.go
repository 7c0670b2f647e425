//go:build sim

package sim

import (
	"slices"
	"time"

	"holdfast/internal/sim/redismodel"
	"holdfast/internal/sim/simnet"
)

// someConn returns a connection of a node, usually of the master, or nil.
func (w *world) someConn() *redismodel.Conn {
	n := simnet.Pick(w.rand, w.master(), w.master(), w.someNode())
	if conns := n.Conns(); n.Responsive() && len(conns) > 0 {
		return simnet.Pick(w.rand, conns...)
	}
	return nil
}

func (w *world) injectConnKill() bool {
	switch c := w.someConn(); {
	case c == nil:
		return false
	case w.rand.OneIn(3) && w.master().Responsive():
		w.net.Logf("fault", "%s closes all connections", w.master().Host.Name)
		w.master().KillClients()
	default:
		w.net.Logf("fault", "%v closes the connection from %v", c.Socket.LocalAddr(), c.Socket.RemoteAddr())
		c.Kill()
	}
	w.disturb(killed)(time.Second)
	return true
}

// injectLostReply makes a node close a connection right after it has run a command, or in the middle
// of the reply. Sometimes the node dies too.
func (w *world) injectLostReply() bool {
	w.afterExecution = func(cmd *command, run *execution) {
		if w.winding || !cmd.large && !w.rand.OneIn(10) {
			return
		}
		w.afterExecution = nil
		w.net.Logf("fault", "%s closes the connection of %s", run.node.Host.Name, cmd.token())
		w.disturb(killed)(time.Second)
		delay := w.rand.Between(0, 4*w.network.Latency)
		if len(run.Reply) < 1<<10 {
			delay = 0
			run.Conn.Socket.Close() // the node writes replies only after the commands
		}
		w.net.After(delay, func() {
			if run.Conn.Kill(); w.rand.OneIn(4) {
				w.injectKill(run.node)
			}
		})
	}
	return true
}

// injectHalfReply makes a node close a connection during the next reply that is too large to buffer.
func (w *world) injectHalfReply() bool {
	w.afterExecution = func(cmd *command, run *execution) {
		if w.winding || len(run.Reply) < 100<<10 {
			return
		}
		w.afterExecution = nil
		w.net.After(w.rand.Between(4*w.network.Latency, 20*w.network.Latency), func() {
			w.net.Logf("fault", "%s closes the connection of %s", run.node.Host.Name, cmd.token())
			w.disturb(killed)(time.Second)
			run.Conn.Kill()
		})
	}
	return true
}

// injectBlackhole drops the packets of one connection. That counts as a partition until holdfast's
// end is closed.
func (w *world) injectBlackhole() bool {
	c := w.someConn()
	if c == nil {
		return false
	}
	w.net.Logf("fault", "all packets between %v and %v are lost", c.Socket.LocalAddr(), c.Socket.RemoteAddr())
	c.Socket.Blackhole()
	end := w.disturb(partitioned)
	var poll func()
	poll = func() {
		switch peer := c.Socket.Peer(); {
		case peer.Closed():
			end(time.Second)
		case w.winding && peer.Unacked() == 0: // an idle connection would only fail at its next use
			peer.Break()
			end(time.Second)
		default:
			w.net.After(watchInterval, poll)
		}
	}
	poll()
	return true
}

// minority is a partition that leaves the holdfasts and the master without the replicas and without
// most Sentinels.
type minority struct {
	master *node // nil if there is no such partition
	since  time.Duration
}

// cut is where a partition divides the network.
type cut int

const (
	masterFromHoldfast cut = iota
	holdfastFromSentinels
	masterFromNode
	anyHostAlone
	minoritySide
	masterAlone
)

func (w *world) injectPartition() bool { return w.partition(cut(w.rand.IntN(int(masterAlone) + 1))) }

func (w *world) partition(where cut) bool { return w.partitionFor(where, w.faultLength()) }

func (w *world) partitionFor(where cut, d time.Duration) bool {
	if w.disturbed(partitioned, w.net.Now()) {
		return false
	}
	var nodes, sentinels, holdfasts []*simnet.Host
	for _, n := range w.nodes {
		nodes = append(nodes, n.Host)
	}
	for _, s := range w.sentinels {
		sentinels = append(sentinels, s.Host)
	}
	for _, h := range w.holdfasts {
		holdfasts = append(holdfasts, h.host)
	}
	master := []*simnet.Host{w.master().Host}
	side, rest := master, slices.Concat(nodes, sentinels, holdfasts)
	switch where {
	case masterFromHoldfast:
		rest = holdfasts[:1]
	case holdfastFromSentinels:
		side, rest = holdfasts[:1], sentinels[w.rand.IntN(len(sentinels)):]
	case masterFromNode:
		rest = []*simnet.Host{w.someNode().Host}
	case anyHostAlone:
		side = []*simnet.Host{simnet.Pick(w.rand, rest...)}
	case minoritySide:
		side, d = slices.Concat(master, holdfasts, sentinels[:len(sentinels)/2]), d+4*time.Second
		if w.healthy() {
			w.minority = minority{w.master(), w.net.Now()}
		}
	}
	for _, a := range side {
		for _, b := range rest {
			if !slices.Contains(side, b) {
				w.net.Logf("fault", "partition between %s and %s for %v", a.Name, b.Name, d)
				w.net.Partition(a, b)
			}
		}
	}
	end := w.disturb(partitioned)
	w.net.After(d, func() {
		w.net.Logf("fault", "the partition ends")
		w.net.Heal()
		w.minority = minority{}
		end(d + 2*time.Second) // the retransmission timeout has grown by then
	})
	return true
}
