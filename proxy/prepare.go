package proxy

import (
	"context"
	"errors"
	"time"

	"holdfast/config"
	"holdfast/node"
	"holdfast/proxy/command"
	"holdfast/sentinel"
)

// maxPreparing is how many upstreams one loop prepares at a time, so that a new master is not
// flooded with connections after a failover.
const maxPreparing = 64

const (
	firstBackoff = 10 * time.Millisecond
	lastBackoff  = 500 * time.Millisecond
)

// order is a snapshot for the goroutine that prepares an upstream, because the session itself
// belongs to the loop.
type order struct {
	s      *session // nil: a shared upstream is wanted, for t
	t      *trunk
	reader *reader   // nil: the connection leads to the master
	side   *sideline // nil: it is for commands of clients
	site   *site
	view   *sentinel.View
	ctx    context.Context // ends with the View
	way
	other way // to be tried if the node refuses the first way; it has no steps if there is none
	proto int
	bytes bool      // for a tunnel: connect and send nothing
	first *vanguard // the vanguard that counts it; nil: none
	knows uint32    // version of the state that the steps replay
	turn  uint32    // the session's wait.turn; if that has changed, the order is void
}

// general reports whether such an upstream would do for any client.
func (o *order) general() bool { return o.t != nil || o.s != nil && !o.s.on.shared }

// wanted reports whether the session still waits for this order.
func (o *order) wanted() bool { return o.s.phase == phasePreparing && o.turn == o.s.wait.turn }

// way describes how a new connection gets the state of a client.
type way struct {
	login config.Login // empty: no login
	own   bool         // the login is the client's own
	trust bool         // the client may have what the node grants to holdfast's TLS certificate
	steps []command.Step
}

// ways returns how a new connection gets the state of a client: in the order in which it came
// about, and, should the client since have lost a right that it used then, with its present
// login for everything.
func (on *listener) ways(v *command.State) (one, other way) {
	if v == nil {
		return on.way(nil, nil), way{}
	}
	one = on.way(v.Who(), v.Replay())
	if first, steps := v.Retrace(); steps != nil {
		return on.way(first, steps), one
	}
	return one, way{}
}

// way begins with the client's own login, or with the listener's if the client has none.
func (on *listener) way(who *command.Identity, steps []command.Step) way {
	if who == nil {
		return way{login: on.login(), trust: on.cfg.Trust, steps: steps}
	}
	return way{login: config.Login{Username: who.User, Password: config.Secret(who.Pass)}, own: true, steps: steps}
}

// prepared is what prepare returns.
type prepared struct {
	fd     int
	id     uint64  // of the connection at the node; 0: unknown
	tls    *secure // nil: no TLS
	proven bool
	locked bool   // the node requires a login that was not made
	rest   []byte // received after the replay: messages for the client
	err    error
}

// enqueue queues an order. Connections that many clients share come first.
func (l *holding) enqueue(o order) {
	if o.s == nil {
		l.wantShared = append(l.wantShared, o)
	} else {
		l.want = append(l.want, o)
	}
	l.prepareNext()
}

// prepareNext starts as many orders as may run at a time.
func (l *holding) prepareNext() {
	for l.preparing < maxPreparing && len(l.wantShared)+len(l.want) > 0 {
		from := &l.want
		if len(l.wantShared) > 0 {
			from = &l.wantShared
		}
		o := (*from)[0]
		(*from)[0] = order{}
		*from = (*from)[1:]
		switch {
		case o.t != nil && o.view != o.site.view:
			o.t.preparing = false
			l.admitWaiting(o.t)
		case o.s != nil && !o.wanted():
			l.finished(o)
		case o.s != nil && o.view != o.site.view:
			o.s.become(phaseWaiting)
			l.pursue(o.s)
		case !l.claimFile(o):
			l.preparing++
			l.post(func(l *loop) { l.hold.receive(o, prepared{fd: -1, err: errNoFile}) })
		default:
			l.preparing++
			go l.prepare(o)
		}
	}
}

// prepare makes one upstream ready, on a goroutine of its own, and hands it to the loop. The
// time limits of the dial and of the handshake bound it.
func (l *holding) prepare(o order) {
	res := prepared{fd: -1}
	var refused *replayError
	if res.err = l.p.place(&o, &res); o.other.steps != nil && errors.As(res.err, &refused) {
		o.way, res = o.other, prepared{fd: -1}
		res.err = l.p.place(&o, &res)
	}
	if unreached := l.p.nodes.Unreached; unreached != nil && o.ctx.Err() == nil && (node.Gone(res.err) || node.Silent(res.err)) {
		unreached(o.view.Master) // its name may have another address by now
	}
	if !l.post(func(l *loop) { l.hold.receive(o, res) }) && res.fd >= 0 {
		closeFD(res.fd)
	}
}

