//go:build sim

package sim

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"holdfast/config"
	"holdfast/internal/sim/redismodel"
	"holdfast/internal/sim/sentinelmodel"
	"holdfast/internal/sim/simnet"
)

const (
	ms         = time.Millisecond
	masterName = "m"
	firstPort  = 7000 // of holdfast's listeners
)

// settings is everything that a seed chooses before the start.
type settings struct {
	network  simnet.Options
	redis    redismodel.Options
	sentinel sentinelmodel.Options

	nodes, sentinels, holdfasts, clients int

	logins           bool // the nodes require a login
	minReplicas      int  // min-replicas-to-write
	serveStaleData   bool
	preferredReplica bool // the last node has a better replica-priority
	hiddenReplica    bool // the last node has replica-announced no
	largeValues      bool
	hotKey           bool // most commands use one key
	subscribers      bool // clients of role: replica subscribe, and most others publish
	slowReaders      bool // all clients often stop reading, and holdfast has little memory for their replies
	impatient        bool // all clients leave if a reply takes long

	operations   []operation // if set, the clients use only these and reads
	losesNothing bool        // every listener confirms reads and writes with all replicas

	loops     int
	maxWait   string
	sections  []string // of holdfast's configuration, as YAML
	listeners []string // keys of each listener, as YAML

	secondListener string // likewise for a second master; "" if there is none

	switchovers bool // most planned failovers use holdfast switchover
	requests    bool // failover.on_crash: request

	focus           string
	faults          []fault
	faultInFailover bool          // each planned failover gets a fault
	firstFailover   time.Duration // the time of the first attempt
	failoverGap     time.Duration // the longest time between two attempts to start a planned failover
	duration        time.Duration // how long faults are injected
	faultGap        time.Duration // the longest time between two faults
}

func chooseSettings(seed uint64) settings {
	r := simnet.NewRand(seed, "settings")
	s := settings{
		network: simnet.Options{Seed: seed, Latency: simnet.Pick(r, 50*time.Microsecond, 300*time.Microsecond, ms), SplitOneIn: simnet.Pick(r, 0, 3, 10),
			LoopBuffer: simnet.Pick(r, 100, 512, 16<<10, 0, 0), LateOneIn: simnet.Pick(r, 0, 30, 300), LateBy: 2 * ms},
		redis: redismodel.Options{SyncDelay: simnet.Pick(r, 0, 100*ms, 600*ms), LoadTime: simnet.Pick(r, ms, 50*ms, 400*ms)},
		sentinel: sentinelmodel.Options{Name: masterName, DownAfter: simnet.Pick(r, 500*ms, time.Second, 3*time.Second), FailoverTimeout: simnet.Pick(r, 2*time.Second, 4*time.Second),
			Period: simnet.Pick(r, 100*ms, 100*ms, 200*ms, time.Second), HelloDelay: simnet.Pick(r, 20*ms, 20*ms, 20*ms, 500*ms), ConvertAfter: simnet.Pick(r, 200*ms, 200*ms, 200*ms, 2*time.Second)},
		nodes: simnet.Pick(r, 2, 2, 3, 3, 3, 4, 5), sentinels: simnet.Pick(r, 1, 3), holdfasts: simnet.Pick(r, 1, 1, 1, 2), clients: 3 + r.IntN(8),
		logins: r.OneIn(3), serveStaleData: !r.OneIn(4), preferredReplica: r.OneIn(8),
		firstFailover: simnet.Pick(r, 500*ms, 500*ms, 500*ms, 3*time.Second), loops: simnet.Pick(r, 1, 1, 2),
		duration: r.Between(6*time.Second, 14*time.Second), faultGap: simnet.Pick(r, 300*ms, 700*ms, 1500*ms, 4*time.Second),
	}
	s.sentinel.Quorum = s.sentinels/2 + 1
	s.largeValues = r.OneIn(2) && (s.network.LoopBuffer == 0 || s.network.LoopBuffer > 1<<10) // small buffers would take too many steps
	if r.OneIn(8) {
		s.minReplicas = 1
	}
	for i := range 1 + r.IntN(3) {
		s.listeners = append(s.listeners, s.chooseListener(r, i == 0))
	}
	s.faults, s.failoverGap = chooseFaults(r), min(s.faultGap, simnet.Pick(r, 200*ms, 4*time.Second))
	s.maxWait = simnet.Pick(r, "0", "150ms", "700ms", "2s", "2s", "auto", "auto")
	f := chooseFocus(r)
	s.focus = f.name
	f.apply(&s, r)
	s.chooseFailurePolicies(r)
	s.chooseFailFast(seed)
	s.chooseCheckPolicies(simnet.NewRand(seed, "check_master"))
	s.hiddenReplica = s.nodes > 2 && (r.OneIn(8) || s.switchovers && r.OneIn(3))
	if r.OneIn(8) {
		s.addSecondMaster(r)
	}
	maxBytes, clientBuffer := simnet.Pick(r, "64KiB", "256MiB", "256MiB"), simnet.Pick(r, "4KiB", "1MiB")
	if s.slowReaders {
		maxBytes, clientBuffer = "64KiB", "4KiB"
	}
	s.sections = []string{
		fmt.Sprintf("hold: {max_wait: %s, max_bytes: %s}", s.maxWait, maxBytes),
		fmt.Sprintf("failover: {release: %s, reissue_blocking: %t, demote_old_master: %t, fence_timeout: %s%s}",
			simnet.Pick(r, config.Confirmed, config.Promoted), !r.OneIn(3), r.OneIn(3), simnet.Pick(r, "2s", "5s"), s.onCrash()),
		fmt.Sprintf("limits: {loops: ${LOOPS}, client_buffer: %s, replay_bytes: %s}", clientBuffer, simnet.Pick(r, "4KiB", "1MiB", "1MiB")),
	}
	return s
}

