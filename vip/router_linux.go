package vip

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"holdfast/config"
	"holdfast/loglimit"
)

// leaveTimeout limits how long a release may wait for the clients' connections to be closed. The
// next master thus waits no longer than after a lost advertisement.
const leaveTimeout = 200 * time.Millisecond

// router runs one VRRP instance. Its goroutine owns the machine, the lease and the socket, and
// carries out the machine's actions. It must not block on anything else, so the log must not
// block either.
type router struct {
	vip   config.VIP
	log   zerolog.Logger
	leave func([]netip.Addr) // may be nil

	parted chan struct{} // closed unless leave is running

	machine  *machine
	claim    claim
	link     *link
	lease    *lease
	notifier *notifier
	talk     loglimit.Limit

	socket *socket    // nil if the interface cannot be used
	filter *filter    // for socket
	fault  string     // why the interface cannot be used; "" if it can
	listed netip.Addr // this node's own address among the peers, if it is listed
	looked time.Time
	beside string // another interface that has one of the addresses; "" if there is none

	searched time.Time             // when strangers were last asked for
	found    chan net.HardwareAddr // from the search

	fitness atomic.Pointer[Fitness] // the latest value
	woken   chan struct{}           // signals a new fitness
	asked   chan<- struct{}         // see Routers.Asked
	wanted  chan<- string           // see Routers.Courteous
	pauses  chan chan bool          // from Cede, to be told whether this node is master
	resume  chan struct{}
	orders  chan func() // from Depart and Assume
	changes chan change // from watch

	filed config.Secret // the last password found in the password file; the one in use is the machine's

	inherits bool // the previous process was master and has left the addresses on the interface for this one

	sent, received, announced uint64
	rejected, failures        map[string]uint64

	snapshot atomic.Pointer[Stats]
}

// newRouter returns a router for v, or an error if a capability is missing. It changes nothing
// on the machine.
func newRouter(v config.VIP, leave func([]netip.Addr), log zerolog.Logger) (*router, error) {
	link, err := newLink(v.Interface, v.Addresses)
	if err != nil {
		return nil, err
	}
	parted := make(chan struct{})
	close(parted)
	r := &router{
		vip: v, filed: v.Password, leave: leave, parted: parted, link: link,
		log:     log.With().Str("vip", v.Name).Str("interface", v.Interface).Int("router_id", v.RouterID).Logger(),
		machine: newMachine(v, v.Source, time.Now()),
		lease:   newLease(link, time.Duration(v.AdvertInterval)),
		woken:   make(chan struct{}, 1),
		changes: make(chan change, 64),
		pauses:  make(chan chan bool),
		resume:  make(chan struct{}),
		orders:  make(chan func()),
		found:   make(chan net.HardwareAddr, 1),

		rejected: make(map[string]uint64), failures: make(map[string]uint64),
	}
	for _, why := range rejections {
		r.rejected[string(why)] = 0
	}
	for _, tried := range tries {
		r.failures[tried] = 0
	}
	r.notifier = newNotifier(v, r.log)
	if err := permitted(tryRaw(), tryAdmin()); err != nil {
		link.close()
		return nil, err
	}
	r.publish()
	return r, nil
}

// set stores the fitness for the router's goroutine and wakes it.
func (r *router) set(f Fitness) {
	r.fitness.Store(&f)
	select {
	case r.woken <- struct{}{}:
	default: // already woken
	}
}

// run is the router's goroutine. After ctx has ended it releases the addresses, and returns when
// the notify commands have ended.
func (r *router) run(ctx context.Context) {
	pin()
	go r.notifier.run()
	defer r.notifier.close()
	defer r.link.close()
	defer r.claim.release()
	defer r.closeSocket()
	timer := time.NewTimer(0)
	defer timer.Stop()
	r.renewPassword()
	r.look()
	if r.inherits && r.fault == "" {
		r.do(r.machine.inherit(time.Now()))
	}
	r.inherits = false
	r.publish()
	for ctx.Err() == nil {
		var in <-chan datagram
		if r.socket != nil {
			in = r.socket.in
		}
		select {
		case <-ctx.Done():
		case <-r.woken:
			r.do(r.machine.fit(time.Now(), *r.fitness.Load()))
		case c := <-r.changes:
			r.tick() // after a pause, the refresh that is due knows why an address is gone
			r.change(c)
		case d := <-in:
			r.receive(d)
		case owns := <-r.pauses:
			if !r.cede(ctx, owns) {
				return
			}
		case order := <-r.orders:
			order()
		case mac := <-r.found:
			r.do(r.machine.answered(time.Now(), mac.String()))
		case <-timer.C:
		}
		r.tick()
		r.publish()
		timer.Reset(time.Until(r.due()))
	}
	r.do(r.machine.shutdown(time.Now()))
	r.publish()
}

