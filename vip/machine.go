// Package vip gives several nodes a common address, which one of them has at any time. It speaks
// VRRP, compatible with keepalived on the wire, on Linux only.
//
// In this package, master and backup are the roles of VRRP. The master of Redis is always called
// the Redis master.
//
// These invariants always hold:
//
//   - The addresses are on the interface only while the router is Master and their lease is
//     fresh.
//   - The lease is refreshed right before a master's advertisements, and at no other time.
//   - The addresses are announced whenever they are added. Their clients' connections are closed
//     before they are removed, unless another node has taken over the clients.
//   - A Barred node is never master, whatever its priority. VRRP has no majority, so without
//     this rule both sides of a partition would have a master.
//
// The lease limits how long a dead or frozen master keeps the addresses: for its lifetime plus
// up to a second. It does not rule out two masters for a moment.
//
// # Reading order
//
//	machine.go           the states and the inputs of the machine
//	timers.go            when it acts
//	fitness.go           how well the node can serve, and what follows from that
//	action.go            the outputs of the machine
//
// Around the machine, with sockets and goroutines:
//
//	routers_linux.go     what other packages call
//	router_linux.go      runs one machine and carries out its actions
//	socket_linux.go      sends and receives advertisements; packet.go encodes them
//	lease_linux.go       keeps the addresses on the interface, through link_linux.go
package vip

import (
	"fmt"
	"net/netip"
	"slices"
	"time"

	"holdfast/config"
)

// State is the state of a router.
type State string

// The states of RFC 9568 6.4, and Fault from keepalived: an obstacle keeps the router from being
// master, so it takes no part in the election.
//
//	           the node's fitness      the master is silent, resigns,
//	           is known                or has the lower priority
//	Initialize ----------------> Backup -------------------------> Master
//	    |                        ^  |  ^                            |  |
//	    |                        |  |  +----------------------------+  |
//	    |   an obstacle appears  |  |    a better master is heard, or  |
//	    |   or disappears        |  v    the addresses are lost        |
//	    +----------------------> Fault <-------------------------------+
//
// With priority 255 a router becomes Master instead of Backup. After shutdown it is in
// Initialize.
const (
	Initialize State = "initialize" // not yet known whether this node is fit, or shut down
	Backup     State = "backup"
	Master     State = "master"
	Fault      State = "fault"
)

// machine decides whether this node is master of one instance. Its inputs are advertisements,
// the fitness, the state of the interface and its addresses, and the time; its outputs are
// actions. It has no socket, clock or goroutine, and the same inputs give the same outputs. Only
// one goroutine uses it.
//
// It follows RFC 9568 6.4 (RFC 3768 6.4 in version 2) with keepalived's preempt delay. It does
// more where clients would otherwise keep sending to the previous master: a router that yields
// sends a last advertisement, and a master announces the addresses along with its
// advertisements.
type machine struct {
	vip    config.VIP
	source netip.Addr // breaks ties between equal priorities
	now    time.Time  // of the current input

	state   State
	since   time.Time
	why     string // reason for the state
	stopped bool

	// Obstacles to taking part in the election.
	fitness   Fitness
	told      bool      // whether the fitness is known
	linkFault string    // why the interface cannot be used; "" if it can
	broken    string    // error of a failed action; "" if there is none
	mended    time.Time // when broken is cleared

	local   bool      // whether prefer_local_master counts
	localAt time.Time // when local changes; zero: it does not

	// For state Backup.
	heard     time.Time     // start of the current wait for the master
	resigned  bool          // the master has resigned
	interval  time.Duration // between the master's advertisements (RFC 9568 6.1: Active_Adver_Interval)
	claimed   time.Duration // interval in the last advertisement
	plea      plea          // of the master
	preemptAt time.Time     // preempt_delay: a master of lower priority is left alone until then; zero: none was heard
	modest    bool          // has left the addresses to another node, and does not preempt
	courteous bool          // asks a living master for the addresses before taking them
	asked     time.Time     // when it asked for them; zero: it has not

	// For state Master.
	advertised, advertAt  time.Time // last and next advertisement
	announced, announceAt time.Time // last announcement, and a postponed one (zero: none)
	rival                 peer      // another master, while it is heard
	rivalSince            time.Time
	stranger              string     // hardware address of another machine that has answered for an address; "": none has
	before                netip.Addr // the master that has left the addresses to this node; invalid: none has

	peer    peer // the other router that was heard last
	entered map[State]int
	alarms  map[string]int // count by name
	actions []action       // to be returned for the current input
}

