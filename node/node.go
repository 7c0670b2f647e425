// Package node is a minimal client for a single Redis node or Sentinel. It dials, negotiates TLS,
// logs in, runs commands and explains errors.
//
// It guarantees the following:
//
//   - Every wait is bounded by a timeout or a context.
//   - A reply is at most 8 MiB. Memory is allocated only for data received, not for lengths that
//     the server announces.
//   - An error describes the server's problem with the same text each time, and never contains a
//     password or a local port.
//   - A broken connection is not reopened. The caller decides whether, when and where to reconnect.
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

// Conn is a connection to one server. It is not safe for concurrent use.
type Conn struct {
	net.Conn // a *tls.Conn if TLS is enabled

	// Greeting is the reply to HELLO, or nil if the server does not support HELLO.
	Greeting Reply

	servers       Servers
	ctx           context.Context
	stopAutoClose func() bool   // stops ctx from closing the connection
	timeout       time.Duration // per reply; if 0, the caller sets deadlines

	in           []byte // received but not yet consumed
	receivedData bool
	resp3        bool // RESP3 was requested
	sentPassword bool // if set, errors must not quote replies, which may echo the password
}

// Connect dials the server at addr and logs in, unless login is empty. The connection is closed
// when ctx is done, even if a call is blocked on it; the caller must still call Close. timeout
// applies to connecting and to each reply.
func (s Servers) Connect(ctx context.Context, addr string, login config.Login, timeout time.Duration) (*Conn, error) {
	dialCtx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	raw, err := s.dialStaggered(dialCtx, addr)
	if err != nil {
		return nil, err
	}
	c, err := s.NewConn(dialCtx, raw, addr)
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

// LoginAsHoldfast is Login for holdfast's internal connections, which it names "holdfast-own". If
// the password is rejected, the password file is reread for the next connection.
func (c *Conn) LoginAsHoldfast(login config.Login) error {
	err := c.Login(config.CurrentLogin(login), false, "SETNAME", "holdfast-own")
	if err != nil && LoginRefused(err) {
		config.RereadPassword(login)
	}
	return err
}

// WithConn connects to the server at addr, calls fn and closes the connection, all within timeout.
func (s Servers) WithConn(ctx context.Context, addr string, login config.Login, timeout time.Duration, fn func(*Conn) error) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	c, err := s.Connect(ctx, addr, login, timeout)
	if err != nil {
		return err
	}
	defer c.Close()
	return fn(c)
}

// NewConn wraps an existing connection to the server at addr. The caller sets its deadlines and
// closes it. ctx applies only to the TLS handshake, if any.
func (s Servers) NewConn(ctx context.Context, conn net.Conn, addr string) (*Conn, error) {
	c := &Conn{Conn: conn, servers: s, ctx: context.Background()}
	if conf := s.TLS.For(addr); conf != nil {
		if s.adjustTLS != nil {
			s.adjustTLS(conf)
		}
		tlsConn := tls.Client(conn, conf)
		if err := tlsConn.HandshakeContext(ctx); err != nil {
			return nil, s.ExplainNoReply(err)
		}
		c.Conn = tlsConn
	}
	return c, nil
}

// Close closes a connection that was opened by Connect.
func (c *Conn) Close() {
	c.stopAutoClose()
	_ = c.Conn.Close()
}

