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

	// mostSentinels is how many are watched at most, whatever they say about each other.
	mostSentinels = 64
)

// sighting is what a watcher has learnt about the Sentinels themselves.
type sighting struct {
	via   string
	id    string
	peers []member
}

// registry is the list of watched Sentinels. It belongs to Run's goroutine.
type registry struct {
	g       *Group
	ctx     context.Context
	running *sync.WaitGroup
	began   time.Time
	entries map[string]*entry // by address
	members []member          // as the trackers know them
}

// entry is one Sentinel.
type entry struct {
	member
	watcher *watcher
	stop    context.CancelFunc
	named   time.Time // when another Sentinel last named it
	heard   time.Time // when it last answered

	targets   []netip.AddrPort // what its address resolved to at the last review
	redialled time.Time
}

func (r *registry) add(s member, given bool) {
	if r.entries[s.addr] != nil || len(r.entries) >= mostSentinels {
		return
	}
	ctx, stop := context.WithCancel(r.ctx)
	w := newWatcher(r.g, s.addr, given)
	r.entries[s.addr] = &entry{member: s, watcher: w, stop: stop, named: time.Now()}
	r.running.Go(func() { w.run(ctx) })
	if !given {
		w.log.Info().Str("id", s.id).Msg("Sentinel discovered")
	}
}

func (r *registry) drop(e *entry, why string) {
	e.stop()
	delete(r.entries, e.addr)
	e.watcher.log.Info().Str("id", e.id).Msg("Sentinel no longer watched: " + why)
}

// publish passes on the list, and tells the trackers if it has changed.
func (r *registry) publish() {
	var watchers []*watcher
	for _, addr := range slices.Sorted(maps.Keys(r.entries)) {
		e := r.entries[addr]
		id := e.id
		e.watcher.listedAs.Store(&id)
		watchers = append(watchers, e.watcher)
	}
	r.g.watchers.Store(&watchers)
	var members []member
	for _, w := range withoutAliases(watchers) {
		members = append(members, member{addr: w.addr, id: r.entries[w.addr].id, given: w.given})
	}
	if slices.Equal(members, r.members) {
		return
	}
	for _, t := range r.g.trackers {
		t.enlist(r.ctx, members)
	}
	for _, s := range members {
		w := r.entries[s.addr].watcher
		if w.asked.Load().connected && !slices.ContainsFunc(r.members, func(old member) bool { return old.addr == s.addr }) {
			w.pollNow() // the trackers have ignored its reports so far
		}
	}
	r.members = members
}

// followNames has the names of Sentinels that do not answer looked up again. One that is watched by
// name is dialled at once at its new address; one that is watched by address is found there by the
// next poll of the others. It reports whether there is such a name.
func (r *registry) followNames() (failing bool) {
	for _, e := range r.entries {
		before, a := e.targets, e.watcher.asked.Load()
		e.targets = r.g.book.targets(e.addr)
		if e.watcher.answering() || !a.connected && !e.watcher.failed() {
			continue
		}
		failing = r.g.book.recheck(e.addr) || failing
		// A name may have another answer each time, so a new connection gets the time to succeed.
		if _, err := netip.ParseAddrPort(e.addr); err == nil || time.Since(e.redialled) < 2*time.Duration(r.g.conf.Timeout) {
			continue
		}
		if a.connected && !slices.Contains(e.targets, a.remote) || !a.connected && !slices.Equal(before, e.targets) {
			e.redialled = time.Now()
			e.watcher.redial()
		}
	}
	return failing
}

// take adds the Sentinels that one has named, and drops those that have moved or that none has
// named for long.
func (r *registry) take(s sighting) {
	from := r.entries[s.via]
	if from == nil {
		return
	}
	now := time.Now()
	from.id, from.heard = s.id, now
	r.dropAliases(from)
	for _, peer := range s.peers {
		if e := r.find(peer); e != nil {
			e.named = now
		} else if r.complete(now) {
			r.add(peer, false)
		}
		r.dropMoved(peer)
	}
	for _, e := range r.entries {
		if !e.watcher.given && now.Sub(e.named) > forgetAfter {
			r.drop(e, "no other Sentinel names it any more")
		}
	}
}

// find returns the entry for a peer: the one with its address, or one with its id that answers
// at another address.
func (r *registry) find(peer member) *entry {
	if e := r.entries[peer.addr]; e != nil {
		if e.id = cmp.Or(e.id, peer.id); e.id != peer.id && e.id != e.addr {
			// Another Sentinel may have got the address that the peer's name had.
			r.g.book.recheck(e.addr)
			r.g.book.recheck(peer.announced)
		}
		return e
	}
	for _, e := range r.entries {
		if peer.id != "" && e.id == peer.id && e.watcher.answering() {
			return e
		}
	}
	return nil
}

// complete reports whether every configured Sentinel has answered or had time to. One that is
// configured by name is recognised only by its id, and must not be watched a second time at its
// address.
func (r *registry) complete(now time.Time) bool {
	if now.Sub(r.began) > time.Duration(r.g.conf.Timeout) {
		return true
	}
	for _, e := range r.entries {
		if e.watcher.given && e.heard.IsZero() {
			return false
		}
	}
	return true
}

// dropAliases drops discovered Sentinels that turn out to be this one, which has just answered: all
// if it is configured, otherwise those that have failed.
func (r *registry) dropAliases(of *entry) {
	for _, e := range r.entries {
		if e != of && !e.watcher.given && e.id == of.id && (of.watcher.given || e.watcher.failed()) {
			r.drop(e, "it is "+of.addr)
		}
	}
}

// dropMoved drops a discovered Sentinel that has failed at an address that the peer's name had
// before. It may have come back with another id.
func (r *registry) dropMoved(peer member) {
	for _, e := range r.entries {
		if e.addr != peer.addr && !e.watcher.given && e.announced == peer.announced && e.watcher.failed() && r.entries[peer.addr] != nil {
			r.drop(e, "it is "+peer.addr)
		}
	}
}
