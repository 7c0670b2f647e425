// Package vip gives several nodes a shared virtual address, which one of them has at any time. It
// implements VRRP, is wire-compatible with keepalived, and works on Linux only.
//
// In this package, master and backup are the VRRP roles. The master of Redis is always called the
// Redis master. A node is a host that runs holdfast, an instance is one entry of the vip section,
// and a router is one node's participant in an instance's election.
//
// The package maintains these invariants:
//
//   - The addresses are on the interface only while the router is Master and their lease is fresh.
//   - The lease is refreshed right before a master's adverts, and at no other time.
//   - The addresses are announced whenever they are added. Client connections to them are closed
//     before they are removed, unless the clients migrate to another node.
//   - A Barred node is never master, whatever its priority. VRRP has no quorum, so without this
//     rule both sides of a partition would have a master. A node is also Barred while another
//     program has a listener's port, because clients would reach that program.
//
// The lease limits how long a dead or frozen master keeps the addresses: its lifetime plus up to a
// second. It does not rule out two masters for a short time.
//
// # Reading order
//
// The state machine:
//
//	machine.go           states and inputs
//	timers.go            timers
//	fitness.go           the node's fitness, and takeover requests
//	action.go            outputs
//
// The I/O and goroutines around it:
//
//	routers_linux.go     the public API
//	router_linux.go      runs one machine and its actions
//	socket_linux.go      sends and receives adverts; packet.go encodes them
//	lease_linux.go       keeps the addresses on the interface, using link_linux.go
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

// The states of RFC 9568 6.4, plus keepalived's Fault, in which a problem keeps the router out of
// the election.
//
//	           the node's fitness      the master is down, resigns,
//	           is known                or has a lower priority
//	Initialize ----------------> Backup -------------------------> Master
//	    |                        ^  |  ^                            |  |
//	    |                        |  |  +----------------------------+  |
//	    |   a problem appears    |  |    a better master advertises,   |
//	    |   or clears            |  v    or the addresses are lost     |
//	    +----------------------> Fault <-------------------------------+
//
// With priority 255 a router becomes Master instead of Backup. After shutdown it is in Initialize.
const (
	Initialize State = "initialize" // the fitness is not known yet, or the router has shut down
	Backup     State = "backup"
	Master     State = "master"
	Fault      State = "fault"
)

// machine is the VRRP state machine of one instance. Its inputs are adverts, the fitness, the state
// of the interface and its addresses, and the time; its outputs are actions. It is deterministic
// and has no socket, clock or goroutine. It is not safe for concurrent use.
//
// It follows RFC 9568 6.4 (RFC 3768 6.4 in version 2) with keepalived's preempt delay. Two
// additions keep clients from sending to the previous master: a master that steps down sends a last
// advert, and a master repeats its announcements along with its adverts.
type machine struct {
	vip    config.VIP
	source netip.Addr // breaks ties between equal priorities
	now    time.Time  // time of the current input

	state      State
	stateSince time.Time
	reason     string // reason for the state
	stopped    bool

	// Conditions that lead to Fault.
	fitness          Fitness
	fitnessKnown     bool
	linkProblem      string    // why the interface cannot be used; "" if it can
	actionError      string    // error of a failed action; "" if none
	actionErrorUntil time.Time // when actionError is cleared

	preferLocal         bool      // whether prefer_local_master is added to the priority
	preferLocalToggleAt time.Time // when preferLocal flips; zero if no change is pending

	// For state Backup.
	downTimerStartedAt time.Time       // start of the Master_Down timer
	masterResigned     bool            // the master has sent priority 0
	masterInterval     time.Duration   // the master's advert interval (RFC 9568 6.1: Active_Adver_Interval)
	lastAdvertInterval time.Duration   // uncapped interval in the last advert received
	takeoverRequest    takeoverRequest // from the current master
	preemptAt          time.Time       // end of preempt_delay; zero if no master of lower priority was seen
	preemptSuspended   bool            // set by a yield; lasts until this node is master again
	requestsYield      bool            // ask a live master to yield before preempting it
	yieldRequestedAt   time.Time       // zero if no yield was requested

	// For state Master.
	lastAdvertAt, nextAdvertAt     time.Time
	lastAnnounceAt, nextAnnounceAt time.Time // nextAnnounceAt is zero unless an announcement is postponed
	otherMaster                    peer      // another router that also advertises as master
	otherMasterSince               time.Time
	conflictMAC                    string     // MAC address that answered the last conflict probe; "" if none
	previousMaster                 netip.Addr // the master that yielded to this node; invalid if none

	lastPeer    peer // sender of the last accepted advert
	transitions map[State]int
	alarms      map[string]int // count by name
	actions     []action       // output of the current input
}

