package main

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/rs/zerolog"

	"holdfast/config"
	"holdfast/handover"
	"holdfast/health"
	"holdfast/proxy"
	"holdfast/vip"
)

// When the owner of a virtual address moves it to another node, its clients move, too: the old
// node takes their connections out of its kernel, and the new node puts them into its own
// before it gets the address.
//
//	old: greeting           which addresses, what is served on them, and which clients only listen
//	new: answer             that it would take them, and has subscribed for those
//	old: clients            when the address is gone from here
//	new: answer             that all have been made
//	old: true               from here on they are the new one's, whatever happens
//	new: answer             that it owns the address, and they go on
//
// Before "true" is sent, any failure makes the old node take the address back, and everything
// continues there. The new node does nothing before it receives "true", so no client ever
// continues on both.

// speech is the version of this protocol.
const speech = 1

// greeting is the first message.
type greeting struct {
	Speech      int               `json:"Speech"`                // version of this protocol
	Form        int               `json:"Form"`                  // version of proxy.Client
	Addresses   []netip.Addr      `json:"Addresses"`             // of one instance, which the sender owns
	Wants       bool              `json:"Wants"`                 // the sender does not own them and asks for them; nothing else follows
	Serves      map[uint16]string `json:"Serves"`                // masters by port
	Subscribers [][]byte          `json:"Subscribers,omitempty"` // clients that can only move after the other node has subscribed for them
}

// answer is the other node's message. Why is the reason for a refusal.
type answer struct {
	Why      string `json:"Why,omitempty"`
	Priority int    `json:"Priority,omitempty"` // in the election
	Room     int    `json:"Room,omitempty"`     // how many clients it can take
	Clients  int    `json:"Clients,omitempty"`  // how many continue there

	Subscribed []uint64 `json:"Subscribed,omitempty"` // the clients for which it has subscribed
}

// passenger is a client that is being moved.
type passenger struct {
	Form   []byte          `json:"Form"`
	Socket handover.Socket `json:"Socket"`
}

const (
	// greetingTime is how long to wait for a node that may not be there. Clients are served
	// meanwhile.
	greetingTime = 300 * time.Millisecond
	// subscribeTime is how long a node that answers may take to subscribe. Clients are served
	// meanwhile.
	subscribeTime = 400 * time.Millisecond
	// gatherTime is how long clients have to finish what is in flight, while some still do. Those
	// that are ready wait.
	gatherTime = time.Second
	// mostAbsence is how long no node may own the address, see nodes.absence.
	mostAbsence = time.Second
	// settleTime is how long to wait for the new node when nothing depends on it any more.
	settleTime = 2 * time.Second
	// leaveTime is more than all of these together.
	leaveTime = 5 * time.Second
)

// nodes talks to the other nodes that may own the same virtual addresses.
type nodes struct {
	cfg     config.Handover
	vips    []config.VIP
	proxy   *proxy.Proxy
	routers *vip.Routers
	log     zerolog.Logger
	wanted  <-chan string // instances whose owner this node must ask for the addresses
	unknown strangers
	moving  sync.Mutex // held during a move, and from the moment when a successor owns the routers, so that no move begins here afterwards

	mu         sync.Mutex // guards what follows
	moves      health.Moves
	complained time.Time // when complain last logged
}

func (n *nodes) note(change func(*health.Moves)) {
	n.mu.Lock()
	defer n.mu.Unlock()
	change(&n.moves)
}

// stats returns the moves so far.
func (n *nodes) stats() (m health.Moves) {
	n.note(func(now *health.Moves) { m = *now })
	return m
}

// absence returns how long no node may own the addresses of an instance: an election begins
// after three missing adverts.
func (n *nodes) absence(name string) time.Duration {
	i := slices.IndexFunc(n.vips, func(v config.VIP) bool { return v.Name == name })
	return min(mostAbsence, 2*time.Duration(n.vips[i].AdvertInterval))
}

// timely reports whether no election can have taken place since then. This process may have
// been suspended.
func (n *nodes) timely(name string, since time.Time) bool {
	return time.Since(since) < n.absence(name)*3/2
}

// strangers are callers that have not said yet who they are. That takes a node some milliseconds, so the
// oldest gives way if there are too many: those who say nothing keep no node out.
type strangers struct {
	mu  sync.Mutex // guards all
	all []net.Conn // the oldest first
}

