//go:build sim

package sim

import (
	"slices"
	"strconv"
	"time"

	"holdfast/internal/sim/redismodel"
	"holdfast/internal/sim/simnet"
	"holdfast/internal/testkit/respclient"
)

// nodeFault records a fault of n that lasts for d, and then calls undo. n.endFault ends it earlier.
func (w *world) nodeFault(n *node, c cause, d time.Duration, undo func()) {
	n.faulty = true
	end := w.disturb(c)
	var timer *simnet.Timer
	n.endFault = func() {
		timer.Stop()
		undo()
		w.recordConditions() // the next fault may come before the next sample
		n.faulty = false
		end(w.redis.LoadTime + time.Second)
	}
	timer = w.net.After(d, n.endFault)
}

func (w *world) injectKill(n *node) bool {
	if n.faulty {
		return false
	}
	d := w.faultLength()
	data := simnet.Pick(w.rand, redismodel.AppendOnly, redismodel.AppendOnly, redismodel.Snapshot, redismodel.Snapshot, redismodel.Empty)
	w.killNode(n, d, data)
	if w.rand.OneIn(2) && slices.ContainsFunc(w.faults, func(f fault) bool { return f.name == "reload" }) {
		w.injectAfter(w.rand.Between(0, d), (*world).injectReload)
	}
	for _, other := range w.nodes {
		if other.Responsive() && w.rand.OneIn(2) {
			other.Save()
		}
	}
	return true
}

// killNode kills n, and starts it again after d.
func (w *world) killNode(n *node, d time.Duration, data redismodel.Data) {
	w.net.Logf("fault", "kill %s for %v", n.Host.Name, d)
	n.Kill()
	n.killedAt, n.killedWithIDs = w.net.Now(), n.ReplicationIDs()
	w.nodeFault(n, killed, d, func() {
		n.term++
		n.restartedInTerm, n.restartedWith = n.term, data
		n.Start(data)
	})
}

// injectKillDuringLag kills the master while clients have seen writes that no replica has.
func (w *world) injectKillDuringLag() bool {
	master := w.master()
	if !w.healthy() {
		return false
	}
	for _, n := range w.nodes {
		if n != master {
			w.setLag(n, w.rand.Between(100*ms, 400*ms), time.Second)
		}
	}
	w.hurryClients(400 * ms)
	w.injectAfter(w.rand.Between(100*ms, 400*ms), func(w *world) bool { return w.injectKill(master) })
	return true
}

func (w *world) injectShortFreeze() bool {
	return w.injectFreeze(w.master(), w.rand.Between(0, 400*ms))
}

func (w *world) injectFreeze(n *node, d time.Duration) bool {
	if n.faulty {
		return false
	}
	w.net.Logf("fault", "freeze %s for %v", n.Host.Name, d)
	n.Freeze()
	w.nodeFault(n, unsettled, d, n.Thaw)
	return true
}

func (w *world) injectPause() bool {
	n, d := w.master(), w.rand.Between(0, 600*ms)
	if n.faulty || !n.IsMaster() {
		return false
	}
	w.net.Logf("fault", "pause the writes of %s for %v", n.Host.Name, d)
	n.PauseWrites(d)
	w.nodeFault(n, unsettled, d, func() {})
	return true
}

func (w *world) injectSlowScript() bool {
	n, d := w.master(), w.rand.Between(ms, 400*ms)
	if n.faulty {
		return false
	}
	w.net.Logf("fault", "a script blocks %s for %v", n.Host.Name, d)
	w.sendDirectly(n, respclient.Request("EVAL", redismodel.ScriptSlowSet, "1", "slow", "v", strconv.FormatInt(d.Milliseconds(), 10)))
	w.nodeFault(n, unsettled, d+10*ms, func() {})
	return true
}

func (w *world) injectDemotion() bool {
	n, other, d := w.master(), w.someNode(), w.rand.Between(0, 300*ms)
	if n.faulty || other == n || !w.healthy() {
		return false
	}
	w.net.Logf("fault", "make %s a replica of %s for %v", n.Host.Name, other.Host.Name, d)
	n.ReplicaOf(other.Addr())
	w.nodeFault(n, unsettled, d, func() {
		if w.master() == n && w.cluster.Current() == nil {
			n.ReplicaOf("")
		}
	})
	return true
}

func (w *world) injectMaxClients() bool {
	n, d := w.someNode(), w.faultLength()
	if n.faulty {
		return false
	}
	limit := max(1, len(n.Conns())+w.rand.IntN(3))
	w.net.Logf("fault", "maxclients of %s is %d for %v", n.Host.Name, limit, d)
	n.SetConfig("maxclients", strconv.Itoa(limit))
	w.nodeFault(n, unsettled, d, func() { n.SetConfig("maxclients", "10000") })
	return true
}