// peer is another router of the instance.
type peer struct {
	addr         netip.Addr // invalid if there is no peer
	priority     int
	lastAdvertAt time.Time
}

// newMachine returns a machine in Initialize, where it stays until the node's fitness is known. The
// interface counts as usable until onLinkState reports a problem.
func newMachine(v config.VIP, source netip.Addr, now time.Time) *machine {
	return &machine{
		vip: v, source: source, now: now,
		state: Initialize, stateSince: now, reason: "waiting for the first check of whether this node can serve clients",
		masterInterval: time.Duration(v.AdvertInterval),
		transitions:    make(map[State]int),
		alarms:         map[string]int{alarmTwoOwners: 0, alarmDuplicate255: 0, alarmStrayAddress: 0, alarmAddressList: 0},
	}
}

// tick runs the expired timers. It must be called at nextDeadline, and may be called at any other
// time.
func (m *machine) tick(now time.Time) []action {
	m.setTime(now)
	return m.finishInput()
}

// finishInput runs the expired timers and returns the actions for the current input.
func (m *machine) finishInput() []action {
	if !m.stopped {
		m.runTimers()
	}
	actions := m.actions
	m.actions = nil
	return actions
}

// onAdvert handles an accepted advert.
func (m *machine) onAdvert(now time.Time, from netip.Addr, a advert) []action {
	m.setTime(now)
	a.interval = m.capInterval(a.interval)
	m.lastPeer = peer{from, a.priority, now}
	if a.priority == priorityOwner && m.vip.Priority == priorityOwner {
		m.raiseAlarm(alarmDuplicate255, fmt.Sprintf("%v also has VRRP priority 255; only one node of an instance may have it, so lower the others", from))
	}
	m.compareAddresses(from, a.addresses)
	switch m.state {
	case Backup:
		m.trackTakeoverRequest(from, a.priority)
		m.onAdvertAsBackup(a)
	case Master:
		m.onAdvertAsMaster(from, a)
	}
	return m.finishInput()
}

// compareAddresses raises an alarm if another router advertises a different address list. The
// election ignores the difference, so no node serves an address that the master lacks.
func (m *machine) compareAddresses(from netip.Addr, remote []netip.Addr) {
	without := func(all, others []netip.Addr) []netip.Addr {
		return slices.DeleteFunc(slices.Clone(all), func(a netip.Addr) bool { return slices.Contains(others, a) })
	}
	onlyRemote, onlyLocal := without(remote, m.vip.Addresses), without(m.vip.Addresses, remote)
	if len(remote) > 0 && len(onlyRemote)+len(onlyLocal) > 0 {
		m.raiseAlarm(alarmAddressList, fmt.Sprintf("%v advertises different virtual addresses (only there: %v, only here: %v), and only the VRRP master's are served; "+
			"configure the same addresses on all nodes, or a different router_id if that node belongs to another group", from, onlyRemote, onlyLocal))
	}
}

// maxIntervalFactor caps another router's advert interval at this multiple of the node's own, until
// a second advert confirms it. In version 3 a single advert silences a backup for three of the
// advertised intervals, which can be two minutes.
const maxIntervalFactor = 10

func (m *machine) capInterval(interval time.Duration) time.Duration {
	confirmed := interval == m.lastAdvertInterval
	m.lastAdvertInterval = interval
	if limit := maxIntervalFactor * m.advertInterval(); interval > limit && !confirmed {
		return limit
	}
	return interval
}

// priorityOwner is the highest priority. A router that has it, which VRRP calls the address owner,
// becomes master without waiting for other routers.
const priorityOwner = 255