// mostStrangers is how many there may be.
const mostStrangers = 16

func (s *strangers) add(conn net.Conn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.all) == mostStrangers {
		s.all[0].Close()
		s.all = s.all[1:]
	}
	s.all = append(s.all, conn)
}

// remove is for a caller that has said who it is, or has gone.
func (s *strangers) remove(conn net.Conn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.all = slices.DeleteFunc(s.all, func(c net.Conn) bool { return c == conn })
}

// run serves other nodes until ctx ends.
func (n *nodes) run(ctx context.Context) {
	var talks sync.WaitGroup
	defer talks.Wait()
	talks.Go(func() { n.cfg.Keys().Follow(ctx, n.log) })
	talks.Go(func() { n.askOwners(ctx) })
	for ctx.Err() == nil {
		err := n.listen(ctx, func(conn net.Conn) {
			n.unknown.add(conn)
			talks.Go(func() { n.attend(ctx, conn) })
		})
		if ctx.Err() == nil { // a predecessor may be about to release the port
			n.complain(err, "cannot listen to other nodes (trying again)")
		}
		select {
		case <-ctx.Done():
		case <-time.After(lookAgain):
		}
	}
}

func (n *nodes) listen(ctx context.Context, welcome func(net.Conn)) error {
	ln, err := new(net.ListenConfig).Listen(ctx, "tcp", n.cfg.Address)
	if err != nil {
		return err
	}
	defer ln.Close()
	defer context.AfterFunc(ctx, func() { ln.Close() })()
	n.log.Info().Str("address", n.cfg.Address).Msg("listening for other nodes")
	for {
		conn, err := ln.Accept()
		if err != nil {
			return err
		}
		welcome(conn)
	}
}

// complain logs at most once a minute, because any host that reaches the port can cause these
// messages.
func (n *nodes) complain(err error, what string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if time.Since(n.complained) > time.Minute {
		n.complained = time.Now()
		n.log.Warn().Str("address", n.cfg.Address).Str("reason", err.Error()).Msg(what)
	}
}

// attend answers one node.
func (n *nodes) attend(ctx context.Context, conn net.Conn) {
	c := handover.Over(tls.Server(conn, n.cfg.From()))
	defer c.Close()
	c.Within(greetingTime)
	var g greeting
	err := c.Hear(&g)
	if n.unknown.remove(conn); err != nil {
		n.complain(fmt.Errorf("%v: %w", conn.RemoteAddr(), err), "a message that is not from another node, or cannot be understood (logged once a minute)")
		return
	}
	if g.Wants {
		n.serve(ctx, c, g, conn.RemoteAddr().String())
		return
	}
	if !n.moving.TryLock() {
		c.Say(answer{Why: "is in the middle of another move"})
		return
	}
	defer n.moving.Unlock()
	name, a := n.fit(g)
	if a.Why != "" {
		c.Say(a)
		return
	}
	subscribing, stop := context.WithTimeout(ctx, subscribeTime)
	defer stop()
	standIns := n.proxy.StandIn(subscribing, g.Subscribers)
	defer standIns.Close()
	a.Subscribed = standIns.Ready()
	c.Within(greetingTime)
	if c.Say(a) != nil {
		return
	}
	if err := n.take(c, name, conn.RemoteAddr().String(), standIns); err != nil {
		n.log.Warn().Str("vip", name).Str("from", conn.RemoteAddr().String()).Str("reason", err.Error()).Msg("the clients of another node could not be taken over")
	}
}

// serve moves addresses that this node owns to a node of higher priority that asks for them.
func (n *nodes) serve(ctx context.Context, c *handover.Channel, g greeting, from string) {
	all := n.routers.Stats()
	i := slices.IndexFunc(all, func(r vip.Stats) bool { return slices.Equal(r.Addresses, g.Addresses) && r.State == vip.Master })
	if i < 0 {
		c.Say(answer{Why: "does not own the addresses"})
		return
	}
	c.Say(answer{})
	if _, err := n.leave(ctx, all[i], vip.Parting{}); err != nil {
		n.log.Warn().Str("vip", all[i].Name).Str("from", from).Str("reason", err.Error()).Msg("clients cannot move to the node of higher priority")
	}
}