// peer is another router of the instance.
type peer struct {
	addr     netip.Addr // invalid: none
	priority int
	heard    time.Time
}

// newMachine returns a machine in Initialize, where it stays until the node's fitness is known.
// The interface counts as usable until link reports a fault.
func newMachine(v config.VIP, source netip.Addr, now time.Time) *machine {
	return &machine{
		vip: v, source: source, now: now,
		state: Initialize, since: now, why: "not known yet whether this node is fit",
		interval: time.Duration(v.AdvertInterval),
		entered:  make(map[State]int),
		alarms:   map[string]int{twoOwners: 0, duplicate255: 0, strayAddress: 0, addressList: 0},
	}
}

// tick handles the passing of time. It must be called at the time that next returns, and may be
// called at any other.
func (m *machine) tick(now time.Time) []action {
	m.at(now)
	return m.settle()
}

// settle ends the handling of an input: it does what is due and returns all actions.
func (m *machine) settle() []action {
	if !m.stopped {
		m.expire()
	}
	actions := m.actions
	m.actions = nil
	return actions
}

// hear handles an accepted advertisement.
func (m *machine) hear(now time.Time, from netip.Addr, a advert) []action {
	m.at(now)
	a.interval = m.credible(a.interval)
	m.peer = peer{from, a.priority, now}
	if a.priority == ownsAlways && m.vip.Priority == ownsAlways {
		m.raise(duplicate255, fmt.Sprintf("%v has priority 255 too; only one router of an instance may", from))
	}
	m.compareAddresses(from, a.addresses)
	switch m.state {
	case Backup:
		m.heed(from, a.priority)
		m.follow(a)
	case Master:
		m.contend(from, a)
	}
	return m.settle()
}

// compareAddresses raises an alarm if another router has other addresses. The election ignores
// that, so an address that the master lacks is on no node.
func (m *machine) compareAddresses(from netip.Addr, theirs []netip.Addr) {
	without := func(all, others []netip.Addr) []netip.Addr {
		return slices.DeleteFunc(slices.Clone(all), func(a netip.Addr) bool { return slices.Contains(others, a) })
	}
	there, here := without(theirs, m.vip.Addresses), without(m.vip.Addresses, theirs)
	if len(theirs) > 0 && len(there)+len(here) > 0 {
		m.raise(addressList, fmt.Sprintf("%v advertises other addresses (only there: %v, only here: %v), and only those of the owner are served: "+
			"configure the same on all nodes, or another router_id if that node belongs to another group", from, there, here))
	}
}

// longest limits another router's interval to this multiple of the node's own, until a second
// advertisement confirms it. In version 3 a single advertisement silences a backup for three of
// its intervals, which may be two minutes.
const longest = 10

func (m *machine) credible(interval time.Duration) time.Duration {
	again := interval == m.claimed
	m.claimed = interval
	if most := longest * m.own(); interval > most && !again {
		return most
	}
	return interval
}

// ownsAlways is the priority of a router that becomes master without waiting for the others.
const ownsAlways = 255

// follow handles a master's advertisement in state Backup (RFC 9568 6.4.2).
func (m *machine) follow(a advert) {
	if a.priority == resigning {
		m.heard, m.resigned = m.now, true
		return
	}
	lower := a.priority < m.priority()
	switch {
	case !lower:
		m.preemptAt = time.Time{}
	case m.preemptAt.IsZero():
		m.preemptAt = m.now.Add(time.Duration(m.vip.PreemptDelay))
	}
	if !lower || !m.vip.Preempt || m.modest || m.now.Before(m.preemptAt) {
		m.wait(a.interval)
	}
}

// contend handles another router's advertisement in state Master (RFC 9568 6.4.3).
func (m *machine) contend(from netip.Addr, a advert) {
	switch {
	case from == m.before && m.now.Sub(m.since) < m.own():
		// It was sent before that node left the addresses, and read late.
	case a.priority == resigning:
		m.assert()
	case a.priority > m.priority():
		m.yield(a, fmt.Sprintf("yields to %v, which has priority %d", from, a.priority))
	case a.priority == m.priority() && from.Compare(m.source) > 0:
		m.yield(a, fmt.Sprintf("yields to %v, which has the same priority %d and the greater address", from, a.priority))
	default:
		m.watch(from, a)
		m.assert()
	}
}

// yield leaves the addresses to another master. The last advertisement follows their removal: it
// makes the other master announce them. Without it keepalived would not, and clients that have
// this node in their ARP cache would keep sending to it.
func (m *machine) yield(a advert, why string) {
	m.do(leave)
	m.do(drop)
	m.say(m.priority())
	m.becomeBackup(a.interval, why)
}

