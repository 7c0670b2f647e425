package health

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"holdfast/config"
	"holdfast/proxy"
	"holdfast/sentinel"
	"holdfast/vip"
)

// Fitness tells the virtual routers how well this node can serve clients, and whether the Redis
// master runs here. Only its own goroutine judges.
type Fitness struct {
	group *sentinel.Group
	proxy func() proxy.Stats
	alive func(context.Context) error
	tell  func(name string, f vip.Fitness)
	asked <-chan struct{}
	stuck atomic.Pointer[error] // why the loops do not answer, set by watch; nil: they do

	judges []*judge
	own    map[netip.Addr]bool // addresses of this machine
	looked time.Time           // when own was last read
	woken  chan struct{}       // receives a value when a View has changed
}

// Intervals for checks that no event triggers.
const (
	lookEvery    = 100 * time.Millisecond
	addressEvery = time.Second
	aliveEvery   = time.Second
	// aliveWithin is how long a loop may take for one round, which normally takes milliseconds.
	// It equals the lifetime of a lease that is not renewed: whatever delays a loop for that
	// long on an overloaded machine also delays the lease.
	aliveWithin = 3 * time.Second
)

// NewFitness creates a Fitness for the routers of these instances. grace returns how long
// clients wait for a master before their commands are refused, given the time in which the
// Sentinels notice its death. alive is Proxy.Alive, asked is Routers.Asked. Run's goroutine
// calls tell for every change; it must not block.
func NewFitness(instances []config.VIP, grace func(downAfter time.Duration) time.Duration, group *sentinel.Group, proxy func() proxy.Stats,
	alive func(context.Context) error, asked <-chan struct{}, tell func(name string, f vip.Fitness)) *Fitness {
	f := &Fitness{group: group, proxy: proxy, alive: alive, asked: asked, tell: tell, woken: make(chan struct{}, 1)}
	for _, v := range instances {
		f.judges = append(f.judges, &judge{vip: v.Name, addresses: v.Addresses, grace: grace})
	}
	return f
}

// Run judges until ctx ends: at once when a View changes, and every 100 ms.
func (f *Fitness) Run(ctx context.Context) {
	var following sync.WaitGroup
	defer following.Wait()
	for _, m := range f.group.Stats().Masters {
		following.Go(func() { f.follow(ctx, f.group.Tracker(m.View.Name)) })
	}
	following.Go(func() { f.watch(ctx) })
	tick := time.NewTicker(lookEvery)
	defer tick.Stop()
	for {
		f.look(time.Now())
		select {
		case <-ctx.Done():
			return
		case <-f.woken:
		case <-f.asked:
			f.prove()
		case <-tick.C:
		}
	}
}

// follow wakes Run at each new View of one master, until ctx ends.
func (f *Fitness) follow(ctx context.Context, t *sentinel.Tracker) {
	for {
		v := t.View()
		select {
		case f.woken <- struct{}{}:
		default: // woken already
		}
		select {
		case <-v.Superseded():
		case <-ctx.Done():
			return
		}
	}
}

