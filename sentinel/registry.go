package sentinel

import (
	"cmp"
	"context"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"
)

const (
	// forgetAfter is when a discovered Sentinel is dropped if no other names it any more. A
	// configured one is never dropped.
	forgetAfter = 10 * time.Minute

	// maxSentinels is how many are watched at most, whatever they say about each other.
	maxSentinels = 64
)

// peerUpdate is what a watcher has learnt about the Sentinels themselves.
type peerUpdate struct {
	via   string
	id    string
	peers []member
}

// registry is the list of watched Sentinels. It belongs to Run's goroutine.
type registry struct {
	g         *Group
	ctx       context.Context
	running   *sync.WaitGroup
	startedAt time.Time
	entries   map[string]*registryEntry // by address
	members   []member                  // as the trackers know them
}

// registryEntry is one Sentinel.
type registryEntry struct {
	member
	watcher   *watcher
	stop      context.CancelFunc
	listedAt  time.Time // when another Sentinel last named it
	repliedAt time.Time // when it last answered

	targets     []netip.AddrPort // what its address resolved to at the last review
	redialledAt time.Time
}

func (r *registry) add(s member, configured bool) {
	if r.entries[s.addr] != nil || len(r.entries) >= maxSentinels {
		return
	}
	ctx, stop := context.WithCancel(r.ctx)
	w := newWatcher(r.g, s.addr, configured)
	r.entries[s.addr] = &registryEntry{member: s, watcher: w, stop: stop, listedAt: time.Now()}
	r.running.Go(func() { w.run(ctx) })
	if !configured {
		w.log.Info().Str("id", s.id).Msg("Sentinel discovered")
	}
}

func (r *registry) drop(e *registryEntry, reason string) {
	e.stop()
	delete(r.entries, e.addr)
	e.watcher.log.Info().Str("id", e.id).Msg("Sentinel no longer watched: " + reason)
}

// publish passes on the list, and tells the trackers if it has changed.
func (r *registry) publish() {
	var watchers []*watcher
	for _, addr := range slices.Sorted(maps.Keys(r.entries)) {
		e := r.entries[addr]
		id := e.id
		e.watcher.registryID.Store(&id)
		watchers = append(watchers, e.watcher)
	}
	r.g.watchers.Store(&watchers)
	var members []member
	for _, w := range withoutAliases(watchers) {
		members = append(members, member{addr: w.addr, id: r.entries[w.addr].id, configured: w.configured})
	}
	if slices.Equal(members, r.members) {
		return
	}
	for _, t := range r.g.trackers {
		t.sendMembers(r.ctx, members)
	}
	for _, s := range members {
		w := r.entries[s.addr].watcher
		if w.pollState.Load().connected && !slices.ContainsFunc(r.members, func(old member) bool { return old.addr == s.addr }) {
			w.pollNow() // the trackers have ignored its reports so far
		}
	}
	r.members = members
}

// refreshNames has the names of Sentinels that do not answer looked up again. One that is watched by
// name is dialled at once at its new address; one that is watched by address is found there by the
// next poll of the others. It reports whether there is such a name.
func (r *registry) refreshNames() (failing bool) {
	for _, e := range r.entries {
		before, a := e.targets, e.watcher.pollState.Load()
		e.targets = r.g.resolver.dialTargets(e.addr)
		if e.watcher.isResponsive() || !a.connected && !e.watcher.lastPollFailed() {
			continue
		}
		failing = r.g.resolver.refresh(e.addr) || failing
		// A name may have another answer each time, so a new connection gets the time to succeed.
		if _, err := netip.ParseAddrPort(e.addr); err == nil || time.Since(e.redialledAt) < 2*time.Duration(r.g.conf.Timeout) {
			continue
		}
		if a.connected && !slices.Contains(e.targets, a.remote) || !a.connected && !slices.Equal(before, e.targets) {
			e.redialledAt = time.Now()
			e.watcher.redial()
		}
	}
	return failing
}

// applyPeerUpdate adds the Sentinels that one has named, and drops those that have moved or that none has
// named for long.
func (r *registry) applyPeerUpdate(s peerUpdate) {
	from := r.entries[s.via]
	if from == nil {
		return
	}
	now := time.Now()
	from.id, from.repliedAt = s.id, now
	r.dropAliases(from)
	for _, peer := range s.peers {
		if e := r.find(peer); e != nil {
			e.listedAt = now
		} else if r.canAddDiscovered(now) {
			r.add(peer, false)
		}
		r.dropMoved(peer)
	}
	for _, e := range r.entries {
		if !e.watcher.configured && now.Sub(e.listedAt) > forgetAfter {
			r.drop(e, "no other Sentinel names it any more")
		}
	}
}

// find returns the entry for a peer: the one with its address, or one with its id that answers
// at another address.
func (r *registry) find(peer member) *registryEntry {
	if e := r.entries[peer.addr]; e != nil {
		if e.id = cmp.Or(e.id, peer.id); e.id != peer.id && e.id != e.addr {
			// Another Sentinel may have got the address that the peer's name had.
			r.g.resolver.refresh(e.addr)
			r.g.resolver.refresh(peer.announced)
		}
		return e
	}
	for _, e := range r.entries {
		if peer.id != "" && e.id == peer.id && e.watcher.isResponsive() {
			return e
		}
	}
	return nil
}

// canAddDiscovered reports whether every configured Sentinel has answered or had time to. One that is
// configured by name is recognised only by its id, and must not be watched a second time at its
// address.
func (r *registry) canAddDiscovered(now time.Time) bool {
	if now.Sub(r.startedAt) > time.Duration(r.g.conf.Timeout) {
		return true
	}
	for _, e := range r.entries {
		if e.watcher.configured && e.repliedAt.IsZero() {
			return false
		}
	}
	return true
}

// dropAliases drops discovered Sentinels that turn out to be this one, which has just answered: all
// if it is configured, otherwise those that have failed.
func (r *registry) dropAliases(answered *registryEntry) {
	for _, e := range r.entries {
		if e != answered && !e.watcher.configured && e.id == answered.id && (answered.watcher.configured || e.watcher.lastPollFailed()) {
			r.drop(e, "it is "+answered.addr)
		}
	}
}

// dropMoved drops a discovered Sentinel that has failed at an address that the peer's name had
// before. It may have come back with another id.
func (r *registry) dropMoved(peer member) {
	for _, e := range r.entries {
		if e.addr != peer.addr && !e.watcher.configured && e.announced == peer.announced && e.watcher.lastPollFailed() && r.entries[peer.addr] != nil {
			r.drop(e, "it is "+peer.addr)
		}
	}
}