// watch raises an alarm if another master that should yield remains for longer than one of its
// intervals. Until then it may not have received this node's advertisements.
func (m *machine) watch(from netip.Addr, a advert) {
	if patience := 3 * max(a.interval, m.own()); m.rival.addr != from || m.now.Sub(m.rival.heard) > patience {
		m.rivalSince = m.now
	}
	m.rival = m.peer
	if m.now.Sub(m.rivalSince) >= max(a.interval, m.own()) {
		m.raise(twoOwners, fmt.Sprintf("%v, which has priority %d, also owns the addresses: that node does not receive the adverts of this one, or rejects them", from, a.priority))
	}
}

// fit handles the node's fitness.
func (m *machine) fit(now time.Time, f Fitness) []action {
	m.at(now)
	f = f.withStanding()
	before := m.priority()
	closes := m.state == Master && f.Standing == Closed && m.fitness.Standing != Closed
	m.fitness, m.told = f, true
	if m.plea.from.IsValid() {
		m.weigh()
	}
	switch {
	case closes: // any other node serves better, and if there is none, nothing is lost
		m.release()
		m.becomeBackup(m.own(), f.Why)
		m.resigned = true
	case m.state == Master && f.Standing != Barred && m.priority() != before:
		m.advertise()
	}
	switch {
	case m.state == Initialize || m.state == Fault: // the addresses do not depend on it yet
		m.local, m.localAt = f.LocalMaster, time.Time{}
	case m.local == f.LocalMaster:
		m.localAt = time.Time{}
	case m.localAt.IsZero():
		m.localAt = now.Add(settle)
	}
	return m.settle()
}

// inherit makes this process continue as master for the previous process, which has just stopped
// and left the addresses on the interface.
func (m *machine) inherit(now time.Time) []action {
	m.at(now)
	if !m.told {
		m.fitness, m.told = Fitness{Standing: Able, Proved: now}, true // until the real fitness is known
	}
	m.becomeMaster("goes on for the process before, which owned the addresses")
	return m.settle()
}

// depart makes a master leave the addresses to another node, which continues with its clients
// unless p.Ending closes their connections first. If it continues with them, the last
// advertisement has the normal priority, so that the other backups wait until that node has the
// addresses. If it never takes them, the election decides.
func (m *machine) depart(now time.Time, p Parting) []action {
	m.at(now)
	if m.state == Master {
		last := m.priority()
		if p.Ending {
			last = resigning
			m.do(leave)
		}
		m.do(drop)
		m.say(last)
		m.becomeBackup(m.own(), "has left the addresses to another node")
		m.modest = p.Modest
	}
	return m.settle()
}

// assume makes a backup master at once, because the previous master has left the addresses to
// it.
func (m *machine) assume(now time.Time, why string) []action {
	m.at(now)
	if m.state == Backup {
		m.becomeMaster(why)
		m.before = m.peer.addr
	}
	return m.settle()
}

// link handles the state of the interface: why it cannot be used, or "" if it can. A master
// announces the addresses on every report that it can, because the interface may have been down
// in between.
func (m *machine) link(now time.Time, fault string) []action {
	m.at(now)
	m.linkFault = fault
	if fault == "" && m.state == Master {
		m.announce()
	}
	return m.settle()
}

// appeared handles an address that was added to the interface, but not by a take. A master
// announces it; in any other state it is removed.
func (m *machine) appeared(now time.Time, addr netip.Addr) []action {
	m.at(now)
	if m.state == Master {
		m.announce()
	} else {
		m.raise(strayAddress, fmt.Sprintf("%v was put on %s by another program, while this node is %s; holdfast removes it", addr, m.vip.Interface, m.state))
		m.do(drop)
	}
	return m.settle()
}

// doubled handles another interface of this machine that has one of the addresses, too. This may
// be intended (LVS), so the address stays there.
func (m *machine) doubled(now time.Time, name string) []action {
	m.at(now)
	m.raise(strayAddress, fmt.Sprintf("%s also has one of the addresses, so this machine answers for it while another node owns it: "+
		"remove it there, or set net.ipv4.conf.%s.arp_ignore to 1", name, m.vip.Interface))
	return m.settle()
}

