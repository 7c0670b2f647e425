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
	"holdfast/proxy/internal/sys"
	"holdfast/proxy/internal/tlsio"
	"holdfast/resp"
)

// replayError reports that the node refused a client's login or state. It affects only that client.
type replayError struct {
	step, reply string
}

func (e *replayError) Error() string { return e.step + " refused: " + e.reply }

// roleError reports that a node has the wrong role.
type roleError struct{ role string }

func (e *roleError) Error() string { return "reports role:" + e.role }

// connect dials the View's master, logs in, checks the role and replays the client's state. All of
// this must succeed before the upstream may carry a client's command.
func (p *Proxy) connect(req *dialRequest, res *dialResult) error {
	c, err := p.dialNode(req.ctx, req.view.Master)
	if errors.Is(err, syscall.ECONNRESET) && !req.tunnel { // the node accepted and closed the connection before it was used
		return p.classifySilentClose(req, p.nodes.ExplainNoReply(err))
	}
	if err != nil {
		return err
	}
	defer c.Close()
	if err := req.view.Verify(req.ctx, p.nodeTimeout+handshakeTimeout); err != nil {
		return err
	}
	c.SetDeadline(time.Now().Add(p.nodeTimeout + handshakeTimeout)) // must precede the AfterFunc, which may override it
	stop := context.AfterFunc(req.ctx, func() { c.SetDeadline(time.Now()) })
	defer stop()
	if !req.tunnel {
		err := p.runHandshake(req, c, res)
		if req.view.Proven && req.replica == nil { // the tracker reached the master with the same settings, so a hint about them would mislead
			err = node.WithoutHint(err)
		}
		if err != nil {
			return err
		}
	}
	if req.tunnel || res.loginRequired {
		if err := req.checkReplica(nil); err != nil {
			return err
		}
	}
	if res.fd, err = sys.DupConn(c); err == nil && res.tls != nil {
		sys.GrowSendBuffer(res.fd)
	}
	return err
}

// dialNode opens a TCP connection with keepalives. It uses the same dial function as the tracker.
func (p *Proxy) dialNode(ctx context.Context, addr string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, p.nodeTimeout)
	defer cancel()
	c, err := p.nodes.Dial(ctx, "tcp", addr)
	if tcp, ok := c.(*net.TCPConn); ok {
		_ = tcp.SetKeepAliveConfig(net.KeepAliveConfig{Enable: true, Idle: 30 * time.Second}) // fails only on a broken connection
	}
	return c, err
}

// runHandshake performs the handshake with the node over c.
func (p *Proxy) runHandshake(req *dialRequest, c net.Conn, res *dialResult) error {
	transport := &tlsio.Transport{Conn: c}
	conn, err := p.nodes.NewConn(context.Background(), transport, req.view.Master)
	switch {
	case err != nil && transport.Silent():
		return p.classifySilentClose(req, err)
	case err != nil:
		return err
	}
	h := handshake{Conn: conn, certificate: clientCertificate(p.nodes.TLS)}
	if err := h.login(req, res); err != nil {
		return err
	}
	if !res.loginRequired {
		if err := req.checkReplica(conn); err != nil {
			return err
		}
	}
	if res.roleVerified && !res.loginRequired && req.replica == nil {
		if err := req.backend.master.ensureServerInfo(req, &h, p.nodeTimeout+handshakeTimeout); err != nil {
			return err
		}
	}
	if err := h.replay(req.steps); err != nil {
		return err
	}
	if res.messages = append(h.messages, h.Buffered()...); req.session == nil && len(res.messages) > 0 {
		return errors.New("the node sent more replies than expected during the handshake") // the extra data would be mistaken for the reply to a client's command
	}
	encrypted, ok := conn.Conn.(*tls.Conn)
	if !ok {
		return nil
	}
	t, earlyData, err := tlsio.Detach(encrypted)
	if err != nil {
		return fmt.Errorf("TLS: %w", err)
	}
	res.tls, res.messages = t, append(res.messages, earlyData...)
	return nil
}

// handshakeTimeout is the time allowed for a handshake in addition to nodeTimeout. Replaying
// thousands of subscriptions takes longer than a PING.
const handshakeTimeout = 2 * time.Second

// handshake sets up a connection before a loop takes it over.
type handshake struct {
	*node.Conn
	certificate *tls.Certificate // holdfast's client certificate, or nil
	messages    []byte           // messages for the client that arrived between replies
}

