package proxy

import (
	"bytes"
	"encoding/json"
	"fmt"
	"time"

	"holdfast/proxy/command"
	"holdfast/sentinel"
)

// A session is a value: the state of its client's connection, what was received and not
// accepted, what was accepted and not answered, and what the client has not read yet. Together
// with the descriptor of its socket, and that of its own upstream if it has one, it can
// continue in another process without the client noticing.

// Client is a session on its way to another process or node.
type Client struct {
	Files []int  // its socket and, if it has one, its own upstream
	Form  []byte // everything else

	since time.Time // when it was last served
}

// travelForm is the version of Client.Form. A process that does not know the version refuses the
// client, so the keys and numbers of form 1 are fixed; see "The handover format" in
// docs/architecture.md.
const travelForm = 1

// traveller is the content of Client.Form.
type traveller struct {
	Form     int         `json:"Form"`
	Listener string      `json:"Listener"` // as configured
	Master   string      `json:"Master"`   // by name
	ID       uint64      `json:"ID"`
	Authed   bool        `json:"Authed,omitempty"`
	Access   access      `json:"Access,omitempty"`
	Replies  replies     `json:"Replies,omitempty"`
	Braced   bool        `json:"Braced,omitempty"`
	Stalled  bool        `json:"Stalled,omitempty"`
	Lasting  uint64      `json:"Lasting,omitempty"`
	ForGood  bool        `json:"ForGood,omitempty"`
	Unknown  bool        `json:"Unknown,omitempty"`
	Pin      command.Pin `json:"Pin"`
	Redirect uint64      `json:"Redirect,omitempty"`
	State    []byte      `json:"State,omitempty"` // empty: a fresh connection
	In       []byte      `json:"In,omitempty"`    // received and not accepted
	Out      []byte      `json:"Out,omitempty"`   // not yet taken by the client's socket
	Wrote    wrote       `json:"Wrote,omitempty"`

	WroteTo   *process          `json:"WroteTo,omitempty"`
	Named     map[uint64]uint64 `json:"Named,omitempty"`     // see inquiry.node
	Unchecked bool              `json:"Unchecked,omitempty"` // it has given no password, and its listener neither had one nor trusted it

	Log  []byte      `json:"Log,omitempty"`  // the commands that are accepted and not answered
	Sent int         `json:"Sent,omitempty"` // how many bytes of Log are written
	Due  [][4]uint32 `json:"Due,omitempty"`  // size, want, kind and flag of each entry
	Tx   tx          `json:"Tx,omitempty"`
	Age  int64       `json:"Age,omitempty"` // nanoseconds since something was last written for it

	// Release 8f31a87 ignores these, and starts them anew.
	Waited int64       `json:"Waited,omitempty"` // nanoseconds that its oldest command has waited
	Tries  int         `json:"Tries,omitempty"`
	Run    uint8       `json:"Run,omitempty"`
	RunWhy command.Pin `json:"RunWhy,omitempty"`

	Record [4]uint64 `json:"Record,omitzero"` // see record

	Via *via         `json:"Via,omitempty"`
	Own *ownUpstream `json:"Own,omitempty"`

	moved bool // from another node, without a connection to the master
}

// process is a master, as it was proven.
type process struct {
	Node  string `json:"Node"`
	RunID string `json:"RunID"`
}

// view returns the present View if that serves this process, or else one that stands for it. Another
// node may reach the same process by another address. nil stands for the present master.
func (p *process) view(now *sentinel.View) *sentinel.View {
	if p == nil {
		return now
	}
	then := *now
	then.Seq, then.Master, then.RunID = 0, p.Node, p.RunID
	if now.Serving() && (!otherProcess(now, &then) || p.RunID != "" && p.RunID == now.RunID) {
		return now
	}
	return &then
}

type ownUpstream struct {
	process
	ID     uint64 `json:"ID"` // the id of the connection at the node
	Proven bool   `json:"Proven"`
	Soiled bool   `json:"Soiled"`
	LetGo  letGo  `json:"LetGo,omitempty"`
	In     []byte `json:"In"` // the beginning of a reply
}

// wrote is where a client's last write was sent, which matters for a later WAIT.
type wrote uint8

// The numbers are part of the handover format.
const (
	wroteNothing wrote = 0
	wroteOwn     wrote = 1 // on the session's own upstream
	wroteOther   wrote = 2 // on another connection
	wroteBoth    wrote = 3
)

