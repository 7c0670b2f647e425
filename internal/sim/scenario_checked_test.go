//go:build sim

package sim

import "fmt"

// checkedConn is a scripted client whose commands the world's checks judge, as they do in a seed.
// The methods of plan add commands.
type checkedConn struct {
	*plan
	s *scenario
}

func (s *scenario) dialChecked(holdfast, listener int) *checkedConn {
	s.t.Helper()
	s.numConns++
	name, conn := fmt.Sprint("conn", s.numConns), &checkedConn{s: s}
	s.connect(name, s.holdfasts[holdfast], listener, func(c *client) { conn.plan = newPlan(c, s.net.Rand(name), name) })
	s.await("a connection", func() bool { return conn.plan != nil })
	return conn
}

// send runs the operations, sends all added commands as one pipeline, and returns them.
func (c *checkedConn) send(operations ...func()) []*command {
	for _, add := range operations {
		add()
	}
	commands := c.take(len(c.commands))
	for _, cmd := range commands {
		c.c.issue(cmd)
	}
	c.c.flush()
	return commands
}

// do is send, and then waits for all replies or the end of the connection.
func (c *checkedConn) do(operations ...func()) []*command {
	c.s.t.Helper()
	commands := c.send(operations...)
	c.s.await("the replies to "+c.c.name, func() bool { return len(c.c.pending) == 0 || c.c.closed })
	return commands
}
