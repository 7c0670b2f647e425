package sentinelmodel

import "time"

// link is what a Sentinel's PINGs have shown about a node or another Sentinel.
type link struct {
	disconnected bool
	reconnectAt  time.Duration
	pinging      bool // a PING has had no reply
	pingingSince time.Duration
	repliedAt    time.Duration
	down         bool          // s_down
	downSince    time.Duration // start of the latest s_down; 0 if there was none
}

// instance is one Sentinel's view of a node.
type instance struct {
	*server
	link
	unsent func() // a command that a partition delays
	reconf reconfState

	// These are from the last INFO.
	hasInfo       bool
	infoAt        time.Duration
	runID         string
	reportsMaster bool
	roleSince     time.Duration
	follows       string // address of its master; "" if unknown
	followsSince  time.Duration
	linkUp        bool
	linkDownFor   time.Duration
	offset        int64
	hidden        bool // replica-announced no
}

// knownPriority is Sentinel's default until the node has reported its own, which a master does not.
func (in *instance) knownPriority() int {
	if in.follows == "" {
		return 100
	}
	return in.priority
}

// ping updates l, and reports whether the other side would reply to a command now.
func (s *Sentinel) ping(l *link, reachable, running, responsive bool) bool {
	now, period := s.net.Now(), min(s.opts.Period, s.opts.DownAfter)
	if !l.disconnected || now >= l.reconnectAt {
		if reachable {
			l.disconnected = !running
		}
		if l.disconnected {
			l.reconnectAt = now + period
		}
	}
	if !l.pinging && (l.disconnected || now-l.repliedAt > period) {
		l.pinging, l.pingingSince = true, now
	}
	replies := reachable && responsive && !l.disconnected
	if l.pinging && replies {
		l.pinging, l.repliedAt = false, now
	}
	return replies
}

// updateDown sets s_down if a PING is overdue or force is set. It returns the name of the event if
// s_down has changed.
func (s *Sentinel) updateDown(l *link, force bool) string {
	down := force || l.pinging && s.since(l.pingingSince) > s.opts.DownAfter
	if s.tilt || down == l.down {
		return ""
	}
	if l.down = down; !down {
		return "-sdown"
	}
	l.downSince = s.net.Now()
	return "+sdown"
}

// monitor does the periodic work for one node.
func (s *Sentinel) monitor(in *instance) {
	reachable := s.Host.Reaches(in.host)
	replies := s.ping(&in.link, reachable, in.Running(), in.Responsive())
	wrongRole := in == s.master && !in.reportsMaster && s.since(in.roleSince) > s.opts.DownAfter+2*s.slowInfoPeriod()
	if name := s.updateDown(&in.link, wrongRole); name != "" {
		s.event(name, in)
	}
	switch command := in.unsent; {
	case command != nil && (in.down || in.disconnected):
		in.unsent = nil // Sentinel has closed that connection
	case command != nil && reachable:
		in.unsent = nil
		in.Do(command)
	case replies && (!in.hasInfo || s.since(in.infoAt) > s.infoPeriod(in)):
		s.readInfo(in)
		if in != s.master && !s.tilt {
			s.checkReplica(in)
		}
	}
}

func (s *Sentinel) slowInfoPeriod() time.Duration { return s.opts.ConvertAfter * 10 / 8 }

func (s *Sentinel) infoPeriod(in *instance) time.Duration {
	if in != s.master && (s.objectivelyDown || s.failover != nil || !in.reportsMaster && !in.linkUp) {
		return s.opts.Period
	}
	return s.slowInfoPeriod()
}

func (s *Sentinel) readInfo(in *instance) {
	now := s.net.Now()
	if in.runID != "" && in.runID != in.RunID() {
		s.event("+reboot", in)
	}
	in.hasInfo, in.infoAt, in.runID, in.linkDownFor = true, now, in.RunID(), 0
	if in.reportsMaster != in.IsMaster() {
		in.reportsMaster, in.roleSince, in.followsSince = in.IsMaster(), now, now
		name := "-role-change"
		if in.reportsMaster == (in == s.master) {
			name = "+role-change"
		}
		s.publish(name, s.describe(in)+" new reported role is "+roleName(in.reportsMaster))
	}
	if in == s.master {
		s.discoverReplicas()
	}
	if in.reportsMaster {
		return // the fields of a replica keep their last values
	}
	in.hidden = !in.Announced()
	if in.follows != in.MasterAddr() {
		in.follows, in.followsSince = in.MasterAddr(), now
	}
	if in.linkUp, in.offset = in.LinkUp(), in.Offset(); !in.linkUp {
		in.linkDownFor = in.LinkDownFor().Truncate(time.Second)
	}
}

// checkReplica acts on the INFO of a node that should be a replica.
func (s *Sentinel) checkReplica(in *instance) {
	f := s.failover
	switch {
	case in.reportsMaster && f != nil && f.state == waitPromotion && f.candidate == in:
		s.confirmPromotion(f)
	case in.reportsMaster && f != nil && f.candidate == in: // a leader never converts the replica that it has selected
	case in.reportsMaster:
		s.correct(in, "+convert-to-slave", in.roleSince, s.opts.ConvertAfter)
	case in.follows != s.master.addr:
		s.correct(in, "+fix-slave-config", in.followsSince, s.opts.FailoverTimeout)
	}
	if f != nil && in.reconf != reconfNone && !in.reportsMaster {
		s.trackReconf(f, in)
	}
}

// correct makes a node a replica of the master, if it has been wrong for long enough that a newer
// configuration would have arrived.
func (s *Sentinel) correct(in *instance, event string, wrongSince, wait time.Duration) {
	m := s.master
	masterIsSane := m.reportsMaster && !m.down && m.hasInfo && s.since(m.infoAt) < 2*s.slowInfoPeriod()
	if masterIsSane && s.since(max(wrongSince, in.downSince)) > wait {
		s.event(event, in)
		s.sendReplicaOf(in, m.addr, nil)
	}
}

// sendReplicaOf sends Sentinel's transaction of REPLICAOF and CLIENT KILL. done, which may be nil,
// is called when the node has executed it.
func (s *Sentinel) sendReplicaOf(in *instance, master string, done func()) {
	n := in.Node
	command := func() {
		if n.IsMaster() && master == "" {
			s.cluster.RepeatedPromotionAt = s.net.Now()
		}
		n.ReplicaOf(master)
		n.KillClients()
		if done != nil {
			done()
		}
	}
	if s.Host.Reaches(in.host) {
		n.Do(command)
	} else {
		in.unsent = command
	}
}