// onAdvertAsBackup handles a master's advert in state Backup (RFC 9568 6.4.2).
func (m *machine) onAdvertAsBackup(a advert) {
	if a.priority == priorityResign {
		m.downTimerStartedAt, m.masterResigned = m.now, true
		return
	}
	lower := a.priority < m.priority()
	switch {
	case !lower:
		m.preemptAt = time.Time{}
	case m.preemptAt.IsZero():
		m.preemptAt = m.now.Add(time.Duration(m.vip.PreemptDelay))
	}
	if !lower || !m.vip.Preempt || m.preemptSuspended || m.now.Before(m.preemptAt) {
		m.resetDownTimer(a.interval)
	}
}

// onAdvertAsMaster handles another router's advert in state Master (RFC 9568 6.4.3).
func (m *machine) onAdvertAsMaster(from netip.Addr, a advert) {
	switch {
	case from == m.previousMaster && m.now.Sub(m.stateSince) < m.advertInterval():
		// The advert was sent before that node yielded, and was read late.
	case a.priority == priorityResign:
		m.reassertMaster()
	case a.priority > m.priority():
		m.stepDown(a, fmt.Sprintf("released the virtual addresses: %v has the higher priority %d", from, a.priority))
	case a.priority == m.priority() && from.Compare(m.source) > 0:
		m.stepDown(a, fmt.Sprintf("released the virtual addresses: %v has the same priority %d and a higher IP address", from, a.priority))
	default:
		m.detectDualMaster(from, a)
		m.reassertMaster()
	}
}

// stepDown gives up the addresses to a better master. A last advert follows their removal and makes
// the other master announce them. Without it keepalived would not, and clients with this node in
// their ARP cache would keep sending here.
func (m *machine) stepDown(a advert, reason string) {
	m.emit(actionCloseClients)
	m.emit(actionRemoveAddrs)
	m.sendAdvert(m.priority())
	m.becomeBackup(a.interval, reason)
}

// detectDualMaster raises an alarm if another master that should step down is still advertising
// after a full interval. Before that, it may not have received this node's adverts yet.
func (m *machine) detectDualMaster(from netip.Addr, a advert) {
	if timeout := 3 * max(a.interval, m.advertInterval()); m.otherMaster.addr != from || m.now.Sub(m.otherMaster.lastAdvertAt) > timeout {
		m.otherMasterSince = m.now
	}
	m.otherMaster = m.lastPeer
	if m.now.Sub(m.otherMasterSince) >= max(a.interval, m.advertInterval()) {
		m.raiseAlarm(alarmTwoOwners, fmt.Sprintf("two VRRP masters: %v (priority %d) also owns the virtual addresses; it does not receive this node's adverts, or rejects them", from, a.priority))
	}
}

// onFitness handles an update of the node's fitness.
func (m *machine) onFitness(now time.Time, f Fitness) []action {
	m.setTime(now)
	f = f.withStanding()
	before := m.priority()
	justClosed := m.state == Master && f.Standing == Closed && m.fitness.Standing != Closed
	m.fitness, m.fitnessKnown = f, true
	if m.takeoverRequest.from.IsValid() {
		m.evaluateTakeoverRequest()
	}
	switch {
	case justClosed: // any other node serves better, and if there is none, nothing is lost
		m.resign()
		m.becomeBackup(m.advertInterval(), f.Why)
		m.masterResigned = true
	case m.state == Master && f.Standing != Barred && m.priority() != before:
		m.advertise()
	}
	switch {
	case m.state == Initialize || m.state == Fault: // no delay: the node is not in the election yet
		m.preferLocal, m.preferLocalToggleAt = f.LocalMaster, time.Time{}
	case m.preferLocal == f.LocalMaster:
		m.preferLocalToggleAt = time.Time{}
	case m.preferLocalToggleAt.IsZero():
		m.preferLocalToggleAt = now.Add(localMasterDelay)
	}
	return m.finishInput()
}

// onInherit makes this process master in place of the old process, which has just paused its router
// and left the addresses on the interface.
func (m *machine) onInherit(now time.Time) []action {
	m.setTime(now)
	if !m.fitnessKnown {
		m.fitness, m.fitnessKnown = Fitness{Standing: Able, Proved: now}, true // until the real fitness is known
	}
	m.becomeMaster("inherited the virtual addresses from the old process")
	return m.finishInput()
}