func (w *world) injectLag(longest time.Duration) bool {
	return w.setLag(w.someNode(), w.rand.Between(ms, longest), w.rand.Between(time.Second, 6*time.Second))
}

func (w *world) setLag(n *node, lag, d time.Duration) bool {
	if n.lag > 0 {
		return false
	}
	w.net.Logf("fault", "%s lags by %v for %v", n.Host.Name, lag, d)
	n.lag = lag
	n.SetLag(lag)
	end := func(time.Duration) {}
	if lag > harmlessLag {
		end = w.disturb(lagging)
	}
	w.net.After(d, func() {
		n.lag = 0
		n.SetLag(200 * time.Microsecond)
		end(2 * lag)
	})
	return true
}

func (w *world) injectSentinelFault() bool {
	if w.disturbed(eventsLost, w.net.Now()) {
		return false
	}
	victims, d, end := w.sentinels, w.faultLength(), w.disturb(eventsLost)
	switch f := w.cluster.Current(); {
	case f != nil && w.rand.OneIn(2):
		victims = append(victims[:0:0], f.Leader)
	case !w.rand.OneIn(3):
		victims = victims[w.rand.IntN(len(victims)):][:1]
	}
	how := simnet.Pick(w.rand, "is killed", "is killed", "is frozen", "closes its connections", "delays its events")
	if how == "is killed" && len(victims) == len(w.sentinels) && !w.disturbed(outage, w.net.Now()) && w.healthy() && w.allServing() {
		d += 4 * time.Second // until their reports are out of date
		w.aloneSince = w.net.Now()
		w.net.After(d, func() { w.aloneSince = never })
	}
	for _, s := range victims {
		w.net.Logf("fault", "%s %s (%v)", s.Host.Name, how, d)
		switch how {
		case "is killed":
			s.Kill()
			w.net.After(d, s.Start)
		case "is frozen":
			s.Freeze()
			w.net.After(d, s.Thaw)
		case "closes its connections":
			s.CloseConns()
		default:
			s.DelayEvents(w.rand.Between(0, 800*ms))
			w.net.After(d, func() { s.DelayEvents(0) })
		}
	}
	w.net.After(d, func() { end(3 * time.Second) }) // holdfast reconnects with a backoff
	return true
}

// injectFullSync breaks the link of a replica that is further behind than the master's backlog.
func (w *world) injectFullSync() bool {
	master, replica := w.master(), w.someNode()
	if !w.healthy() || replica == master || !w.setLag(replica, 200*ms, time.Second) {
		return false
	}
	w.net.Logf("fault", "make %s need a full sync", replica.Host.Name)
	w.hurryClients(time.Second)
	end := w.disturb(killed)
	master.SetConfig("repl-backlog-size", "1")
	w.net.After(300*ms, func() { w.sendDirectly(master, respclient.Request("CLIENT", "KILL", "TYPE", "replica")) })
	w.net.After(time.Second, func() {
		master.SetConfig("repl-backlog-size", "1048576")
		end(w.redis.SyncDelay + w.redis.LoadTime + time.Second)
	})
	return true
}

// injectStoppedReplicas freezes all replicas, usually for longer than max_unreplicated.
func (w *world) injectStoppedReplicas() bool {
	if !w.healthy() {
		return false
	}
	d := w.rand.Between(300*ms, 3*time.Second)
	for _, n := range w.nodes {
		if n != w.master() {
			w.injectFreeze(n, d)
		}
	}
	return true
}

// injectFullMaster closes the connections that have no subscription, and leaves no room for new ones.
func (w *world) injectFullMaster() bool {
	n, d := w.master(), w.rand.Between(100*ms, time.Second)
	if n.faulty {
		return false
	}
	w.net.Logf("fault", "%s keeps only its subscribers, and is full for %v", n.Host.Name, d)
	for _, c := range n.Conns() {
		if !c.Subscribed() && slices.ContainsFunc(w.holdfasts, func(h *holdfast) bool { return h.bySocket[c.Socket.Peer()] != nil }) {
			c.Kill()
		}
	}
	w.disturb(killed)(time.Second)
	n.SetConfig("maxclients", strconv.Itoa(max(1, len(n.Conns()))))
	w.nodeFault(n, unsettled, d, func() { n.SetConfig("maxclients", "10000") })
	return true
}