// Login authenticates and queries the server's role. HELLO does both in one round trip; servers
// before 6.0 support only AUTH. options are appended to HELLO. If the server rejects the login, the
// error is a Refusal.
//
// No other command may be in flight: since 7.2, Redis does not reply to a failed AUTH while other
// replies are pending.
func (c *Conn) Login(l config.Login, resp3 bool, options ...string) (err error) {
	if previous, ok := config.PreviousLogin(l); ok { // a password file may be updated before the servers are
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

// LoginAs is Login with exactly this user and password. Either may be empty and is still sent: a
// nopass user accepts any password, and skipping the login would leave the connection with another
// user.
func (c *Conn) LoginAs(user string, password config.Secret, resp3 bool, options ...string) error {
	supported, err := c.hello(resp3, append([]string{"AUTH", user, string(password)}, options...)...)
	switch {
	case supported && err != errNoAuth:
	case user == "default" && password != "":
		_, err = c.Do("AUTH", string(password))
	default:
		_, err = c.Do("AUTH", user, string(password))
	}
	return err
}

// errNoAuth is Valkey 9's reply to an unknown command, such as a renamed HELLO, before
// authentication.
const errNoAuth = Refusal("NOAUTH Authentication required.")

// hello sends HELLO. If the server does not support it, hello returns false and no error.
func (c *Conn) hello(resp3 bool, options ...string) (supported bool, err error) {
	c.resp3 = resp3
	hello := []string{"HELLO", "2"}
	if resp3 {
		hello[1] = "3"
	}
	c.Greeting, err = c.Do(append(hello, options...)...)
	if refusal, refused := err.(Refusal); refused && strings.HasPrefix(string(refusal), "ERR unknown command") {
		return false, nil
	}
	return true, err
}

// Do sends one command and returns its reply. An error reply is returned as a Refusal.
func (c *Conn) Do(args ...string) (Reply, error) {
	replies, err := c.Pipeline(args)
	if err != nil {
		return nil, err
	}
	if err := replies[0].Err(); err != nil {
		return nil, err
	}
	return replies[0], nil
}

// Pipeline sends commands in one batch and returns all their replies, including error replies.
func (c *Conn) Pipeline(commands ...[]string) ([]Reply, error) {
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

// Transact runs commands in MULTI/EXEC and returns their results. If any command fails, the error
// is the first Refusal.
func (c *Conn) Transact(commands ...[]string) ([]Reply, error) {
	all := append(append([][]string{{"MULTI"}}, commands...), []string{"EXEC"})
	replies, err := c.Pipeline(all...)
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

// Send sends commands without waiting for their replies.
func (c *Conn) Send(commands ...[]string) error {
	var out []byte
	for _, args := range commands {
		out = resp.AppendRequest(out, args...)
		c.sentPassword = c.sentPassword || hasPassword(args)
	}
	return c.SendRaw(out)
}

// SendRaw sends commands that are already encoded as RESP.
func (c *Conn) SendRaw(commands []byte) error {
	_, err := c.Write(commands)
	return c.wrapError(err)
}

// Await is Next with the timeout d. It can be called again after os.ErrDeadlineExceeded without
// losing data.
func (c *Conn) Await(d time.Duration) (Reply, error) {
	c.setTimeout(d)
	return c.Next()
}

// setTimeout sets the deadline to d from now. If d is 0, the deadline is unchanged.
func (c *Conn) setTimeout(d time.Duration) {
	if d > 0 {
		_ = c.SetDeadline(time.Now().Add(d)) // fails only on a closed connection, which the next call reports
	}
}

// maxReplySize limits a reply, in bytes. The largest expected replies are to SENTINEL REPLICAS
// (about 3 KB per replica), INFO and COMMAND (200 KB). Messages that arrive between replies may be
// larger.
const maxReplySize = 8 << 20

// Next returns the next reply or message. The caller owns it.
func (c *Conn) Next() (Reply, error) {
	var scanner resp.Reply
	for offset := 0; ; {
		n, done, err := scanner.Scan(c.in[offset:])
		if offset += n; err != nil || int64(offset)+scanner.Need() > maxReplySize || done && !c.resp3 && !strings.Contains("+-:$*", string(c.in[:1])) {
			if c.sentPassword {
				return nil, errors.New("unexpected reply: not a Redis server or Sentinel, or the reply is too large")
			}
			line, _, _ := bytes.Cut(c.in, []byte("\r\n"))
			return nil, fmt.Errorf("unexpected reply %.60q: not a Redis server or Sentinel, or the reply is too large", line)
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

// Buffered returns the data that has been received but not yet consumed.
func (c *Conn) Buffered() []byte { return c.in }

// wrapError turns a read or write error into one that explains why the connection failed.
func (c *Conn) wrapError(err error) error {
	switch {
	case err == nil:
		return nil
	case c.ctx.Err() != nil:
		return c.ctx.Err() // the context closed the connection
	case c.receivedData || IsUnreachable(err):
		return StripAddrs(err)
	}
	return c.servers.ExplainNoReply(err)
}