// onYield makes a master yield the addresses to another node. The clients migrate there, unless
// opts.Ending is set, which closes their connections first. If they migrate, the last advert has
// the normal priority, so that other backups wait until that node has the addresses. If it never
// takes them, the election decides.
func (m *machine) onYield(now time.Time, opts YieldOptions) []action {
	m.setTime(now)
	if m.state == Master {
		lastPriority := m.priority()
		if opts.Ending {
			lastPriority = priorityResign
			m.emit(actionCloseClients)
		}
		m.emit(actionRemoveAddrs)
		m.sendAdvert(lastPriority)
		m.becomeBackup(m.advertInterval(), "yielded the virtual addresses to another node")
		m.preemptSuspended = opts.Modest
	}
	return m.finishInput()
}

// onTakeOver makes a backup master immediately, because the previous master has yielded to it.
func (m *machine) onTakeOver(now time.Time, reason string) []action {
	m.setTime(now)
	if m.state == Backup {
		m.becomeMaster(reason)
		m.previousMaster = m.lastPeer.addr
	}
	return m.finishInput()
}

// onLinkState handles the state of the interface. problem is why it cannot be used, or "" if it
// can. A master announces the addresses on every report of a usable interface, because it may have
// been down in between.
func (m *machine) onLinkState(now time.Time, problem string) []action {
	m.setTime(now)
	m.linkProblem = problem
	if problem == "" && m.state == Master {
		m.announce()
	}
	return m.finishInput()
}

// onAddrAdded handles a virtual address that another process added to the interface. A master
// announces it; in any other state it is removed.
func (m *machine) onAddrAdded(now time.Time, addr netip.Addr) []action {
	m.setTime(now)
	if m.state == Master {
		m.announce()
	} else {
		m.raiseAlarm(alarmStrayAddress, fmt.Sprintf("another program added %v to %s while this node is not VRRP master (state: %s); removing it", addr, m.vip.Interface, m.state))
		m.emit(actionRemoveAddrs)
	}
	return m.finishInput()
}

// onAddrOnOtherInterface handles a virtual address found on another local interface. This may be
// intended (LVS), so the address is left there.
func (m *machine) onAddrOnOtherInterface(now time.Time, name string) []action {
	m.setTime(now)
	m.raiseAlarm(alarmStrayAddress, fmt.Sprintf("interface %s also has one of the virtual addresses, so this machine answers for it even while another node owns it; "+
		"remove it from that interface, or set net.ipv4.conf.%s.arp_ignore to 1", name, m.vip.Interface))
	return m.finishInput()
}

// onConflictProbe handles the result of a conflict probe: the hardware address of another host that
// has one of the addresses, or "". The alarm needs the same result twice in a row, because the
// previous master may still answer once.
func (m *machine) onConflictProbe(now time.Time, mac string) []action {
	m.setTime(now)
	if mac != "" && mac == m.conflictMAC && m.state == Master {
		m.raiseAlarm(alarmStrayAddress, fmt.Sprintf("the machine with MAC address %s also has one of the virtual addresses and diverts client traffic; remove the address from that machine", mac))
	}
	m.conflictMAC = mac
	return m.finishInput()
}

// onAddrRemoved handles a virtual address that disappeared from the interface without
// actionRemoveAddrs.
func (m *machine) onAddrRemoved(now time.Time, addr netip.Addr) []action {
	m.setTime(now)
	if m.state == Master {
		m.resign()
		m.becomeBackup(m.advertInterval(), fmt.Sprintf("released the virtual addresses: %v was removed from %s, but not by holdfast", addr, m.vip.Interface))
	}
	return m.finishInput()
}

// onStall handles a stall of this process that outlasted the lease. Another router may be master by
// now.
func (m *machine) onStall(now time.Time, gap time.Duration) []action {
	m.setTime(now)
	switch m.state {
	case Master:
		m.resign()
		m.becomeBackup(m.advertInterval(), fmt.Sprintf("lost the virtual addresses: the process stalled for %v, longer than the address lease", gap.Round(time.Millisecond)))
		m.actions[len(m.actions)-1].warn = true // the actionEnterState from becomeBackup
	case Backup:
		m.resetDownTimer(m.masterInterval)
	}
	return m.finishInput()
}

