package proxy

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"syscall"
	"time"

	"holdfast/config"
	"holdfast/node"
	"holdfast/proxy/command"
	"holdfast/resp"
)

// replayError is a refusal that concerns only this client: the node does not accept its login
// or its state.
type replayError struct {
	what, reply string
}

func (e *replayError) Error() string { return e.what + " refused: " + e.reply }

// roleError is returned for a node whose role is not the one that is wanted.
type roleError struct{ role string }

func (e *roleError) Error() string { return "says role:" + e.role }

// place connects to the View's master, logs in, checks the role and replays the client's state:
// everything that must be true of an upstream before a client's command may travel on it.
func (p *Proxy) place(o *order, res *prepared) error {
	d := net.Dialer{Timeout: p.timeout, KeepAlive: 30 * time.Second}
	c, err := d.DialContext(o.ctx, "tcp", o.view.Master)
	if errors.Is(err, syscall.ECONNRESET) && !o.bytes { // accepted and closed before the socket was used
		return p.mute(o, p.nodes.Unheard(err))
	}
	if err != nil {
		return err
	}
	defer c.Close()
	if err := o.view.Verify(o.ctx, p.timeout+handshakeTime); err != nil {
		return err
	}
	c.SetDeadline(time.Now().Add(p.timeout + handshakeTime)) // before the AfterFunc, which may set another
	stop := context.AfterFunc(o.ctx, func() { c.SetDeadline(time.Now()) })
	defer stop()
	if !o.bytes {
		err := p.converse(o, c, res)
		if o.view.Proven && o.reader == nil { // the tracker has talked to the master with the same settings
			err = node.Unhinted(err)
		}
		if err != nil {
			return err
		}
	}
	if o.bytes || res.locked {
		if err := o.checkReplica(nil); err != nil {
			return err
		}
	}
	if res.fd, err = dupConn(c); err == nil && res.tls != nil {
		roomForRecords(res.fd)
	}
	return err
}

// converse runs the handshake with the node over c.
func (p *Proxy) converse(o *order, c net.Conn, res *prepared) error {
	t := &secure{wire: wire{Conn: c}}
	talk, err := p.nodes.Talk(context.Background(), &t.wire, o.view.Master)
	switch {
	case err != nil && t.wire.heard == 0:
		return p.mute(o, err)
	case err != nil:
		return err
	}
	h := handshake{Conn: talk, certificate: certificateOf(p.nodes.TLS)}
	if err := h.login(o, res); err != nil {
		return err
	}
	if !res.locked {
		if err := o.checkReplica(talk); err != nil {
			return err
		}
	}
	if res.proven && !res.locked && o.reader == nil {
		if err := o.site.m.introduce(o, &h, p.timeout+handshakeTime); err != nil {
			return err
		}
	}
	if err := h.replay(o.steps); err != nil {
		return err
	}
	if res.rest = append(h.rest, h.Rest()...); o.s == nil && len(res.rest) > 0 {
		return errors.New("sent more replies than there were commands") // the rest would be taken for the reply to a client's command
	}
	if t.conn, _ = talk.Conn.(*tls.Conn); t.conn == nil {
		return nil
	}
	early, err := t.detach()
	if err != nil {
		return fmt.Errorf("TLS: %w", err)
	}
	res.tls, res.rest = t, append(res.rest, early...)
	return nil
}

// handshakeTime is how long a handshake may take in addition to the dial: replaying thousands
// of subscriptions takes longer than a PING.
const handshakeTime = 2 * time.Second

// dupConn takes the descriptor out of Go's hands: closing c afterwards removes its copy from
// the runtime's poller and leaves this one open.
func dupConn(c net.Conn) (fd int, err error) {
	raw, err := c.(syscall.Conn).SyscallConn()
	if err != nil {
		return -1, err
	}
	fd = -1
	if cerr := raw.Control(func(f uintptr) { fd, err = dupCloexec(int(f)) }); cerr != nil {
		return -1, cerr
	}
	return fd, err
}

// handshake is the conversation on a connection that no loop owns yet.
type handshake struct {
	*node.Conn
	certificate *tls.Certificate // the one that holdfast presents; nil: none
	rest        []byte           // messages for the client that arrived in between
}

// login logs in and learns the role.
func (h *handshake) login(o *order, res *prepared) error {
	if o.side != nil {
		return h.identify(o)
	}
	var options []string
	if o.reader != nil { // others get a name with their first client (places.label)
		options = []string{"SETNAME", "holdfast"}
	}
	var err error
	anonymous := !o.own && o.login.Password == ""
	switch {
	case o.own:
		err = h.LoginAs(o.login.Username, o.login.Password, o.proto == 3, options...)
	case anonymous && !o.trust && h.certificate != nil:
		err = h.helloAsDefault(o.proto == 3, options)
	default:
		err = h.Login(o.login, o.proto == 3, options...)
	}
	var no node.Refusal
	switch {
	case anonymous && o.trust && refusedWith(err, "NOAUTH"):
		return errCertificateUnknown
	case anonymous && refusedWith(err, "NOAUTH"):
		// The client will log in itself. Until then the View's proof counts, or the node is
		// asked for its role after the login.
		res.proven, res.locked = o.view.Proven, true
		return nil
	case errors.As(err, &no):
		return refusedLogin(o, "-"+string(no))
	case err != nil:
		return err
	case h.Greeting == nil:
		return h.askRole(o, res)
	}
	res.proven = true
	res.id, _ = replaceNumber(h.Greeting, "id", 0)
	return o.suits(h.Greeting.Role())
}