// remains reports whether a session can only end in this process. The TLS state of a connection
// to a node cannot be handed over, and a relay might still write to the node after its View is
// superseded.
func (s *session) remains() bool {
	if s.on.tunnel || !s.state.Known() || s.end.unwanted || s.in.shedding.multi == multiBegun {
		return true
	}
	u := s.up
	return u != nil && u.share == nil && (u.tls != nil || u.remnant != nil || u.last)
}

// movedBacklog is the largest backlog that moves with its session. A session with more moves after
// its hold.
const movedBacklog = 1 << 20

// whole reports whether a session can move now, because no part of it is in a state that only
// this process can continue. If it is not read, it soon is.
func (s *session) whole() bool {
	switch {
	case s.phase == phaseClosed || s.end.closing || s.in.eof || s.in.gone || s.out.deaf || s.end.failed != nil:
		return false // it ends here
	case s.pend.alone() || s.login.prove || s.out.untold || s.phase == phasePaused || s.seat.heading != nil || s.out.held != nil || s.in.shedding.active() || s.pend.aside():
		return false
	case s.in.part == partPassed || s.in.part == partDropped || s.sight.batch != nil || s.in.backlog.size > movedBacklog:
		return false
	case s.up == nil:
		return s.pend == nil || s.pend.sent == s.pend.off
	case s.up.share != nil:
		return s.pend == nil
	}
	return s.up.whole() && !s.state.Running()
}

// whole is the same for a session's own upstream.
func (u *upstream) whole() bool {
	return u.usable() && u.fault == 0 && u.tail == tailHeld && u.other == nil && !u.ending && !u.ended && !u.awry && !u.overtaken
}

// pack removes a session that is whole from this loop. Its descriptors stay open.
func (l *loop) pack(s *session) (Client, error) {
	t := traveller{
		Form: travelForm, Listener: s.on.cfg.Address, Master: s.site.m.name, ID: s.id, Authed: s.login.authed, Access: s.login.access, Replies: s.out.replies,
		Braced: s.out.braced, Stalled: s.in.stalled, Lasting: s.in.lasting, ForGood: s.pin.forGood, Unknown: s.pin.unknown, Pin: s.pin.why, Redirect: s.others.redirect,
		In: bytes.Join(s.in.received(), nil), Out: s.out.buf, Wrote: s.sent.wrote(s.up), Age: int64(l.now.Sub(s.sent.at)), Via: s.via,
		Record: [4]uint64{uint64(s.record.since), s.record.commands, s.record.in, s.record.out},
		Named:  s.others.asked.known(), Unchecked: (s.login.excused || s.on.cfg.Password == "" && !s.on.cfg.Trust) && s.state.Who() == nil,
	}
	t.Tries, t.Run, t.RunWhy = s.wait.tries, s.pin.run, s.pin.runWhy
	if !s.wait.since.IsZero() {
		t.Waited = int64(l.now.Sub(s.wait.since))
	}
	if u := s.sent.on; u != nil {
		t.WroteTo = &process{u.view.Master, u.view.RunID}
	}
	if s.state != nil {
		t.State, _ = s.state.AppendBinary(nil)
	}
	t.Log, t.Sent, t.Due, t.Tx = s.pend.packed()
	c := Client{Files: []int{s.fd}, since: l.now}
	if s.summoned(l.now) {
		c.since = s.end.called
	}
	if u := s.up; u != nil && u.share == nil {
		t.Own = &ownUpstream{process: process{u.view.Master, u.view.RunID}, ID: u.id, Proven: u.proven, Soiled: u.soiled || s.borrowsLogin(), LetGo: u.letGo, In: u.in}
		c.Files = append(c.Files, u.fd)
	}
	var stays *relay
	if s.tls != nil {
		ends := s.ends()
		t.Via, t.Out, stays = &ends, nil, &relay{fd: s.fd, tls: s.tls, out: bytes.Clone(s.out.buf)}
	}
	var err error
	if c.Form, err = json.Marshal(t); err != nil {
		return Client{}, err
	}
	if stays != nil {
		if stays.own, c.Files[0], err = socketPair(); err != nil {
			return Client{}, err
		}
	}
	if s.pend != nil {
		s.site.count.add(statHandedOver, s.pend.due())
	}
	s.pinnedBy(command.PinNone)
	if u := s.up; t.Own != nil {
		s.up = nil
		l.forget(u.fd)
		l.p.upstreams.Add(-1)
	}
	l.answers.detach(s)
	l.strike(s)
	l.forget(s.fd)
	if stays != nil {
		l.relay(stays)
	}
	return c, nil
}

