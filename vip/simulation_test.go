package vip

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"strings"
	"testing"
	"time"

	"holdfast/config"
)

// simulation models several routers on one link. Each has a kernel that expires the lease and
// queues packets while the process is frozen. Clients follow the last announcement.
type simulation struct {
	t            *testing.T
	rng          *rand.Rand
	seed         uint64
	now          time.Time
	start        time.Time
	nodes        []*simNode
	inFlight     []simPacket
	clientTarget *simNode  // the node to which clients send
	healthySince time.Time // since when all nodes are connected and running; zero if they are not
	overlap      time.Duration
	misdirected  time.Duration // how long clients have been sending to the wrong node
	trace        strings.Builder
}

// simNode is one simulated node: the process and its kernel.
type simNode struct {
	*simulation
	m              *machine
	partitioned    bool      // cut off from all other nodes and the clients
	frozen         bool      // the process is not running
	expiresAt      time.Time // when the kernel removes the addresses; zero if they are absent
	refreshedAt    time.Time // last refresh, as known to the process
	lifetime       time.Duration
	queue          []simPacket
	removalPending bool // the kernel has removed the addresses, and the process has not seen the event yet
}

// simPacket is an advert or an announcement in transit.
type simPacket struct {
	arrivesAt time.Time
	from, to  *simNode // to is nil for an announcement, which goes to the clients
	advert    advert
}

const networkDelay = time.Millisecond

func newSimulation(t *testing.T, seed uint64) *simulation {
	sim := &simulation{t: t, rng: rand.New(rand.NewPCG(seed, 1)), seed: seed, start: time.Unix(1e9, 0)}
	sim.now, sim.healthySince = sim.start, sim.start
	v := newScenario(t).vip
	v.Preempt = sim.rng.IntN(2) == 0
	if sim.rng.IntN(2) == 0 {
		v.Version = 3
		v.AdvertInterval = config.Duration([]time.Duration{100 * time.Millisecond, time.Second, 3 * time.Second}[sim.rng.IntN(3)])
	}
	samePriority := sim.rng.IntN(4) == 0
	for i := range 2 + sim.rng.IntN(2) {
		v.Priority = 100
		if !samePriority {
			v.Priority = []int{1, 100, 254}[i]
		}
		n := &simNode{simulation: sim, m: newMachine(v, letterAddr(string(rune('A'+i))), sim.now)}
		n.lifetime = max((3*n.m.advertInterval() - time.Second).Truncate(time.Second), time.Second)
		sim.nodes = append(sim.nodes, n)
	}
	for _, n := range sim.nodes {
		n.apply(n.m.onFitness(sim.now, Fitness{Standing: Able, Proved: sim.now}))
	}
	return sim
}

// owners returns the nodes whose kernel has the addresses.
func (sim *simulation) owners() (all []*simNode) {
	for _, n := range sim.nodes {
		if !n.expiresAt.IsZero() {
			all = append(all, n)
		}
	}
	return all
}

func (n *simNode) name() string { return fmt.Sprint(n.m.source) }

func (sim *simulation) tracef(format string, args ...any) {
	fmt.Fprintf(&sim.trace, "%8.1f ms: %s\n", float64(sim.now.Sub(sim.start))/1e6, fmt.Sprintf(format, args...))
}

func (sim *simulation) fatalf(format string, args ...any) {
	sim.t.Helper()
	sim.t.Fatalf("seed %d, preempt %v, interval %v: %s\n%s", sim.seed, sim.nodes[0].m.vip.Preempt, sim.nodes[0].m.advertInterval(), fmt.Sprintf(format, args...), sim.trace.String())
}

// apply runs the machine's actions, like router.apply.
func (n *simNode) apply(actions []action) {
	for i := 0; i < len(actions); i++ {
		switch a := actions[i]; a.kind {
		case actionAddAddrs:
			n.refreshLease()
		case actionRefreshLease:
			if gap := n.now.Sub(n.refreshedAt); gap > n.lifetime {
				actions, i = n.m.onStall(n.now, gap), -1
				continue
			}
			n.refreshLease()
		case actionSendAdvert:
			for _, to := range n.nodes {
				if to != n {
					n.inFlight = append(n.inFlight, simPacket{n.now.Add(networkDelay), n, to, a.advert})
				}
			}
		case actionAnnounce:
			n.inFlight = append(n.inFlight, simPacket{arrivesAt: n.now.Add(networkDelay), from: n})
		case actionRemoveAddrs:
			n.expiresAt = time.Time{}
		case actionEnterState, actionAlarm:
			n.tracef("%s: %v", n.name(), a)
		}
	}
}

