package vip

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"holdfast/config"
)

// Routers runs all VRRP instances of this node.
type Routers struct {
	routers         []*router
	watcher         netlinkWatcher
	fitnessRequests chan struct{}
	yieldRequests   chan string
}

// FitnessRequests returns a channel that receives a value when the VRRP master on another node
// reports that it cannot serve clients. The caller should then check every Redis master immediately
// and call SetFitness.
func (rs *Routers) FitnessRequests() <-chan struct{} { return rs.fitnessRequests }

// New prepares the configured instances. Their interfaces may still be missing or down. If a
// capability is missing, the error explains how to grant it. The errors of all instances are
// returned together.
//
// closeClients is called with the addresses before they are removed, possibly from several
// goroutines. It must close the client connections to them and return within 200 ms; the router
// does not wait longer. It may be nil. The log must not block.
func New(instances []config.VIP, closeClients func([]netip.Addr), log zerolog.Logger) (*Routers, error) {
	rs := &Routers{fitnessRequests: make(chan struct{}, 1), yieldRequests: make(chan string, len(instances))}
	var errs error
	for _, v := range instances {
		r, err := newRouter(v, closeClients, log)
		if err != nil {
			errs = errors.Join(errs, fmt.Errorf("vip %s: %w", v.Name, err))
			continue
		}
		r.fitnessRequests, r.yieldRequests = rs.fitnessRequests, rs.yieldRequests
		rs.routers = append(rs.routers, r)
	}
	if errs != nil {
		for _, r := range rs.routers {
			r.link.close()
		}
		return nil, errs
	}
	rs.watcher = netlinkWatcher{routers: rs.routers, log: log}
	return rs, nil
}

// Run takes part in the elections until ctx is done, and then releases the addresses within about
// 200 ms: it closes the client connections, resigns and removes the addresses. It returns once the
// notify commands have finished. It must be called only once.
func (rs *Routers) Run(ctx context.Context) {
	if len(rs.routers) == 0 {
		<-ctx.Done()
		return
	}
	var running sync.WaitGroup
	running.Go(func() { rs.watcher.run(ctx) })
	for _, r := range rs.routers {
		running.Go(func() { r.run(ctx) })
		running.Go(func() { config.FollowPassword(ctx, r.log, r.vip.Password, r.vip.PasswordFile) })
	}
	running.Wait()
}

// Pause suspends all instances, so that a new process on this machine can take them over. The
// addresses stay on the interface, and other nodes are not notified. It returns the names of the
// instances for which this node is master. The caller must then promptly call Resume or cancel
// Run's context, which in this state releases nothing. Run must be running.
func (rs *Routers) Pause() (owned []string) {
	for _, r := range rs.routers {
		isMaster := make(chan bool)
		r.pauses <- isMaster
		if <-isMaster {
			owned = append(owned, r.vip.Name)
		}
	}
	return owned
}

// Resume restarts the instances after Pause.
func (rs *Routers) Resume() {
	for _, r := range rs.routers {
		r.resume <- struct{}{}
	}
}

// EnableYieldRequests makes routers ask a live master of lower priority to yield before they
// preempt it. The returned channel receives the name of each instance whose master the caller
// should ask. Once that master has yielded, the caller must call TakeOver. EnableYieldRequests must
// be called before Run.
func (rs *Routers) EnableYieldRequests() <-chan string {
	for _, r := range rs.routers {
		r.machine.requestsYield = true
	}
	return rs.yieldRequests
}

// Yield makes this node give up the addresses of an instance to another node immediately. It
// reports whether this node was master.
func (rs *Routers) Yield(name string, opts YieldOptions) (wasMaster bool) {
	rs.callRouter(name, func(r *router) {
		wasMaster = r.machine.state == Master
		r.apply(r.machine.onYield(time.Now(), opts))
	})
	return wasMaster
}

// TakeOver makes this node master of an instance immediately, after the previous master has yielded
// to it. It reports whether this node is master now.
func (rs *Routers) TakeOver(name, reason string) (isMaster bool) {
	rs.callRouter(name, func(r *router) {
		r.apply(r.machine.onTakeOver(time.Now(), reason))
		isMaster = r.machine.state == Master
	})
	return isMaster
}

// callRouter runs fn in the named router's goroutine and waits for it. It does nothing if the
// router does not accept the call within closeClientsTimeout, as when it has stopped or is paused.
func (rs *Routers) callRouter(name string, fn func(*router)) {
	for _, r := range rs.routers {
		if r.vip.Name != name {
			continue
		}
		done := make(chan struct{})
		select {
		case r.calls <- func() { fn(r); r.publishStats(); close(done) }:
			<-done
		case <-time.After(closeClientsTimeout):
		}
	}
}

// Inherit sets the instances for which the old process was master, as returned by its Pause. It
// must be called before Run.
func (rs *Routers) Inherit(owned []string) {
	for _, r := range rs.routers {
		r.inheriting = slices.Contains(owned, r.vip.Name)
	}
}

// SetFitness sets how well this node could serve the clients of the named instance. Until the first
// call the instance stays out of the election, unless it was inherited. A master that is Barred or
// Closed releases the addresses immediately; one that is Helpless asks other nodes to take over if
// they can serve better. SetFitness never blocks, and any goroutine may call it, at any rate.
func (rs *Routers) SetFitness(name string, f Fitness) {
	for _, r := range rs.routers {
		if r.vip.Name == name {
			r.setFitness(f)
		}
	}
}

// Stats returns the state of all instances, in configuration order. It costs one atomic load per
// instance.
func (rs *Routers) Stats() []Stats {
	all := make([]Stats, len(rs.routers))
	for i, r := range rs.routers {
		all[i] = *r.snapshot.Load()
	}
	return all
}

// publishStats updates the snapshot that Stats returns.
func (r *router) publishStats() {
	m := r.machine
	s := &Stats{
		Name: r.vip.Name, Interface: r.vip.Interface, RouterID: r.vip.RouterID, Version: r.vip.Version,
		Addresses: r.vip.Addresses, Unicast: len(r.vip.Peers) > 0,
		State: m.state, Since: m.stateSince, Why: m.reason,
		Priority: Priority{Configured: r.vip.Priority, Effective: m.priority()},
		Standing: m.fitness.Standing, Shortcoming: m.fitness.Why,
		Lease: r.lease.stats(),
		Sent:  r.sent, Received: r.received, Announced: r.announced,
		Rejected: maps.Clone(r.rejected), Failures: maps.Clone(r.failures),
		Transitions: maps.Clone(m.transitions), Alarms: maps.Clone(m.alarms),
	}
	if r.socket != nil {
		s.Source = r.socket.source.String()
	}
	if m.state == Backup {
		s.MasterDown = m.masterDownAt()
	}
	if m.lastPeer.addr.IsValid() {
		s.Peer = &Peer{Address: m.lastPeer.addr, Priority: m.lastPeer.priority, Heard: m.lastPeer.lastAdvertAt}
	}
	r.snapshot.Store(s)
}