// cede pauses the router while a successor process may take over, and reports whether none did.
// In that case this process continues with the addresses.
func (r *router) cede(ctx context.Context, owns chan<- bool) (back bool) {
	r.closeSocket()
	r.claim.release()
	owns <- r.machine.state == Master
	select {
	case <-ctx.Done():
		return false
	case <-r.resume:
	}
	r.inherits = true
	r.look()
	r.inherits = false
	return true
}

// retry is how often a faulty interface is checked, because the kernel does not report the end
// of every fault.
const retry = time.Second

// tick runs after every event, so that a flood of advertisements cannot delay the timers.
func (r *router) tick() {
	r.renewPassword()
	now := time.Now()
	if next := r.machine.next(); !next.IsZero() && !next.After(now) {
		r.do(r.machine.tick(now))
	}
	if r.fault != "" && now.Sub(r.looked) >= retry {
		r.look()
	}
}

// due returns when tick must run next, even if nothing else happens.
func (r *router) due() time.Time {
	due := time.Now().Add(time.Hour)
	if r.fault != "" {
		due = r.looked.Add(retry)
	}
	if next := r.machine.next(); !next.IsZero() && next.Before(due) {
		due = next
	}
	return due
}

// look checks whether the interface can be used, and opens or closes the socket accordingly.
func (r *router) look() {
	r.looked = time.Now()
	before := r.link.index
	fault := r.link.look()
	if r.link.index != before {
		r.catchUp() // another interface has the name now
	}
	if r.link.index != 0 {
		if err := r.own(); err != nil {
			fault = err.Error()
		}
	}
	var own []netip.Addr
	if fault == "" {
		var err error
		if own, err = r.link.own(familyOf(r.vip.Addresses[0])); err != nil {
			fault = err.Error()
		}
	}
	if fault == "" {
		fault = r.open(own)
	}
	if fault == "" || fault != r.fault {
		r.do(r.machine.link(time.Now(), fault)) // before the socket is closed, so that a master can still resign
	}
	if fault != "" {
		r.closeSocket()
	}
	r.fault = fault
}

// own ensures that no other process on this machine runs the instance, and removes addresses
// that a previous run has left on the interface.
func (r *router) own() error {
	fresh, err := r.claim.take(r.link.index, r.vip.RouterID, r.vip.Addresses)
	if err != nil || !fresh || r.inherits {
		return err
	}
	left, err := r.link.remove()
	if len(left) > 0 {
		r.log.Warn().Stringer("address", left[0]).Int("addresses", len(left)).Msg("removed virtual addresses left by a previous run")
	}
	return r.count("drop", err)
}

// open ensures that the socket matches the interface and its current addresses.
func (r *router) open(own []netip.Addr) (fault string) {
	for _, ip := range own {
		if slices.Contains(r.vip.Peers, ip) {
			r.listed = ip
		}
	}
	if r.listed.IsValid() && !slices.Contains(own, r.listed) {
		return fmt.Sprintf("%v, which is this node's among the peers, is no longer on %s: the others would reject its adverts", r.listed, r.vip.Interface)
	}
	if r.socket != nil && r.socket.fits(r.vip, r.link.index, own) {
		return ""
	}
	r.closeSocket()
	s, err := openSocket(r.vip, r.link.index, own)
	if err != nil {
		return err.Error()
	}
	r.socket, r.filter, r.machine.source = s, newFilter(r.machine.vip, s.source, s.peers, r.link.near(s.peers)), s.source
	r.log.Info().Stringer("source", s.source).Strs("to", words(s.to)).Msg("sending and receiving adverts")
	return ""
}

func (r *router) closeSocket() {
	if r.socket != nil {
		r.socket.close()
		r.socket = nil
	}
}

// catchUp determines what has happened to the addresses while reports were missing.
func (r *router) catchUp() {
	gone, came := r.link.resync()
	if r.inherits || !r.claim.held() {
		return // the previous process has left them there, or they belong to another process
	}
	for _, ip := range gone {
		r.do(r.machine.lost(time.Now(), ip))
	}
	for _, ip := range came {
		r.do(r.machine.appeared(time.Now(), ip))
	}
}

// change handles a report from the kernel.
func (r *router) change(c change) {
	if c.what == missed {
		r.look()
		r.catchUp()
		r.lookAround()
		return
	}
	if c.index != r.link.index && r.link.index != 0 {
		if c.what != linked && r.link.ours(c.addr) {
			r.lookAround()
		}
		return
	}
	ours := r.link.ours(c.addr)
	switch {
	case ours && !r.claim.held():
	case c.what == linked, !ours && r.concerns(c):
		r.look()
	case c.what == goneFrom && ours && c.alone && r.link.gone(c.addr):
		r.do(r.machine.lost(time.Now(), c.addr))
	case c.what == cameTo && ours && c.alone && r.link.came(c.addr):
		r.do(r.machine.appeared(time.Now(), c.addr))
	case c.what == cameTo && ours && r.link.occupied() != "":
		r.look()
	}
}

