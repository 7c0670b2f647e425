package chaos

import (
	"context"
	"net"
)

// directWriter bypasses the endpoint. It asks the Sentinels for the master whenever it connects.
type directWriter struct{ worker }

func newDirectWriter(c *client, env *Env) worker {
	dial := func(ctx context.Context) (net.Conn, error) {
		master, err := env.Master(ctx)
		if err != nil {
			return nil, err
		}
		return env.clientHost().DialContext(ctx, "tcp", master.Addr)
	}
	c.runState = &runState{dial: dial, startedAt: c.startedAt, replyTimeout: c.replyTimeout, slowdown: c.slowdown, stop: c.stop, drain: c.drain}
	return directWriter{newWriter(c)}
}

// run discards the connection errors and error replies, from which no endpoint protects this client.
func (w directWriter) run() {
	w.worker.run()
	c := w.base()
	c.disconnects, c.refused, c.errors = nil, 0, nil
}