// askOwners asks the owners for addresses that this node is about to take over.
func (n *nodes) askOwners(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case name := <-n.wanted:
			i := slices.IndexFunc(n.vips, func(v config.VIP) bool { return v.Name == name })
			for _, peer := range n.others() {
				if h, err := n.ask(ctx, peer, greeting{Addresses: n.vips[i].Addresses, Wants: true}); err == nil {
					h.Close()
					break
				}
			}
		}
	}
}

// fit finds the instance that the greeting is about, and checks whether this node could own its
// addresses.
func (n *nodes) fit(g greeting) (name string, a answer) {
	i := slices.IndexFunc(n.routers.Stats(), func(r vip.Stats) bool { return slices.Equal(r.Addresses, g.Addresses) })
	switch {
	case g.Speech != speech || g.Form != proxy.Form:
		return "", answer{Why: fmt.Sprintf("speaks version %d.%d, and not %d.%d", speech, proxy.Form, g.Speech, g.Form)}
	case i < 0:
		return "", answer{Why: fmt.Sprintf("has no vip with the addresses %v", g.Addresses)}
	}
	r := n.routers.Stats()[i]
	if r.State != vip.Backup || r.Standing < vip.Lesser {
		return "", answer{Why: fmt.Sprintf("could not own the addresses: it is %s, %s", r.State, r.Why)}
	}
	if serves := n.proxy.Serves(r.Addresses[0]); !maps.Equal(serves, g.Serves) {
		return "", answer{Why: fmt.Sprintf("serves other masters on these addresses: %v, and not %v", serves, g.Serves)}
	}
	return r.Name, answer{Priority: r.Priority.Effective, Room: n.proxy.Room()}
}

// take continues the clients of an owner, and takes over its addresses.
func (n *nodes) take(c *handover.Channel, name, from string, standIns *proxy.StandIns) error {
	c.Within(greetingTime + gatherTime + mostAbsence)
	var all []passenger
	if err := c.Hear(&all); errors.Is(err, io.EOF) {
		return nil // the owner has chosen a third node
	} else if err != nil {
		return err
	}
	made, err := makeAll(all)
	defer func() {
		for _, fd := range made {
			syscall.Close(fd) // sends nothing if the connection still belongs to the other node
		}
	}()
	if err != nil {
		c.Say(answer{Why: err.Error()})
		return err
	}
	ready, ours := time.Now(), false
	if err := c.Say(answer{}); err != nil {
		return err
	}
	if err := c.Hear(&ours); err != nil || !ours {
		return fmt.Errorf("the other node keeps them: %w", cmp.Or(err, errKept))
	}
	if !n.timely(name, ready) || !n.routers.Assume(name, from+" has left it the addresses, with their clients") {
		c.Say(answer{Why: "cannot own the addresses"})
		return errors.New("this node cannot own the addresses")
	}
	c.Within(settleTime)
	went := n.goOn(all, made, standIns)
	made = nil
	n.note(func(m *health.Moves) { m.Come += uint64(went) })
	n.log.Info().Str("vip", name).Str("from", from).Int("clients", went).Msg("clients have come from another node, with their address")
	return c.Say(answer{Clients: went})
}

// makeAll creates all connections, or returns an error.
func makeAll(all []passenger) (made []int, err error) {
	for i := range all {
		fd, err := all[i].Socket.Make()
		if err != nil {
			return made, err
		}
		made = append(made, fd)
	}
	return made, nil
}

// goOn continues clients once their address is here. A client that cannot continue gets a
// reset.
func (n *nodes) goOn(all []passenger, made []int, standIns *proxy.StandIns) (went int) {
	for i, fd := range made {
		s := &all[i].Socket
		err := handover.Thaw(fd)
		if err == nil {
			var goOn func(int, []byte) error
			if goOn, err = n.proxy.Receive(all[i].Form, s.Local, standIns); err == nil {
				err = goOn(fd, s.Unsent)
			}
		}
		if err != nil {
			n.log.Warn().Str("client", s.Peer.String()).Str("reason", err.Error()).Msg("cannot continue a client of another node")
			syscall.SetsockoptLinger(fd, syscall.SOL_SOCKET, syscall.SO_LINGER, &syscall.Linger{Onoff: 1})
			syscall.Close(fd)
			continue
		}
		went++
	}
	return went
}