// onActionFailed handles a failed action. A master that cannot keep the addresses or send adverts
// resigns, and rejoins the election after actionErrorBackoff.
func (m *machine) onActionFailed(now time.Time, err error) []action {
	m.setTime(now)
	if m.state == Master {
		m.actionError, m.actionErrorUntil = err.Error(), now.Add(actionErrorBackoff)
	}
	return m.finishInput()
}

// shutdown stops the machine, which emits no actions afterwards. A master resigns first.
func (m *machine) shutdown(now time.Time) []action {
	m.setTime(now)
	if !m.stopped {
		if m.state == Master {
			m.resign()
		}
		m.stopped = true
		m.setState(Initialize, "VRRP instance stopped")
	}
	return m.finishInput()
}

// resign closes the clients, sends priority 0 and removes the addresses, so that a backup takes
// over without delay.
func (m *machine) resign() {
	m.emit(actionCloseClients)
	m.sendAdvert(priorityResign)
	m.emit(actionRemoveAddrs)
}

// faultReason returns why the router cannot take part in the election, or "" if it can.
func (m *machine) faultReason() string {
	switch {
	case m.linkProblem != "":
		return m.linkProblem
	case m.actionError != "":
		return m.actionError
	case m.fitness.Standing == Barred:
		return m.fitness.Why
	}
	return ""
}

// updateFaultState enters or leaves Fault according to faultReason. It leaves Initialize once the
// fitness is known.
func (m *machine) updateFaultState() {
	if !m.fitnessKnown {
		return
	}
	switch reason := m.faultReason(); {
	case reason != "" && m.state == Fault:
		m.reason = reason
	case reason != "":
		m.becomeFault(reason)
	case m.state == Initialize || m.state == Fault:
		m.joinElection()
	}
}

// joinElection handles the Startup event of RFC 9568 6.4.1.
func (m *machine) joinElection() {
	if m.vip.Priority == priorityOwner {
		m.becomeMaster("took the virtual addresses immediately: this node has priority 255")
		return
	}
	m.becomeBackup(m.advertInterval(), "joined the VRRP election; listening for a VRRP master")
}

func (m *machine) becomeBackup(interval time.Duration, reason string) {
	m.preemptAt, m.takeoverRequest = time.Time{}, takeoverRequest{}
	m.resetDownTimer(interval)
	m.setState(Backup, reason)
}

func (m *machine) becomeMaster(reason string) {
	m.preemptSuspended, m.previousMaster = false, netip.Addr{}
	m.emit(actionAddAddrs)
	m.sendMasterAdverts()
	m.lastAdvertAt, m.nextAdvertAt = m.now, m.now.Add(m.advertInterval())
	m.announce()
	m.setState(Master, reason)
}

// becomeFault enters Fault. A master resigns immediately: if it cannot serve, it must not wait for
// a better one.
func (m *machine) becomeFault(reason string) {
	if m.state == Master {
		m.resign()
	}
	m.setState(Fault, reason)
}

func (m *machine) setState(s State, reason string) {
	m.state, m.stateSince, m.reason = s, m.now, reason
	m.transitions[s]++
	m.actions = append(m.actions, action{kind: actionEnterState, state: s, reason: reason, warn: s == Fault})
}

// takeoverReason returns why a backup becomes master when its Master_Down timer expires.
func (m *machine) takeoverReason() string {
	silence := m.now.Sub(m.downTimerStartedAt).Round(time.Millisecond)
	switch {
	case !m.lastPeer.addr.IsValid():
		return fmt.Sprintf("took the virtual addresses: no advert from another node for %v", silence)
	case m.masterResigned:
		return fmt.Sprintf("took over the virtual addresses: %v resigned", m.lastPeer.addr)
	case m.lastPeer.lastAdvertAt.After(m.downTimerStartedAt):
		return fmt.Sprintf("took over the virtual addresses: this node has priority %d, and %v has only %d", m.priority(), m.lastPeer.addr, m.lastPeer.priority)
	}
	return fmt.Sprintf("took over the virtual addresses: no advert from %v for %v", m.lastPeer.addr, silence)
}
