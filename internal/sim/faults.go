//go:build sim

package sim

import (
	"slices"
	"strconv"
	"time"

	"holdfast/internal/respclient"
	"holdfast/internal/sim/redismodel"
	"holdfast/internal/sim/simnet"
)

// fault is something that happens to the cluster and ends by itself. inject reports whether the
// fault was possible at this moment.
type fault struct {
	name   string
	inject func(*world) bool
}

var (
	// Under these, a planned failover must still lose nothing.
	harmlessFaults = []fault{
		{"reload", (*world).injectReload},
		{"late loops", (*world).injectStall},
		{"freeze master", (*world).injectShortFreeze},
		{"pause writes", (*world).injectPause},
		{"slow script", (*world).injectSlowScript},
		{"kill connections", (*world).injectConnKill},
		{"small lag", func(w *world) bool { return w.injectLag(15 * ms) }},
		{"change password", (*world).injectPasswordChange},
	}
	// The first is chosen most often.
	harmfulFaults = []fault{
		{"kill master", func(w *world) bool { return w.injectKill(w.master()) }},
		{"kill master during lag", (*world).injectKillDuringLag},
		{"kill node", func(w *world) bool { return w.injectKill(w.someNode()) }},
		{"freeze node", func(w *world) bool { return w.injectFreeze(w.someNode(), w.faultLength()) }},
		{"partition", (*world).injectPartition},
		{"blackhole", (*world).injectBlackhole},
		{"lag", func(w *world) bool { return w.injectLag(400 * ms) }},
		{"Sentinel", (*world).injectSentinelFault},
		{"demote by hand", (*world).injectDemotion},
		{"maxclients", (*world).injectMaxClients},
		{"lose reply", (*world).injectLostReply},
	}
)

func faultsNamed(names ...string) (named []fault) {
	all := slices.Concat(harmlessFaults, harmfulFaults)
	for _, name := range names {
		named = append(named, all[slices.IndexFunc(all, func(f fault) bool { return f.name == name })])
	}
	return named
}

// chooseFaults returns the faults of a seed. It leaves out most of them, because each one excuses
// something that the checks would otherwise find.
func chooseFaults(r *simnet.Rand) (chosen []fault) {
	for _, f := range harmlessFaults {
		if r.OneIn(3) {
			chosen = append(chosen, f)
		}
	}
	if r.OneIn(3) {
		return chosen
	}
	for range 1 + r.IntN(3) {
		chosen = append(chosen, simnet.Pick(r, simnet.Pick(r, harmfulFaults, harmfulFaults, harmfulFaults[:1])...))
	}
	return chosen
}

// injectFaults runs the simulation with planned failovers and the seed's faults.
func (w *world) injectFaults() {
	var planFailover func()
	planFailover = func() {
		if !w.winding {
			w.startFailover()
			w.net.After(w.rand.Between(50*ms, w.failoverGap), planFailover)
		}
	}
	w.net.After(500*ms, planFailover)
	for end := w.net.Now() + w.duration; w.net.Now() < end; {
		w.net.Sleep(w.rand.Between(0, 2*w.faultGap))
		w.injectSoon(30 * ms)
	}
	w.winding = true
}

// injectSoon injects one of the seed's faults within d, while the clients are busy.
func (w *world) injectSoon(d time.Duration) {
	if len(w.faults) == 0 {
		return
	}
	w.hurryClients(d + 50*ms)
	f := simnet.Pick(w.rand, w.faults...)
	w.injectAfter(w.rand.Between(0, d), f.inject)
}

func (w *world) injectAfter(d time.Duration, inject func(*world) bool) {
	w.net.After(d, func() {
		if !w.winding && inject(w) {
			w.count("faults")
		}
	})
}

// startFailover sends SENTINEL FAILOVER. It usually waits for a healthy cluster, as an operator
// should.
func (w *world) startFailover() {
	s := simnet.Pick(w.rand, w.sentinels...)
	if w.cluster.Current() != nil || !s.Running() || !w.healthy() && !w.rand.OneIn(20) || s.Failover() != nil {
		return
	}
	w.net.Logf("fault", "SENTINEL FAILOVER on %s", s.Host.Name)
	w.hurryClients(300 * ms)
	if w.faultInFailover || w.rand.OneIn(3) {
		w.injectSoon(simnet.Pick(w.rand, 20*ms, 100*ms, 400*ms))
	}
}

func (w *world) someNode() *node         { return simnet.Pick(w.rand, w.nodes...) }
func (w *world) someHoldfast() *holdfast { return simnet.Pick(w.rand, w.holdfasts...) }

// faultLength returns a time that may be shorter or longer than the Sentinels need to react.
func (w *world) faultLength() time.Duration {
	return w.rand.Between(0, simnet.Pick(w.rand, 300*ms, 2*w.sentinel.DownAfter, 2*w.sentinel.DownAfter, 8*time.Second))
}