// refreshLease models the kernel, which counts whole seconds and removes expired addresses up to a
// second late.
func (n *simNode) refreshLease() {
	n.refreshedAt = n.now
	n.expiresAt = n.now.Add(n.lifetime + time.Duration(n.rng.Int64N(int64(time.Second))))
}

// deliver passes a packet to its receiver.
func (sim *simulation) deliver(p simPacket) {
	switch {
	case p.from.partitioned, p.to != nil && p.to.partitioned:
	case p.to == nil:
		if !p.from.expiresAt.IsZero() {
			sim.clientTarget = p.from
		}
	case p.to.frozen:
		p.to.queue = append(p.to.queue, p)
	default:
		p.to.apply(p.to.m.onAdvert(sim.now, p.from.m.source, p.advert))
	}
}

// thaw resumes a frozen process, which handles its pending inputs in random order.
func (n *simNode) thaw() {
	n.frozen = false
	inputs := []func(){
		func() { n.apply(n.m.tick(n.now)) },
		func() {
			for _, p := range n.queue {
				n.apply(n.m.onAdvert(n.now, p.from.m.source, p.advert))
			}
		},
	}
	if n.removalPending {
		inputs = append(inputs, func() { n.apply(n.m.onAddrRemoved(n.now, netip.Addr{})) })
	}
	n.rng.Shuffle(len(inputs), func(i, j int) { inputs[i], inputs[j] = inputs[j], inputs[i] })
	for _, input := range inputs {
		input()
	}
	n.queue, n.removalPending = nil, false
}

// advanceTo advances the time to end, and checks the invariants along the way.
func (sim *simulation) advanceTo(end time.Time) {
	for sim.now.Before(end) {
		deadline := end
		consider := func(t time.Time) {
			if !t.IsZero() && t.Before(deadline) {
				deadline = t
			}
		}
		for _, n := range sim.nodes {
			consider(n.expiresAt)
			if !n.frozen {
				consider(n.m.nextDeadline())
			}
		}
		for _, p := range sim.inFlight {
			consider(p.arrivesAt)
		}
		sim.measure(max(0, deadline.Sub(sim.now)))
		if deadline.After(sim.now) {
			sim.now = deadline
		}
		sim.processDue()
	}
}

// processDue handles the packets, lease expiries and timers that are due now.
func (sim *simulation) processDue() {
	packets := sim.inFlight
	sim.inFlight = nil
	for _, p := range packets {
		if p.arrivesAt.After(sim.now) {
			sim.inFlight = append(sim.inFlight, p)
		} else {
			sim.deliver(p)
		}
	}
	for _, n := range sim.nodes {
		if !n.expiresAt.IsZero() && !n.expiresAt.After(sim.now) {
			sim.tracef("%s: lease expired", n.name())
			n.expiresAt = time.Time{}
			if n.removalPending = n.frozen; !n.frozen {
				sim.fatalf("%s let its lease expire while running", n.name())
			}
		}
		if next := n.m.nextDeadline(); !n.frozen && !next.IsZero() && !next.After(sim.now) {
			n.apply(n.m.tick(sim.now))
		}
	}
}

// measure adds d to the time spent with two owners or misdirected clients, and fails if either
// exceeds its limit.
func (sim *simulation) measure(d time.Duration) {
	owners := sim.owners()
	if len(owners) > 1 {
		sim.overlap += d
	} else {
		sim.overlap = 0
	}
	if len(owners) == 1 && sim.clientTarget != owners[0] {
		sim.misdirected += d
	} else {
		sim.misdirected = 0
	}
	if sim.healthySince.IsZero() {
		sim.overlap, sim.misdirected = 0, 0
		return
	}
	// The other nodes notice a returning node at its next advert, and clients at the next
	// announcement.
	maxOverlap, maxMisdirected := 5*networkDelay, 5*networkDelay
	interval := sim.nodes[0].m.advertInterval()
	if healed := sim.now.Sub(sim.healthySince); healed < interval+announceInterval {
		maxOverlap += interval
		maxMisdirected += interval + announceInterval
	}
	if sim.overlap > maxOverlap {
		sim.fatalf("two nodes had the addresses for %v", sim.overlap)
	}
	if sim.misdirected > maxMisdirected {
		sim.fatalf("clients sent to the wrong node for %v", sim.misdirected)
	}
}

