// Package node holds conversations with single servers, Redis nodes and Sentinels: it dials,
// agrees on TLS, logs in, asks, and explains what went wrong.
//
// These invariants always hold:
//
//   - Every wait ends, with its time limit or with its context.
//   - A reply has at most 8 MiB, and memory is allocated for received data only, not for
//     lengths that a server announces.
//   - An error says what is wrong with the server, in the same words each time, and contains
//     neither a password nor a local port.
//   - A broken connection is not reopened: the caller decides whether, when and where to
//     connect again.
package node

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"strings"
	"time"

	"holdfast/config"
	"holdfast/resp"
)

// Conn is a conversation with one server. It must be used by one goroutine at a time.
type Conn struct {
	net.Conn // a *tls.Conn, where there is TLS

	// Greeting is the reply to HELLO, nil from a server that does not know it.
	Greeting Reply

	servers       Servers
	ctx           context.Context
	stopAutoClose func() bool   // cancels the closing of the connection at the end of life
	timeout       time.Duration // for one answer; 0: the caller sets deadlines

	in           []byte // received and not yet read
	receivedData bool   // the server has sent something
	resp3        bool   // RESP3 was requested
	sentPassword bool   // a password was sent, which the server may repeat
}

// Connect dials the server at addr and logs in, unless login is empty. The connection is closed
// when ctx ends, even while another call waits for it; the caller must still call Close.
// timeout applies to connecting and to each answer.
func (s Servers) Connect(ctx context.Context, addr string, login config.Login, timeout time.Duration) (*Conn, error) {
	dialCtx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	raw, err := s.dialStaggered(dialCtx, addr)
	if err != nil {
		return nil, err
	}
	c, err := s.Talk(dialCtx, raw, addr)
	if err != nil {
		_ = raw.Close()
		return nil, err
	}
	c.ctx, c.timeout = ctx, timeout
	c.stopAutoClose = context.AfterFunc(ctx, func() { _ = raw.Close() })
	if err := c.LoginAsHoldfast(login); err != nil {
		c.Close()
		return nil, err
	}
	return c, nil
}

// LoginAsHoldfast is Login for a connection that serves no client, with a name that says so. If the
// password is refused, its file is read again for the next connection.
func (c *Conn) LoginAsHoldfast(login config.Login) error {
	err := c.Login(config.Renewed(login), false, "SETNAME", "holdfast-own")
	if err != nil && LoginRefused(err) {
		config.Reread(login)
	}
	return err
}

// Visit connects to the server at addr, calls do and closes the connection, all within limit.
func (s Servers) Visit(ctx context.Context, addr string, login config.Login, timeout time.Duration, fn func(*Conn) error) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	c, err := s.Connect(ctx, addr, login, timeout)
	if err != nil {
		return err
	}
	defer c.Close()
	return fn(c)
}

// Talk begins a conversation with the server at addr on an existing connection. The caller
// closes the connection and sets its deadlines. ctx applies to the TLS handshake, if there is
// one.
func (s Servers) Talk(ctx context.Context, conn net.Conn, addr string) (*Conn, error) {
	c := &Conn{Conn: conn, servers: s, ctx: context.Background()}
	if conf := s.TLS.For(addr); conf != nil {
		tlsConn := tls.Client(conn, conf)
		if err := tlsConn.HandshakeContext(ctx); err != nil {
			return nil, s.Unheard(err)
		}
		c.Conn = tlsConn
	}
	return c, nil
}

// Close ends a conversation that Connect began.
func (c *Conn) Close() {
	c.stopAutoClose()
	_ = c.Conn.Close()
}

// Login logs in and asks the server for its role. HELLO does both in one round trip; servers
// before 6.0 only know AUTH. The error is a Refusal if the server refuses. No other command may
// be in flight: since 7.2 Redis does not reply to a failed AUTH while other replies are due.
// options are further ones for HELLO.
func (c *Conn) Login(l config.Login, resp3 bool, options ...string) (err error) {
	if previous, ok := config.Previous(l); ok { // a password file may change before the servers do
		defer func() {
			if Refused(err) && LoginRefused(err) {
				err = c.Login(previous, resp3, options...)
			}
		}()
	}
	if l.Password != "" {
		return c.LoginAs(cmp.Or(l.Username, "default"), l.Password, resp3, options...)
	}
	_, err = c.hello(resp3, options...)
	return err
}

// LoginAs is Login with exactly this user and password. Either may be empty: a user with nopass
// accepts any password, and without a login the connection would belong to another user.
func (c *Conn) LoginAs(user string, password config.Secret, resp3 bool, options ...string) error {
	supported, err := c.hello(resp3, append([]string{"AUTH", user, string(password)}, options...)...)
	switch {
	case supported && err != errNoAuth:
	case user == "default" && password != "":
		_, err = c.Ask("AUTH", string(password))
	default:
		_, err = c.Ask("AUTH", user, string(password))
	}
	return err
}

// errNoAuth is Valkey 9's reply to an unknown command, such as a renamed HELLO, before a login.
const errNoAuth = Refusal("NOAUTH Authentication required.")