// nodeFault records a fault of n that lasts for d, and then calls undo.
func (w *world) nodeFault(n *node, c cause, d time.Duration, undo func()) {
	n.faulty = true
	end := w.disturb(c)
	w.net.After(d, func() {
		undo()
		n.faulty = false
		end(w.redis.LoadTime + time.Second)
	})
}

func (w *world) injectKill(n *node) bool {
	if n.faulty {
		return false
	}
	d := w.faultLength()
	data := simnet.Pick(w.rand, redismodel.AppendOnly, redismodel.AppendOnly, redismodel.Snapshot, redismodel.Snapshot, redismodel.Empty)
	w.net.Logf("fault", "kill %s for %v", n.Host.Name, d)
	n.Kill()
	w.nodeFault(n, nodeKilled, d, func() {
		if data != redismodel.AppendOnly {
			w.disturb(dataReset)(0)
		}
		n.term++
		n.Start(data)
	})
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
	c := replicaFrozen
	if n.IsMaster() {
		c = masterFrozen
	}
	w.net.Logf("fault", "freeze %s for %v", n.Host.Name, d)
	n.Freeze()
	w.nodeFault(n, c, d, n.Thaw)
	return true
}

func (w *world) injectPause() bool {
	n, d := w.master(), w.rand.Between(0, 600*ms)
	if n.faulty || !n.IsMaster() {
		return false
	}
	w.net.Logf("fault", "pause the writes of %s for %v", n.Host.Name, d)
	n.PauseWrites(d)
	w.nodeFault(n, writesPaused, d, func() {})
	return true
}

func (w *world) injectSlowScript() bool {
	n, d := w.master(), w.rand.Between(ms, 400*ms)
	if n.faulty {
		return false
	}
	w.net.Logf("fault", "a script blocks %s for %v", n.Host.Name, d)
	w.sendDirectly(n, respclient.Request("EVAL", redismodel.ScriptSlowSet, "1", "slow", "v", strconv.FormatInt(d.Milliseconds(), 10)))
	w.nodeFault(n, writesPaused, d+10*ms, func() {})
	return true
}

func (w *world) injectDemotion() bool {
	n, other, d := w.master(), w.someNode(), w.rand.Between(0, 300*ms)
	if n.faulty || other == n || !w.healthy() {
		return false
	}
	w.net.Logf("fault", "make %s a replica of %s for %v", n.Host.Name, other.Host.Name, d)
	n.ReplicaOf(other.Addr())
	w.nodeFault(n, demotedByHand, d, func() {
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
	w.nodeFault(n, nodeFull, d, func() { n.SetConfig("maxclients", "10000") })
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
	w.disturb(connsKilled)(time.Second)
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
		w.disturb(connsKilled)(time.Second)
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

func (w *world) injectReload() bool { return w.reload(w.someHoldfast(), simnet.Pick(w.rand, 1, 2)) }

func (w *world) injectStall() bool {
	p, d := w.someHoldfast().current, w.rand.Between(0, 200*ms)
	if w.rand.OneIn(3) {
		w.net.Logf("fault", "the goroutines of %s do not read for %v", p.name, d)
		p.sim.StallReaders(d)
	} else {
		p.sim.StallLoops(d, 100*ms)
	}
	w.disturb(stalled)(d + 100*ms)
	return true
}

// injectPasswordChange changes a user's password on the nodes. New connections of clients use it at
// once, and holdfast after a reload.
func (w *world) injectPasswordChange() bool {
	if !w.logins {
		return false
	}
	user, end := simnet.Pick(w.rand, holdfastUser, "alice", "bob"), w.disturb(passwordChanged)
	w.net.Logf("fault", "the password of %s changes", user)
	w.setPassword(user)
	var update func()
	update = func() {
		outdated := false
		for _, h := range w.holdfasts {
			for _, p := range h.processes {
				outdated = outdated || string(p.cfg.Redis.Password) != w.passwords[holdfastUser]
			}
			if string(h.current.cfg.Redis.Password) != w.passwords[holdfastUser] {
				w.reload(h, w.loops)
			}
		}
		if outdated && !w.shuttingDown {
			w.net.After(500*ms, update)
		} else {
			end(time.Second)
		}
	}
	w.net.After(w.rand.Between(0, time.Second), update)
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

// minority is a partition that leaves the holdfasts and the master without the replicas and without
// most Sentinels.
type minority struct {
	master *node // nil if there is no such partition
	since  time.Duration
}

func (w *world) injectPartition() bool {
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
	master, d := []*simnet.Host{w.master().Host}, w.faultLength()
	side, rest := master, slices.Concat(nodes, sentinels, holdfasts)
	switch w.rand.IntN(6) {
	case 0:
		rest = holdfasts[:1]
	case 1:
		side, rest = holdfasts[:1], sentinels[w.rand.IntN(len(sentinels)):]
	case 2:
		rest = []*simnet.Host{w.someNode().Host}
	case 3:
		side = []*simnet.Host{simnet.Pick(w.rand, rest...)}
	case 4:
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
