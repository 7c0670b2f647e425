package handover

import (
	"crypto/tls"
	"net"
	"os"
	"time"
)

// Deprecated: use [NewChannel].
func Over(conn *tls.Conn) *Channel { return NewChannel(conn) }

// Deprecated: use [Channel.SetTimeout].
func (c *Channel) Within(d time.Duration) { c.SetTimeout(d) }

// Deprecated: use [Channel.Send].
func (c *Channel) Say(v any) error { return c.Send(v) }

// Deprecated: use [Channel.Receive].
func (c *Channel) Hear(v any) error { return c.Receive(v) }

// Deprecated: use [Line.SetTimeout].
func (l *Line) Within(d time.Duration) { l.SetTimeout(d) }

// Deprecated: use [Socket.Restore].
func (s *Socket) Make() (fd int, err error) { return s.Restore() }

// Deprecated: use [DupListener].
func Copy(ln *net.TCPListener) *os.File { return DupListener(ln) }