// login logs in and checks the node's role.
func (h *handshake) login(req *dialRequest, res *dialResult) error {
	if req.control != nil {
		return h.loginAndCheckRunID(req)
	}
	var options []string
	if req.replica != nil { // other upstreams are named when they get their first client (loop.setLabel)
		options = []string{"SETNAME", "holdfast"}
	}
	var err error
	anonymous := !req.isClientLogin && req.login.Password == ""
	switch {
	case req.isClientLogin:
		err = h.LoginAs(req.login.Username, req.login.Password, req.proto == 3, options...)
	case anonymous && !req.allowCertLogin && h.certificate != nil:
		err = h.helloAsDefault(req.proto == 3, options)
	default:
		err = h.Login(req.login, req.proto == 3, options...)
	}
	var refusal node.Refusal
	switch {
	case anonymous && req.allowCertLogin && isErrorReply(err, "NOAUTH"):
		return errCertLoginNotGranted
	case anonymous && isErrorReply(err, "NOAUTH"):
		// The client will log in itself. If the View has not verified the role, it is checked after
		// that login.
		res.roleVerified, res.loginRequired = req.view.Proven, true
		return nil
	case errors.As(err, &refusal):
		return classifyLoginError(req, "-"+string(refusal))
	case err != nil:
		return err
	case h.Greeting == nil:
		return h.queryRole(req, res)
	}
	res.roleVerified = true
	res.id, _ = replaceMapInt(h.Greeting, "id", 0)
	return req.checkRole(h.Greeting.Role())
}

// acceptsRole reports whether a node with this role may serve m's clients.
func (m *master) acceptsRole(role string) bool {
	return (role == "master") == (m.role == config.RoleMaster)
}

// checkRole returns an error if role is wrong for the requested connection. While no master is
// serving, reads may still go to a replica that has been promoted.
func (req *dialRequest) checkRole(role string) error {
	if role == "" || req.replica == nil && req.backend.master.acceptsRole(role) || req.replica != nil && (role != "master" || !req.backend.master.tracker.View().Serving()) {
		return nil
	}
	return &roleError{role}
}

// queryRole checks the role of a server that does not support HELLO.
func (h *handshake) queryRole(req *dialRequest, res *dialResult) error {
	reply, err := h.Do("ROLE")
	if node.Refused(err) {
		res.roleVerified = req.view.Proven
		return nil
	}
	if err != nil {
		return err
	}
	res.roleVerified = true
	role, _ := resp.FirstTwo(reply)
	return req.checkRole(string(role))
}

// classifyLoginError distinguishes between a refusal of the client's login, a refusal of holdfast's
// login, and a node that is not ready.
func classifyLoginError(req *dialRequest, reply string) error {
	denied := strings.HasPrefix(reply, "-WRONGPASS") || strings.HasPrefix(reply, "-NOPERM")
	switch {
	case strings.HasPrefix(reply, "-ERR max number of clients"):
		return errNodeFull
	case denied && req.isClientLogin:
		return &replayError{"login", reply}
	case denied:
		return fmt.Errorf("login as user %q refused: %s (check redis.username and redis.password)", req.login.Username, reply)
	}
	return fmt.Errorf("login refused: %s", reply)
}

// replay restores the client's state on the new connection.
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
			if command.IsMessageFrame(reply) {
				h.messages = append(h.messages, reply...)
				continue
			}
			i++
			if st.What == "login" {
				reply = reply.Redacted("AUTH")
			}
			switch {
			case st.Soft && command.ClassifyRefusal(reply) != command.RefusalNone:
				return fmt.Errorf("%s refused: %s (%w)", st.What, firstLine(reply), errRequeueLater)
			case bytes.HasPrefix(reply, []byte("-BUSY ")): // also for a soft step, whose state would be lost
				return &busyError{firstLine(reply)}
			case reply[0] != '-' || st.Soft:
			case isTransientError(reply):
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

// busyError is the BUSY reply of a node that is running a script and refuses other commands.
type busyError struct{ reply string }

func (e *busyError) Error() string { return "the node is busy running a script: " + e.reply }

var (
	// errTransient marks a temporary refusal.
	errTransient = errors.New("temporary error")
	// errRequeueLater marks a temporary refusal of a command in the client's open transaction. The
	// refusal would abort the transaction, so it is replayed again later.
	errRequeueLater = errors.New("the transaction will be queued again")
)

// isTransientError reports whether an error reply is temporary, for example because the node is
// loading its data.
func isTransientError(reply []byte) bool {
	for _, prefix := range []string{"-LOADING ", "-MASTERDOWN ", "-TRYAGAIN ", "-OOM "} {
		if bytes.HasPrefix(reply, []byte(prefix)) {
			return true
		}
	}
	return false
}