// receive passes on what prepare made.
func (l *holding) receive(o order, res prepared) {
	l.preparing--
	switch {
	case o.reader != nil:
		l.reads.receive(o, res)
	case o.side != nil:
		l.answers.receiveSideline(o.side, res)
	case o.t != nil:
		l.receiveShared(o, res)
	default:
		l.receiveOwn(o, res)
		l.finished(o)
	}
	if res.err != errNoFile {
		l.p.files.preparing.Add(-1)
	}
	l.prepareNext()
}

// finished records that an order for a session is over.
func (l *holding) finished(o order) {
	if o.first != nil {
		l.arrived(o.first, o.site.m)
	}
}

// attachFailed makes the session wait again, or closes it if the reason is its own. The gate
// keeps others from trying at once.
func (l *holding) attachFailed(o order, err error) {
	o.site.count.add(statAttachFailed, 1)
	var own *replayError
	if errors.As(err, &own) {
		l.closeOrdered(o, own)
		return
	}
	switch {
	case o.view == o.site.view && o.ctx.Err() == nil:
	case o.s != nil:
		l.pursue(o.s)
		return
	default:
		l.admitWaiting(o.t)
		return
	}
	if o.s != nil && errors.Is(err, errNotYet) {
		o.s.wait.notBefore = l.now.Add(replicasPause)
		return
	}
	var busy *busyError
	if errors.As(err, &busy) {
		o.site.busy = busy.reply
		l.tellBusy(o)
		return
	}
	if o.t != nil && len(o.t.ups) > 0 {
		o.t.makeDo(l.now) // an additional one, to a busy node
		return
	}
	if err == errNoFile {
		l.outOfFiles(o)
		return
	}
	why := node.Bare(err).Error()
	o.site.trouble = why
	o.site.m.troubled(l.log, o.view, why, o.general() && !errors.Is(err, errTransient))
	if errors.Is(err, errCrowded) {
		l.turnedAway(o)
		return
	}
	o.site.m.tracker.Doubt(o.view, why)
	o.site.backoff = min(max(2*o.site.backoff, firstBackoff), lastBackoff)
	o.site.gate = l.now.Add(o.site.backoff)
	l.arm()
}

// tellBusy passes the node's answer that it runs a script on to the waiting sessions. They
// would get it on a direct connection, too.
func (l *holding) tellBusy(o order) {
	o.site.gate = l.now.Add(firstBackoff)
	l.arm()
	waiting := []*session{o.s}
	if o.t != nil {
		waiting, o.t.waiting = o.t.waiting, nil
	}
	for _, s := range waiting {
		if s.phase == phaseWaiting && (s == o.s || s.wait.trunk == o.t) {
			s.wait.trunk = nil
			l.answerWaiting(s, answerBusy)
		}
	}
}

// closeOrdered closes the clients for which an upstream was prepared in vain. A client that
// only asked for a database gets the node's answer instead.
func (l *holding) closeOrdered(o order, why *replayError) {
	end := func(s *session) {
		switch {
		case why.what == "login" && l.places.refusedNow(s):
			return
		case why.what == "login" && s.anonymous() && s.plain() && keyOf(s).db == 0:
			l.enter(s, true) // it has no state that needs a login
			return
		}
		l.seldom(notCarried, l.log.Warn()).Str("master", o.site.m.name).Str("node", o.view.Master).Str("reason", why.Error()).Str("why", why.Error()).
			Msg("closed a client whose state cannot be carried over")
		l.close(s, cutLogin)
	}
	if o.s != nil {
		end(o.s)
		return
	}
	waiting := o.t.waiting
	o.t.waiting = nil
	for _, s := range waiting {
		if s.wait.trunk != o.t || s.phase != phaseWaiting {
			continue
		}
		switch s.wait.trunk = nil; {
		case why.what != "SELECT":
			end(s)
		case s.seat.heading != nil && s.pend.waiting().kind == command.Select:
			l.local.refuseSelect(s, why.reply)
		default: // who it is now may not, and who it was then might: only its own connection can tell
			s.seat.heading = nil
			s.stays(command.PinLogin)
			l.pursue(s)
		}
	}
}