// wants reports whether nodes with this role serve the clients.
func (m *master) wants(role string) bool { return (role == "master") == (m.role == config.ByTheMaster) }

// suits returns an error if a node with this role is not the one that is wanted. While no master
// serves, a replica that was promoted may still be read from.
func (o *order) suits(role string) error {
	if role == "" || o.reader == nil && o.site.m.wants(role) || o.reader != nil && (role != "master" || !o.site.m.tracker.View().Serving()) {
		return nil
	}
	return &roleError{role}
}

// askRole asks servers without HELLO for their role.
func (h *handshake) askRole(o *order, res *prepared) error {
	reply, err := h.Ask("ROLE")
	if node.Refused(err) {
		res.proven = o.view.Proven
		return nil
	}
	if err != nil {
		return err
	}
	res.proven = true
	role, _ := resp.FirstTwo(reply)
	return o.suits(string(role))
}

// refusedLogin distinguishes a refusal of the client's own login from a refusal of holdfast's,
// and both from a node that is not ready.
func refusedLogin(o *order, reply string) error {
	denied := strings.HasPrefix(reply, "-WRONGPASS") || strings.HasPrefix(reply, "-NOPERM")
	switch {
	case strings.HasPrefix(reply, "-ERR max number of clients"):
		return errCrowded
	case denied && o.own:
		return &replayError{"login", reply}
	case denied:
		return fmt.Errorf("login as user %q refused: %s (check redis.username and redis.password)", o.login.Username, reply)
	}
	return fmt.Errorf("login refused: %s", reply)
}

// replay gives the new connection the state of the client's previous one.
func (h *handshake) replay(steps []command.Step) error {
	if at := slices.IndexFunc(steps, func(st command.Step) bool { return st.Alone }); at >= 0 && len(steps) > 1 {
		for _, part := range [][]command.Step{steps[:at], steps[at : at+1], steps[at+1:]} {
			if err := h.replay(part); err != nil {
				return err
			}
		}
		return nil
	}
	var out []byte
	for _, st := range steps {
		out = append(out, st.Cmd...)
	}
	if len(out) == 0 {
		return nil
	}
	if err := h.SendRaw(out); err != nil {
		return err
	}
	for _, st := range steps {
		for i := 0; i < st.Replies; {
			reply, err := h.Next()
			if err != nil {
				return err
			}
			if isMessage(reply) {
				h.rest = append(h.rest, reply...)
				continue
			}
			i++
			if st.What == "login" {
				reply = reply.Redacted("AUTH")
			}
			switch {
			case st.Soft && refusalOf(reply) != refusalNone:
				return fmt.Errorf("%s refused: %s (%w)", st.What, firstLine(reply), errNotYet)
			case reply[0] != '-' || st.Soft:
			case bytes.HasPrefix(reply, []byte("-BUSY ")):
				return &busyError{firstLine(reply)}
			case transient(reply):
				return fmt.Errorf("%s refused: %s (%w)", st.What, firstLine(reply), errTransient)
			case bytes.HasPrefix(reply, []byte("-NOAUTH")):
				return &replayError{"login", firstLine(reply)}
			default:
				return &replayError{st.What, firstLine(reply)}
			}
		}
	}
	return nil
}

// busyError is the answer of a node that runs a script and refuses everything else.
type busyError struct{ reply string }

func (e *busyError) Error() string { return "the node runs a script and replies " + e.reply }

var (
	// errTransient marks a refusal that will pass.
	errTransient = errors.New("that will pass")
	// errNotYet is the same for a command of the client's open transaction, which would abort it.
	errNotYet = errors.New("it will be queued again")
)

// transient reports whether a refusal will pass, for instance while the node loads its data.
func transient(reply []byte) bool {
	for _, prefix := range []string{"-LOADING ", "-MASTERDOWN ", "-TRYAGAIN ", "-OOM "} {
		if bytes.HasPrefix(reply, []byte(prefix)) {
			return true
		}
	}
	return false
}

// isMessage distinguishes a message from a confirmation, either of which may come while
// subscriptions are made, and a line of MONITOR from a status.
func isMessage(reply []byte) bool {
	if reply[0] == '+' {
		return '0' <= reply[1] && reply[1] <= '9'
	}
	if reply[0] != '*' && reply[0] != '>' {
		return false
	}
	what, _ := resp.FirstTwo(reply)
	return !bytes.HasSuffix(what, []byte("subscribe"))
}