// hello sends HELLO. It is no error if the server does not know the command.
func (c *Conn) hello(resp3 bool, options ...string) (supported bool, err error) {
	c.resp3 = resp3
	hello := []string{"HELLO", "2"}
	if resp3 {
		hello[1] = "3"
	}
	c.Greeting, err = c.Ask(append(hello, options...)...)
	if refusal, refused := err.(Refusal); refused && strings.HasPrefix(string(refusal), "ERR unknown command") {
		return false, nil
	}
	return true, err
}

// Ask sends one command and returns the answer. If the server answers with an error, that is
// returned as a Refusal.
func (c *Conn) Ask(args ...string) (Reply, error) {
	replies, err := c.AskAll(args)
	if err != nil {
		return nil, err
	}
	if err := replies[0].Err(); err != nil {
		return nil, err
	}
	return replies[0], nil
}

// AskAll sends commands together and returns all answers. Some of them may be refusals.
func (c *Conn) AskAll(commands ...[]string) ([]Reply, error) {
	c.setTimeout(c.timeout)
	if err := c.Send(commands...); err != nil {
		return nil, err
	}
	replies := make([]Reply, len(commands))
	for i := range replies {
		var err error
		if replies[i], err = c.Next(); err != nil {
			return nil, err
		}
		if hasPassword(commands[i]) {
			replies[i] = replies[i].Redacted(commands[i][0])
		}
	}
	return replies, nil
}

// Transact runs commands in one transaction and returns their results. The error is the first
// Refusal, if there is one.
func (c *Conn) Transact(commands ...[]string) ([]Reply, error) {
	all := append(append([][]string{{"MULTI"}}, commands...), []string{"EXEC"})
	replies, err := c.AskAll(all...)
	if err != nil {
		return nil, err
	}
	results, err := replies[len(commands)+1].List()
	for _, reply := range append(replies[:len(commands)+1:len(commands)+1], results...) {
		if refusal := reply.Err(); refusal != nil {
			return nil, refusal
		}
	}
	if err == nil && len(results) != len(commands) {
		err = unexpectedReplyError(replies[len(commands)+1])
	}
	return results, err
}

// Send sends commands without waiting for their answers.
func (c *Conn) Send(commands ...[]string) error {
	var out []byte
	for _, args := range commands {
		out = resp.AppendRequest(out, args...)
		c.sentPassword = c.sentPassword || hasPassword(args)
	}
	return c.SendRaw(out)
}

// SendRaw sends encoded commands.
func (c *Conn) SendRaw(commands []byte) error {
	_, err := c.Write(commands)
	return c.wrapError(err)
}

// Await is Next with its own time limit. After os.ErrDeadlineExceeded it may be called again:
// no data is lost.
func (c *Conn) Await(d time.Duration) (Reply, error) {
	c.setTimeout(d)
	return c.Next()
}

// setTimeout sets the time limit for what follows; 0 keeps the present one.
func (c *Conn) setTimeout(d time.Duration) {
	if d > 0 {
		_ = c.SetDeadline(time.Now().Add(d)) // it fails on a closed connection, and then so does the next call
	}
}

// maxReplySize is the maximum size of a reply in bytes. The largest expected ones are SENTINEL
// REPLICAS, with some 3 KB per replica, INFO, and COMMAND with 200 KB. Messages between replies
// may be larger.
const maxReplySize = 8 << 20

// Next returns the next reply or message. The caller owns it.
func (c *Conn) Next() (Reply, error) {
	var reply resp.Reply
	for offset := 0; ; {
		n, done, err := reply.Scan(c.in[offset:])
		if offset += n; err != nil || int64(offset)+reply.Need() > maxReplySize || done && !c.resp3 && !strings.Contains("+-:$*", string(c.in[:1])) {
			if c.sentPassword {
				return nil, errors.New("the reply is none of Redis or a Sentinel")
			}
			line, _, _ := bytes.Cut(c.in, []byte("\r\n"))
			return nil, fmt.Errorf("the reply %.60q is none of Redis or a Sentinel", line)
		}
		if done {
			frame := Reply(c.in[:offset:offset])
			c.in = c.in[offset:]
			return frame, nil
		}
		if len(c.in) == cap(c.in) {
			c.in = append(make([]byte, 0, max(4<<10, 2*len(c.in))), c.in...)
		}
		n, err = c.Read(c.in[len(c.in):cap(c.in)])
		c.in, c.receivedData = c.in[:len(c.in)+n], c.receivedData || n > 0
		if n == 0 && err != nil {
			return nil, c.wrapError(err)
		}
	}
}

// Rest returns what was received and not yet read.
func (c *Conn) Rest() []byte { return c.in }

// wrapError explains why a connection has ended.
func (c *Conn) wrapError(err error) error {
	switch {
	case err == nil:
		return nil
	case c.ctx.Err() != nil:
		return c.ctx.Err() // the end of life has closed the connection
	case c.receivedData || Silent(err):
		return Bare(err)
	}
	return c.servers.Unheard(err)
}
