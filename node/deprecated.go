package node

import (
	"context"
	"net"
	"time"

	"holdfast/config"
)

// Deprecated: use [Servers.ExplainNoReply].
func (s Servers) Unheard(err error) error { return s.ExplainNoReply(err) }

// Deprecated: use [WithoutHint].
func Unhinted(err error) error { return WithoutHint(err) }

// Deprecated: use [IsTLSFailure].
func Unagreed(err error) bool { return IsTLSFailure(err) }

// Deprecated: use [StripAddrs].
func Bare(err error) error { return StripAddrs(err) }

// Deprecated: use [IsUnreachable].
func Silent(err error) bool { return IsUnreachable(err) }

// Deprecated: use [IsConnClosed].
func Gone(err error) bool { return IsConnClosed(err) }

// Deprecated: use [Servers.WithConn].
func (s Servers) Visit(ctx context.Context, addr string, login config.Login, timeout time.Duration, fn func(*Conn) error) error {
	return s.WithConn(ctx, addr, login, timeout, fn)
}

// Deprecated: use [Servers.NewConn].
func (s Servers) Talk(ctx context.Context, conn net.Conn, addr string) (*Conn, error) {
	return s.NewConn(ctx, conn, addr)
}

// Deprecated: use [Conn.Do].
func (c *Conn) Ask(args ...string) (Reply, error) { return c.Do(args...) }

// Deprecated: use [Conn.Pipeline].
func (c *Conn) AskAll(commands ...[]string) ([]Reply, error) { return c.Pipeline(commands...) }

// Deprecated: use [Conn.Buffered].
func (c *Conn) Rest() []byte { return c.Buffered() }