// injectFault starts or ends a random fault on a node.
func (sim *simulation) injectFault(n *simNode) {
	switch sim.rng.IntN(6) {
	case 0:
		n.partitioned = !n.partitioned
		sim.tracef("%s partitioned: %v", n.name(), n.partitioned)
	case 1:
		sim.tracef("%s frozen", n.name())
		n.frozen = true
	case 2, 3:
		if n.frozen {
			sim.tracef("%s thawed", n.name())
			n.thaw()
		}
	case 4:
		f := Fitness{
			Standing: []Standing{Barred, Closed, Helpless, Lesser, Able, Able}[sim.rng.IntN(6)], Waits: sim.rng.IntN(2) == 0,
			Proved: sim.now, Why: "test",
		}
		sim.tracef("%s has standing %d", n.name(), f.Standing)
		if !n.frozen {
			n.apply(n.m.onFitness(sim.now, f))
		}
	case 5:
		if !n.frozen && !n.expiresAt.IsZero() {
			sim.tracef("%s loses the addresses", n.name())
			n.expiresAt = time.Time{}
			n.apply(n.m.onAddrRemoved(sim.now, netip.Addr{}))
		}
	}
	faulty := 0
	for _, n := range sim.nodes {
		if n.partitioned || n.frozen {
			faulty++
		}
	}
	if faulty > 0 {
		sim.healthySince = time.Time{}
	} else if sim.healthySince.IsZero() {
		sim.healthySince = sim.now
	}
}

// After any sequence of faults, exactly one node is master and the clients know which. If
// preempt is on, it is the one with the highest priority. During the faults, there is at most
// one master while all nodes are connected and running.
func TestSimulatedFaultsConverge(t *testing.T) {
	seeds := uint64(1500)
	if testing.Short() {
		seeds = 150
	}
	for seed := range seeds {
		sim := newSimulation(t, seed)
		interval := sim.nodes[0].m.advertInterval()
		for range 12 {
			sim.advanceTo(sim.now.Add(time.Duration(sim.rng.Int64N(int64(6 * interval)))))
			sim.injectFault(sim.nodes[sim.rng.IntN(len(sim.nodes))])
		}
		sim.tracef("all faults cleared")
		for _, n := range sim.nodes {
			n.partitioned = false
			if n.frozen {
				n.thaw()
			}
			n.apply(n.m.onFitness(sim.now, Fitness{Standing: Able, Proved: sim.now}))
		}
		if sim.healthySince.IsZero() {
			sim.healthySince = sim.now
		}
		sim.advanceTo(sim.now.Add(12 * interval))
		owners, best := sim.owners(), sim.nodes[len(sim.nodes)-1]
		if len(owners) != 1 || owners[0].m.state != Master {
			sim.fatalf("%d nodes have the addresses at the end, want one master", len(owners))
		}
		if owners[0] != sim.clientTarget {
			sim.fatalf("clients do not send to the master at the end")
		}
		if sim.nodes[0].m.vip.Preempt && owners[0].m.priority() != best.m.priority() {
			sim.fatalf("%s is master at the end, want the node with the highest priority", owners[0].name())
		}
	}
}

// With an interval of a second or more, a dead or frozen master loses the addresses before another
// node takes them, provided that its adverts were received until then.
func TestSimulatedFrozenMasterIsReplaced(t *testing.T) {
	for seed := range uint64(300) {
		sim := newSimulation(t, seed)
		interval := sim.nodes[0].m.advertInterval()
		if interval < time.Second {
			continue
		}
		sim.advanceTo(sim.now.Add(8*interval + time.Duration(sim.rng.Int64N(int64(interval)))))
		dead := sim.owners()[0]
		dead.frozen = true
		sim.tracef("%s frozen", dead.name())
		sim.advanceTo(sim.now.Add(8 * interval))
		if owners := sim.owners(); len(owners) != 1 || owners[0] == dead || sim.clientTarget != owners[0] {
			sim.fatalf("no other node took over the addresses and the clients")
		}
		sim.tracef("%s thawed", dead.name())
		dead.thaw()
		sim.advanceTo(sim.now.Add(8 * interval))
	}
}