// answered handles what a search for strangers has found: the hardware address of another machine
// that has one of the addresses, or "". The one who had the addresses before may still answer
// once.
func (m *machine) answered(now time.Time, mac string) []action {
	m.at(now)
	if mac != "" && mac == m.stranger && m.state == Master {
		m.raise(strayAddress, fmt.Sprintf("the machine with the hardware address %s has one of the addresses, too, and takes clients away: remove it there", mac))
	}
	m.stranger = mac
	return m.settle()
}

// lost handles an address that was removed from the interface, but not by a drop.
func (m *machine) lost(now time.Time, addr netip.Addr) []action {
	m.at(now)
	if m.state == Master {
		m.release()
		m.becomeBackup(m.own(), fmt.Sprintf("%v is gone from %s, and not by this node", addr, m.vip.Interface))
	}
	return m.settle()
}

// slept handles a pause of this process that was longer than the lease. Another router may be
// master by now.
func (m *machine) slept(now time.Time, gap time.Duration) []action {
	m.at(now)
	switch m.state {
	case Master:
		m.release()
		m.becomeBackup(m.own(), fmt.Sprintf("stood still for %v, longer than the lease lasts", gap.Round(time.Millisecond)))
	case Backup:
		m.wait(m.interval)
	}
	return m.settle()
}

// failed handles an action that could not be carried out. A master that cannot hold the
// addresses or send advertisements leaves them to other routers, and takes part in the election
// again later.
func (m *machine) failed(now time.Time, err error) []action {
	m.at(now)
	if m.state == Master {
		m.broken, m.mended = err.Error(), now.Add(mend)
	}
	return m.settle()
}

// shutdown ends the machine. A master releases the addresses first. No actions follow.
func (m *machine) shutdown(now time.Time) []action {
	m.at(now)
	if !m.stopped {
		if m.state == Master {
			m.release()
		}
		m.stopped = true
		m.become(Initialize, "shut down")
	}
	return m.settle()
}

// release resigns and gives up the addresses, so that a backup takes over without delay.
func (m *machine) release() {
	m.do(leave)
	m.say(resigning)
	m.do(drop)
}

// obstacle returns why the router cannot take part in the election; "" if it can.
func (m *machine) obstacle() string {
	switch {
	case m.linkFault != "":
		return m.linkFault
	case m.broken != "":
		return m.broken
	case m.fitness.Standing == Barred:
		return m.fitness.Why
	}
	return ""
}

// stand enters Fault when there is an obstacle, and leaves it when there is none. It leaves
// Initialize once the fitness is known.
func (m *machine) stand() {
	if !m.told {
		return
	}
	switch why := m.obstacle(); {
	case why != "" && m.state == Fault:
		m.why = why
	case why != "":
		m.becomeFault(why)
	case m.state == Initialize || m.state == Fault:
		m.start()
	}
}

// start begins to take part in the election (RFC 9568 6.4.1).
func (m *machine) start() {
	if m.vip.Priority == ownsAlways {
		m.becomeMaster("owns whenever it can, having priority 255")
		return
	}
	m.becomeBackup(m.own(), "fit, and listens whether another owns the addresses")
}

func (m *machine) becomeBackup(interval time.Duration, why string) {
	m.preemptAt, m.plea = time.Time{}, plea{}
	m.wait(interval)
	m.become(Backup, why)
}

func (m *machine) becomeMaster(why string) {
	m.modest, m.before = false, netip.Addr{}
	m.do(take)
	m.proclaim()
	m.advertised, m.advertAt = m.now, m.now.Add(m.own())
	m.announce()
	m.become(Master, why)
}

// becomeFault releases the addresses at once: a master that cannot serve must not wait for a
// better one.
func (m *machine) becomeFault(why string) {
	if m.state == Master {
		m.release()
	}
	m.become(Fault, why)
}

func (m *machine) become(s State, why string) {
	m.state, m.since, m.why = s, m.now, why
	m.entered[s]++
	m.actions = append(m.actions, action{kind: enter, state: s, why: why})
}

// opening returns why a backup becomes master.
func (m *machine) opening() string {
	silent := m.now.Sub(m.heard).Round(time.Millisecond)
	switch {
	case !m.peer.addr.IsValid():
		return fmt.Sprintf("no other was heard for %v", silent)
	case m.resigned:
		return fmt.Sprintf("%v resigned", m.peer.addr)
	case m.peer.heard.After(m.heard):
		return fmt.Sprintf("has priority %d, and %v, which owned the addresses, has %d", m.priority(), m.peer.addr, m.peer.priority)
	}
	return fmt.Sprintf("%v, which owned the addresses, was not heard for %v", m.peer.addr, silent)
}