// borrowsLogin reports whether the session's connection has holdfast's login. That may differ between
// two processes, so no other client gets a connection that has come along.
func (s *session) borrowsLogin() bool { return s.state.Who() == nil && !s.anonymous() }

// wrote returns it for a session that has the upstream up now.
func (w *sent) wrote(up *upstream) wrote {
	switch {
	case w.on == nil:
		return wroteNothing
	case w.on != up || up.share != nil:
		return wroteOther
	case w.scattered:
		return wroteBoth
	}
	return wroteOwn
}

func (p *pending) packed() (log []byte, sent int, due [][4]uint32, open tx) {
	if p == nil {
		return nil, 0, nil, txUnsaid
	}
	for _, e := range p.q[p.head:] {
		due = append(due, [4]uint32{e.size, uint32(e.want), uint32(e.kind), uint32(e.flag)})
	}
	if p.confirms > 0 {
		due[0][1] = uint32(p.confirms)
	}
	return p.log[p.off:], p.sent - p.off, due, p.tx
}

// Adopt continues a client where another process has stopped. If it returns an error, the
// client and the descriptors still belong to that process.
func (p *Proxy) Adopt(c Client) error {
	goOn, err := p.Accept(c)
	if err != nil {
		return err
	}
	return goOn()
}

// Accept checks whether a client can continue here, without any effect. The client continues
// when goOn is called, once. If goOn returns an error, the descriptors still belong to the
// caller.
func (p *Proxy) Accept(c Client) (goOn func() error, err error) { return p.accept(c, false) }

// accept is Accept, also for a client that a successor has refused (unwanted).
func (p *Proxy) accept(c Client, unwanted bool) (goOn func() error, err error) {
	t, state, pend, err := understood(c.Form)
	switch {
	case err != nil:
		return nil, err
	case len(c.Files) != 1 && t.Own == nil || len(c.Files) != 2 && t.Own != nil:
		return nil, fmt.Errorf("a client cannot have %d descriptors", len(c.Files))
	}
	on := p.listenerOf(t.Listener, t.Master)
	if err := t.fits(on); err != nil {
		return nil, err
	}
	return func() error {
		if !p.homeOf(t.ID).post(func(l *loop) { l.unpack(c.Files, t, on, state, pend).end.unwanted = unwanted }) {
			return errEnding
		}
		return nil
	}, nil
}

// fits returns why the client cannot continue on a listener, which may be nil.
func (t *traveller) fits(on *listener) error {
	switch {
	case on == nil:
		return errNoListener
	case t.Unchecked && on.cfg.Password != "" && (on.login().Password != "" || t.Access == accessLogin),
		!t.Authed && on.cfg.Password == "" && t.Own != nil:
		return errUnchecked
	}
	return nil
}

// understood decodes Client.Form.
func understood(form []byte) (t *traveller, state *command.State, pend *pending, err error) {
	t = &traveller{}
	switch err := json.Unmarshal(form, t); {
	case err != nil:
		return nil, nil, nil, err
	case t.Form != travelForm:
		return nil, nil, nil, fmt.Errorf("the form %d of a client is unknown", t.Form)
	}
	if t.State != nil {
		state = &command.State{}
		if err := state.UnmarshalBinary(t.State); err != nil {
			return nil, nil, nil, err
		}
	}
	pend, err = t.unpacked()
	return t, state, pend, err
}

func (t *traveller) unpacked() (*pending, error) {
	if len(t.Due) == 0 {
		return nil, nil
	}
	p := &pending{log: t.Log, sent: t.Sent, tx: t.Tx}
	size := 0
	for _, e := range t.Due {
		size += int(e[0])
		p.q = append(p.q, entry{size: e[0], want: uint16(e[1]), kind: command.Kind(e[2]), flag: flag(e[3])})
	}
	if first := &p.q[0]; first.kind == command.Subscribe || first.kind == command.Unsubscribe {
		p.confirms, first.want = int(t.Due[0][1]), 0
	}
	if size != len(t.Log) || t.Sent < 0 || t.Sent > size {
		return nil, fmt.Errorf("the commands of a client have %d bytes instead of %d, %d of them sent", len(t.Log), size, t.Sent)
	}
	return p, nil
}