// watch checks that the loops are alive, until ctx ends.
func (f *Fitness) watch(ctx context.Context) {
	tick := time.NewTicker(aliveEvery)
	defer tick.Stop()
	for {
		bounded, cancel := context.WithTimeout(ctx, aliveWithin)
		err := f.alive(bounded)
		cancel()
		switch {
		case ctx.Err() != nil:
			return // cancelled, which says nothing about the loops
		case err != nil:
			f.stuck.Store(&err)
		default:
			f.stuck.Store(nil)
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}

// prove requests a probe of every master: the owner on another node cannot serve, and this node
// takes over if it can.
func (f *Fitness) prove() {
	for _, m := range f.group.Stats().Masters {
		t := f.group.Tracker(m.View.Name)
		t.Doubt(t.View(), "the owner of a virtual address does not reach it")
	}
}

func (f *Fitness) look(now time.Time) {
	if now.Sub(f.looked) >= addressEvery {
		f.own, f.looked = ownAddresses(), now
	}
	masters, traffic := f.group.Stats().Masters, f.proxy()
	for _, j := range f.judges {
		verdict, ok := j.verdict(now, f.stuck.Load(), masters, traffic, f.own)
		if verdict = withFit(verdict, j.told); ok && verdict != j.told {
			j.told = verdict
			f.tell(j.vip, verdict)
		}
	}
}

// ownAddresses returns the addresses of all interfaces. If they cannot be read, there are none,
// so that the master counts as remote.
func ownAddresses() map[netip.Addr]bool {
	own := make(map[netip.Addr]bool)
	list, _ := net.InterfaceAddrs()
	for _, a := range list {
		if n, ok := a.(*net.IPNet); ok {
			ip, _ := netip.AddrFromSlice(n.IP)
			own[ip.Unmap()] = true
		}
	}
	return own
}

// arrival is how long a starting process has to become fit before it is reported as unfit, so
// that not every start raises an alarm.
const arrival = 5 * time.Second

// passing is how long the signs of a minority partition may come from a slow machine, if
// clients were served before. Meanwhile nothing is written, and that is soon over, whereas
// releasing the addresses would close every client.
const passing = time.Second

// judge decides how well this node serves clients that connect to the addresses of one
// instance. Only the listeners on these addresses count, with their masters. It has no clock
// and no goroutine.
//
// During a failover no node reaches a master. Moving the addresses then would close every
// client, which is what holdfast avoids in a failover. The routers take care of that: a node
// that is Helpless gives the addresses only to one that proves to do better.
type judge struct {
	vip       string
	addresses []netip.Addr
	grace     func(downAfter time.Duration) time.Duration

	begun    time.Time // the first call; zero: none yet
	spoken   bool      // there has been a verdict
	helpless time.Time // since when clients cannot be served; zero: they can
	local    bool      // whether the masters ran here when they last all served
	told     vip.Fitness
}

// verdict returns the present judgement; ok is false if there is none yet.
func (j *judge) verdict(now time.Time, stuck *error, masters []sentinel.MasterStats, traffic proxy.Stats, own map[netip.Addr]bool) (f vip.Fitness, ok bool) {
	if j.begun.IsZero() {
		j.begun = now
	}
	listeners := slices.DeleteFunc(slices.Clone(traffic.Listeners), func(l proxy.ListenerStats) bool { return !j.serves(l) })
	masters = slices.DeleteFunc(slices.Clone(masters), func(m sentinel.MasterStats) bool {
		return !slices.ContainsFunc(listeners, func(l proxy.ListenerStats) bool { return l.Master == m.View.Name })
	})
	f.Standing, f.Why = standing(now, stuck, masters, listeners, traffic.Masters)
	switch {
	case f.Standing > vip.Helpless:
		j.helpless = time.Time{}
		f.Proved = reached(masters)
		j.local = allOn(own, masters)
	case j.helpless.IsZero():
		j.helpless = now
	}
	if f.Standing == vip.Barred && j.helpless.After(j.begun) && now.Sub(j.helpless) < passing {
		f.Standing = vip.Helpless
	}
	f.Waits = f.Standing == vip.Helpless && now.Sub(j.helpless) < j.grace(slowest(masters))
	f.LocalMaster = j.local && f.Standing >= vip.Helpless
	j.spoken = j.spoken || f.Standing > vip.Helpless || now.Sub(j.begun) >= arrival
	return f, j.spoken
}

// serves reports whether clients of the addresses reach this listener.
func (j *judge) serves(l proxy.ListenerStats) bool {
	at, err := netip.ParseAddrPort(l.Address)
	return err != nil || at.Addr().IsUnspecified() || slices.Contains(j.addresses, at.Addr().Unmap())
}

// standing returns how well clients are served here, and why not better.
func standing(now time.Time, stuck *error, masters []sentinel.MasterStats, listeners []proxy.ListenerStats, clients []proxy.MasterStats) (s vip.Standing, why string) {
	s = vip.Able
	worse := func(than vip.Standing, format string, args ...any) {
		if than < s {
			s, why = than, fmt.Sprintf(format, args...)
		}
	}
	if stuck != nil {
		worse(vip.Closed, "%v", *stuck)
	}
	for _, l := range listeners {
		if !l.Bound {
			worse(vip.Closed, "listener %s is not bound: %s", l.Address, dash(l.Error))
		}
	}
	for _, m := range masters {
		name, few := m.View.Name, m.SightedSentinels < m.NeededSentinels
		sight := fmt.Sprintf("%d of %d Sentinels answer and %d are needed", m.SightedSentinels, m.KnownSentinels, m.NeededSentinels)
		switch {
		case m.CutOff != "":
			worse(vip.Barred, "master %s: %s", name, m.CutOff)
		case !m.View.Serving() && few:
			worse(vip.Barred, "master %s is not served (%s), and %s: another side of a partition may have a new one", name, m.View.State, sight)
		case !m.View.Serving():
			worse(vip.Helpless, "master %s is not served (%s): %s", name, m.View.State, m.Reason)
		case now.Sub(m.Reached) > unreached, !m.Suspected.IsZero() && now.Sub(m.Suspected) > unanswered:
			worse(vip.Helpless, "master %s is not reached from this node: %s", name, m.LastProbe)
		case few:
			worse(vip.Lesser, "master %s: %s", name, sight)
		case m.LoginRefused: // which some clients may need
			worse(vip.Lesser, "master %s: %s", name, m.LastProbe)
		}
		if i := slices.IndexFunc(clients, func(c proxy.MasterStats) bool { return c.Name == name && c.Barred }); i >= 0 {
			worse(vip.Helpless, "master %s: clients cannot be attached: %s", name, clients[i].Trouble)
		}
	}
	return s, why
}

// A master is probed every second, and at once when clients get no answers from it. In both
// cases it has this long to answer.
const (
	unanswered = 300 * time.Millisecond
	unreached  = time.Second + unanswered
)

// reached returns when every master had last answered this node.
func reached(masters []sentinel.MasterStats) (first time.Time) {
	for _, m := range masters {
		if first.IsZero() || m.Reached.Before(first) {
			first = m.Reached
		}
	}
	return first
}

// slowest returns how long the Sentinels need to notice the death of a master; the longest such
// time.
func slowest(masters []sentinel.MasterStats) (longest time.Duration) {
	for _, m := range masters {
		longest = max(longest, m.DownAfter)
	}
	return longest
}

// allOn reports whether all masters are at these addresses.
func allOn(own map[netip.Addr]bool, masters []sentinel.MasterStats) bool {
	for _, m := range masters {
		at, err := netip.ParseAddrPort(m.View.Master)
		if err != nil || !own[at.Addr().Unmap()] {
			return false
		}
	}
	return len(masters) > 0
}