// chooseFailurePolicies gives some listeners on_failure: close.
func (s *settings) chooseFailurePolicies(r *simnet.Rand) {
	closes := r.OneIn(11)
	for i := range s.listeners {
		if closes && !r.OneIn(4) {
			s.listeners[i] += ", on_failure: close"
		}
	}
}

// chooseCheckPolicies gives some listeners check_master: idle.
func (s *settings) chooseCheckPolicies(r *simnet.Rand) {
	for i, keys := range s.listeners {
		if r.OneIn(4) && !strings.Contains(keys, "mode: tunnel") && !strings.Contains(keys, "role: replica") {
			s.listeners[i] += ", check_master: idle"
		}
	}
}

// onCrash returns what settings.requests adds to the section failover.
func (s *settings) onCrash() string {
	if s.requests {
		return ", on_crash: request"
	}
	return ""
}

func (s *settings) chooseListener(r *simnet.Rand, mustWrite bool) string {
	if r.OneIn(12) {
		return "mode: tunnel"
	}
	mode := simnet.Pick(r, config.Shared, config.Shared, config.Dedicated)
	keys := []string{"mode: " + string(mode)}
	add := func(oneIn int, choices ...string) bool {
		chosen := r.OneIn(oneIn)
		if chosen {
			keys = append(keys, simnet.Pick(r, choices...))
		}
		return chosen
	}
	if s.logins {
		add(2, "trust: true", "password: "+listenerPassword)
	}
	add(6, "max_wait: 0", "max_wait: 400ms", "max_wait: 5s")
	if !mustWrite && add(6, "role: replica", "role: replica, consistency: eventual") {
		return strings.Join(keys, ", ")
	}
	if mode == config.Shared {
		add(3, "reads: replicas", "reads: replicas", "reads: replicas", "reads: replicas, consistency: eventual")
	}
	if !strings.Contains(keys[len(keys)-1], "consistency") {
		add(4, "consistency: strong")
	}
	if add(3, "acknowledge: 1", s.someAcknowledge(r), "acknowledge: all") {
		add(2, "acknowledge_timeout: 200ms", "acknowledge_timeout: 2s")
		add(3, "acknowledge_without: continue")
	}
	add(12, "max_unreplicated: 500ms")
	return strings.Join(keys, ", ")
}

// someAcknowledge asks for a number of confirmations that a healthy cluster can give.
func (s *settings) someAcknowledge(r *simnet.Rand) string {
	return fmt.Sprint("acknowledge: ", 1+r.IntN(min(2, s.nodes-1)))
}

// yaml returns the configuration of a holdfast process.
func (s *settings) yaml(host *simnet.Host, sentinels []string, password string, loops int) string {
	lines := []string{fmt.Sprintf("sentinel: {addresses: [%s]}", strings.Join(sentinels, ", "))}
	if s.logins {
		lines = append(lines, fmt.Sprintf("redis: {username: %s, password: %s}", holdfastUser, password))
	}
	lines = append(append(lines, s.sections...), "listeners:")
	for i, keys := range s.listeners {
		lines = append(lines, fmt.Sprintf("  - {address: %s, master: %s, %s}", host.Addr(uint16(firstPort+i)), masterName, keys))
	}
	if s.secondListener != "" {
		lines = append(lines, s.secondListenerYAML(host))
	}
	return strings.ReplaceAll(strings.Join(lines, "\n"), "${LOOPS}", fmt.Sprint(loops))
}

// trace describes the settings that are not part of holdfast's configuration.
func (s *settings) trace(n *simnet.Net) {
	net, sen := s.network, s.sentinel
	var faults []string
	for _, f := range s.faults {
		faults = append(faults, f.name)
	}
	n.Logf("config", "seed %d: %d nodes, %d Sentinels, %d holdfasts, %d clients", net.Seed, s.nodes, s.sentinels, s.holdfasts, s.clients)
	n.Logf("config", "network: latency %v, one write in %d is split, buffers %d, one system call in %d is late", net.Latency, net.SplitOneIn, net.LoopBuffer, net.LateOneIn)
	n.Logf("config", "Redis: sync delay %v, load time %v, min-replicas-to-write %d, replica-serve-stale-data %t, unequal priorities %t, hidden replica %t",
		s.redis.SyncDelay, s.redis.LoadTime, s.minReplicas, s.serveStaleData, s.preferredReplica, s.hiddenReplica)
	n.Logf("config", "Sentinel: down-after %v, failover-timeout %v, period %v, hello delay %v, converts after %v", sen.DownAfter, sen.FailoverTimeout, sen.Period, sen.HelloDelay, sen.ConvertAfter)
	n.Logf("config", "faults: %s; focus: %s", strings.Join(faults, ", "), cmp.Or(s.focus, "none"))
}