// session returns the session of the client, for a listener that may be configured otherwise than its last.
func (t *traveller) session(l *loop, fd int, on *listener, state *command.State) *session {
	s := &session{
		on: on, id: t.ID, fd: fd, via: t.Via, site: l.sites[on.master.index], traffic: l.traffic[on.index], state: state,
		in:     intake{buf: t.In, stalled: t.Stalled, lasting: t.Lasting, left: true},
		out:    outlet{buf: t.Out, replies: t.Replies, braced: t.Braced, untold: t.Braced},
		sent:   sent{at: l.now.Add(-time.Duration(t.Age))},
		pin:    pinning{forGood: t.ForGood, unknown: t.Unknown, run: t.Run, runWhy: t.RunWhy},
		wait:   waiting{tries: t.Tries},
		login:  standing{access: t.Access},
		others: naming{redirect: t.Redirect},
		record: record{int64(t.Record[0]), t.Record[1], t.Record[2], t.Record[3]},
		watch:  stopwatch{answered: uint32(t.Record[1])},
		sight:  sight{seen: unknown},
	}
	if t.Named != nil {
		s.others.asked = &inquiry{node: t.Named, used: true}
	}
	if s.presented(t.Authed || on.cfg.Password == ""); t.Access == accessLogin && s.anonymous() {
		s.judge(true)
	}
	s.login.excused = t.Unchecked && on.cfg.Password != ""
	switch {
	case !on.shared:
		s.pin.why = command.PinMode
	case t.Pin == command.PinMode:
		s.pinnedBy(command.PinLogin) // until its next reply, if it has no other reason
	default:
		s.pinnedBy(t.Pin)
	}
	return s
}

// unpack continues a client in this loop.
func (l *loop) unpack(files []int, t *traveller, on *listener, state *command.State, pend *pending) *session {
	s := t.session(l, files[0], on, state)
	l.sessions++
	on.clients.Add(1)
	l.p.clients.Add(1)
	l.p.via.add(s, 1)
	l.unread += len(s.out.buf)
	if pend != nil {
		pend.markInspected(on.master)
		s.watch.answered -= uint32(pend.due())
		s.site.count.add(statTakenOver, pend.due())
	}
	if _, err := l.adopt(s.fd, s, nil); err != nil {
		s.pend = pend
		if l.close(s, cutState); t.Own != nil {
			closeFD(files[1])
		}
		return s
	}
	l.weigh(s)
	if t.Own != nil {
		l.reattach(s, files[1], t.Own, pend)
	} else {
		s.pend = pend
	}
	if t.moved {
		l.answers.moveOn(s)
	}
	if s.phase == phaseClosed {
		return s
	}
	if t.Wrote >= wroteOther {
		s.sent.on, s.sent.scattered = &upstream{view: t.WroteTo.view(s.site.view)}, t.Wrote == wroteBoth
	}
	if s.phase == phaseIdle && (s.pend != nil || s.state.Listens()) {
		l.hold.need(s)
	}
	if l.answers.giveDue(s) {
		l.hold.resumeWait(s, time.Duration(t.Waited))
		l.links.flush(s)
		l.again(s)
	}
	return s
}

// reattach gives a session its previous connection to the master. If that node is no longer
// master, the commands in flight are settled as in a failover.
func (l *loop) reattach(s *session, fd int, own *ownUpstream, pend *pending) {
	site := s.site
	u := &upstream{site: site, fd: fd, id: own.ID, view: own.view(site.view), proven: own.Proven, soiled: own.Soiled || s.borrowsLogin(), letGo: own.LetGo, in: own.In, knows: s.state.Version(), more: true}
	if _, err := l.adopt(fd, nil, u); err != nil {
		l.drop(fd)
		s.pend = pend
		l.answers.moveOn(s)
		return
	}
	site.count.add(statUpstreams, 1)
	l.p.upstreams.Add(1)
	u.rep.Scan(u.in) // the reply is incomplete
	l.hold.attachTo(s, u)
	s.pend, s.sent.on = pend, u
	switch v := site.view; {
	case !v.Serving():
		u.become(upSuspended) // until this process has proven the node
	case v != u.view:
		u.become(upSuspended)
		l.answers.lost(u, "")
	}
}
