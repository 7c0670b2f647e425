package sentinelmodel

import (
	"fmt"
	"net"
	"time"

	"holdfast/internal/sim/simnet"
)

const (
	port = 26379

	// Sentinel chooses a frequency of 10 to 19 Hz for each tick of its timer.
	minTick = time.Second / 19
	maxTick = time.Second / 10

	// A longer gap between two ticks starts TILT mode, in which a Sentinel monitors but does not act.
	tiltTrigger = 2 * time.Second
	tiltPeriods = 30
)

// endpoint is the address of a node or a Sentinel.
type endpoint struct {
	host           *simnet.Host
	addr, ip, port string
}

func newEndpoint(h *simnet.Host, addr string) endpoint {
	ip, port, err := net.SplitHostPort(addr)
	if err != nil {
		panic(err)
	}
	return endpoint{h, addr, ip, port}
}

// process is the state of a Sentinel that all its masters share.
type process struct {
	Host *simnet.Host

	endpoint
	net      *simnet.Net
	rand     *simnet.Rand
	monitors []*Sentinel // one for each master

	// These are saved in sentinel.conf, and so survive a restart.
	id           string
	currentEpoch uint64

	runID           string
	running, frozen bool
	timer           *simnet.Timer
	onTick          func() // tick, allocated once
	tickedAt        time.Duration
	tilt            bool
	tiltSince       time.Duration

	conns      []*conn
	eventDelay time.Duration
}

// Sentinel is one Sentinel process with its view of one master.
type Sentinel struct {
	*process
	cluster *Cluster
	opts    *Options

	// These survive a restart.
	instances   []*instance // the master and its known replicas
	master      *instance
	peers       []*peer
	configEpoch uint64
	votedEpoch  uint64
	removed     bool

	objectivelyDown bool
	votedFor        *Sentinel
	failover        *Failover     // the one that it leads or wants to lead
	nextAttemptAt   time.Duration // no automatic failover starts before this

	monitoredAt, discoveredAt time.Duration // see LackedMaster and LackedReplicas
}

// Addr returns the address on which the Sentinel listens.
func (s *Sentinel) Addr() string { return s.addr }

// Running reports whether the process exists. It may be frozen.
func (s *Sentinel) Running() bool { return s.running }

// ConfigEpoch returns the epoch of the last failover that the Sentinel knows.
func (s *Sentinel) ConfigEpoch() uint64 { return s.configEpoch }

// Start starts a killed Sentinel with its id and configuration.
func (s *Sentinel) Start() {
	if s.running {
		return
	}
	now := s.net.Now()
	s.running, s.runID, s.tickedAt, s.tilt = true, s.newID(), now, false
	for _, m := range s.monitors {
		m.resetView(m.master.server)
		for _, p := range m.peers {
			p.link = link{repliedAt: now}
		}
	}
	s.Host.Listen(port, s.accept)
	s.timer = s.net.After(s.rand.Between(0, maxTick), s.onTick)
	s.net.Logf(s.Host.Name, "Sentinel %.8s starts", s.id)
}

// Kill is SIGKILL. It ends the failover that the Sentinel leads.
func (s *Sentinel) Kill() {
	if !s.running {
		return
	}
	s.net.Logf(s.Host.Name, "Sentinel is killed")
	s.running, s.frozen = false, false
	s.timer.Stop()
	s.Host.StopListening(port)
	s.CloseConns()
	for _, m := range s.monitors {
		m.resetView(m.announcedMaster()).end()
	}
}

// Freeze is SIGSTOP. The kernel still accepts connections and data.
func (s *Sentinel) Freeze() {
	if s.Responsive() {
		s.net.Logf(s.Host.Name, "Sentinel is frozen")
		s.frozen = true
		s.timer.Stop()
	}
}

// Thaw is SIGCONT. After more than two seconds, the Sentinel enters TILT mode.
func (s *Sentinel) Thaw() {
	if !s.frozen {
		return
	}
	s.net.Logf(s.Host.Name, "Sentinel is thawed")
	s.frozen = false
	s.timer = s.net.After(s.tickedAt+minTick-s.net.Now(), s.onTick)
	for _, c := range s.conns {
		s.net.After(0, c.serve)
	}
}

// Responsive reports whether the Sentinel answers commands.
func (s *Sentinel) Responsive() bool { return s.running && !s.frozen }

func (s *Sentinel) newID() string {
	return fmt.Sprintf("%016x%016x%08x", s.rand.Uint64(), s.rand.Uint64(), s.rand.Uint32())
}

// periods scales one of Sentinel's limits, given in seconds.
func (s *Sentinel) periods(n int) time.Duration {
	return time.Duration(n) * max(s.opts.Period, maxTick)
}

func (s *Sentinel) since(t time.Duration) time.Duration { return s.net.Now() - t }

// tick does the periodic work in Sentinel's order. A failover advances by at most one state.
func (s *Sentinel) tick() {
	s.timer = s.net.After(time.Second/time.Duration(10+s.rand.IntN(10)), s.onTick)
	s.checkTilt()
	for _, m := range s.monitors {
		if !m.removed && s.Responsive() {
			m.monitorAll()
		}
	}
}

func (s *Sentinel) monitorAll() {
	s.monitor(s.master)
	if !s.tilt {
		s.checkObjectivelyDown()
		s.advanceFailover()
	}
	for _, in := range s.instances {
		if in != s.master && s.Responsive() { // OnStage may have stopped the Sentinel
			s.monitor(in)
		}
	}
	for _, p := range s.peers {
		if s.Responsive() {
			s.monitorPeer(p)
		}
	}
}

func (s *Sentinel) checkTilt() {
	switch {
	case s.since(s.tickedAt) > tiltTrigger:
		s.tilt, s.tiltSince = true, s.net.Now()
		s.publish("+tilt", "#tilt mode entered")
	case s.tilt && s.since(s.tiltSince) >= s.periods(tiltPeriods):
		s.tilt = false
		s.publish("-tilt", "#tilt mode exited")
	}
	s.tickedAt = s.net.Now()
}

// announcedMaster returns the node that GET-MASTER-ADDR-BY-NAME names. A leader announces the
// promoted replica while it still monitors the old master as its master.
func (s *Sentinel) announcedMaster() *server {
	if f := s.failover; f != nil && f.state == reconfSlaves {
		return f.candidate.server
	}
	return s.master.server
}

// switchMaster announces a new master and begins to monitor it.
func (s *Sentinel) switchMaster(to *server) {
	from := s.master
	s.publish("+switch-master", s.opts.Name+" "+from.ip+" "+from.port+" "+to.ip+" "+to.port)
	f := s.resetView(to)
	for _, in := range s.instances {
		if in != s.master {
			s.event("+slave", in)
		}
	}
	f.end()
}

// resetView forgets all that is known about the nodes. It returns the failover that this
// interrupts, if any.
func (s *Sentinel) resetView(master *server) *Failover {
	if !s.Knows(master.Node) {
		s.addInstance(master)
	}
	for _, in := range s.instances {
		*in = s.newInstance(in.server, in.server == master)
		if in.server == master {
			s.master = in
		}
	}
	for _, p := range s.peers {
		p.seesMasterDown = false
	}
	f := s.failover
	s.failover, s.objectivelyDown, s.votedFor, s.nextAttemptAt = nil, false, nil, 0
	return f
}

func (s *Sentinel) newInstance(n *server, isMaster bool) instance {
	now := s.net.Now()
	return instance{server: n, link: link{disconnected: true, pinging: true, pingingSince: now, repliedAt: now},
		reportsMaster: isMaster, roleSince: now, followsSince: now}
}