// lookAround checks whether another interface has one of the addresses.
func (r *router) lookAround() {
	before := r.beside
	if r.beside = r.link.elsewhere(); r.beside != "" && r.beside != before {
		r.do(r.machine.doubled(time.Now(), r.beside))
	}
}

// concerns reports whether a change of the interface's own addresses may affect the source
// address of advertisements.
func (r *router) concerns(c change) bool {
	if c.addr.Is4() != r.vip.Addresses[0].Is4() {
		return false
	}
	return r.socket == nil || c.what == goneFrom && c.addr == r.socket.source
}

// receive handles a received packet.
func (r *router) receive(d datagram) {
	r.renewPassword()
	a, no := r.filter.accept(d)
	switch {
	case no == nil:
		r.received++
		r.do(r.machine.hear(time.Now(), d.from, a))
	case no.fault():
		r.received++
		r.rejected[string(no.reason)]++
		r.talk.Event(time.Now(), string(no.reason), "", r.log.Warn()).Str("reason", string(no.reason)).Stringer("from", d.from).
			Msg("advert rejected: " + no.text)
	}
}

// do carries out actions, and then those with which the machine reacts to a failure.
func (r *router) do(actions []action) {
	for len(actions) > 0 {
		err := r.carryOut(actions)
		actions = nil
		var sleep asleep
		switch {
		case errors.As(err, &sleep):
			actions = r.machine.slept(time.Now(), sleep.gap)
		case err != nil:
			actions = r.machine.failed(time.Now(), err)
		}
	}
}

// carryOut stops at the first failure, except that of a send: the actions after it may include
// the removal of the addresses.
func (r *router) carryOut(actions []action) (unsent error) {
	for _, a := range actions {
		switch err := r.act(a); {
		case err != nil && a.kind != send:
			return err
		case err != nil:
			unsent = err
		}
	}
	return unsent
}

// tries are the operations that the system may refuse.
var tries = []string{"take", "refresh", "send", "announce", "leave", "drop"}

// act carries out one action. It returns an error only for the actions that a master depends on.
func (r *router) act(a action) error {
	switch a.kind {
	case take:
		return r.count("take", r.lease.take())
	case refresh:
		return r.count("refresh", r.lease.refresh())
	case send:
		return r.count("send", r.send(a.advert))
	case announce:
		if r.count("announce", r.link.announce()) == nil {
			r.announced += uint64(len(r.vip.Addresses))
			r.search()
		}
	case leave:
		r.farewell()
	case drop:
		_, err := r.lease.drop()
		_ = r.count("drop", err) // the lease expires anyway
	case inquire:
		select {
		case r.asked <- struct{}{}:
		default: // already asked
		}
	case request:
		select {
		case r.wanted <- r.vip.Name:
		default: // the machine takes the addresses after courtesy
		}
	case enter:
		r.enter(a)
	case alarm:
		r.talk.Event(time.Now(), a.alarm, "", r.log.Error()).Msg(a.why)
	}
	return nil
}

func (r *router) send(a advert) error {
	if r.socket == nil {
		return errors.New("the interface cannot be used")
	}
	if err := r.socket.send(a); err != nil {
		return err
	}
	r.sent++
	return nil
}

// count counts and logs an operation that the system has refused, and returns err.
func (r *router) count(tried string, err error) error {
	if err != nil && !errors.As(err, new(asleep)) {
		r.failures[tried]++
		r.talk.Event(time.Now(), tried, "", r.log.Error()).Err(err).Msg(tried + " failed")
	}
	return err
}

// farewell has the clients' connections closed while the addresses are still on the interface,
// so that the clients are told. If an earlier call of leave is still running, no second one is
// started.
func (r *router) farewell() {
	if r.leave == nil {
		return
	}
	select {
	case <-r.parted:
		r.parted = make(chan struct{})
		go r.part(r.parted)
	default:
	}
	select {
	case <-r.parted:
	case <-time.After(leaveTimeout):
		_ = r.count("leave", fmt.Errorf("clients are still being ended after %v; not waiting for them", leaveTimeout))
	}
}

// part calls leave, and closes ended when it returns.
func (r *router) part(ended chan<- struct{}) {
	defer close(ended)
	r.leave(r.vip.Addresses)
}

// enter logs a new state and reports it to the notify commands.
func (r *router) enter(a action) {
	event := r.log.Info()
	if a.state == Fault {
		event = r.log.Warn()
	}
	event.Str("state", string(a.state)).Int("priority", r.machine.priority()).Strs("addresses", words(r.vip.Addresses)).Msg(a.why)
	state := map[State]string{Master: stateMaster, Backup: stateBackup, Fault: stateFault, Initialize: stateStop}[a.state]
	r.notifier.tell(notice{state: state, why: a.why, priority: r.machine.priority()})
}
