package chaos

import (
	"context"
	"io"
	"net"
	"sync"
	"time"

	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/rig"
)

// Naive is a typical simple TCP proxy. It polls the first Sentinel for the master, connects clients
// to that node, and closes them when the master changes.
func Naive(ctx context.Context, env *Env, _ io.Writer) (*RunningEndpoint, error) {
	var addr string
	if err := rig.FreeAddrs(env.Endpoint(), &addr); err != nil {
		return nil, err
	}
	l, err := env.Endpoint().Listen("tcp", addr)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	n := &naiveProxy{cluster: env.Cluster, conns: make(map[net.Conn]bool)}
	n.wg.Go(func() { n.pollMaster(ctx) })
	n.wg.Go(func() { n.accept(ctx, l) })
	return &RunningEndpoint{Addr: addr, Stop: func() {
		cancel()
		l.Close()
		n.wg.Wait()
	}}, nil
}

// naiveProxy owns the connections of its listener until it is stopped.
type naiveProxy struct {
	cluster *redistest.Cluster
	wg      sync.WaitGroup

	mu     sync.Mutex
	master string            // address for new clients; "" if unknown
	conns  map[net.Conn]bool // client and server side of every connection
}

// pollMaster queries the first Sentinel until ctx is done.
func (n *naiveProxy) pollMaster(ctx context.Context) {
	tick := time.NewTicker(100 * time.Millisecond)
	defer tick.Stop()
	for {
		if r, err := n.cluster.Sentinels[0].Do(ctx, "SENTINEL", "GET-MASTER-ADDR-BY-NAME", n.cluster.MasterName()); err == nil {
			if pair, ok := r.([]any); ok && len(pair) == 2 {
				n.setMaster(net.JoinHostPort(pair[0].(string), pair[1].(string)))
			}
		}
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}

// setMaster records the master and closes all connections if it has changed.
func (n *naiveProxy) setMaster(master string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.master == master {
		return
	}
	n.master = master
	for c := range n.conns {
		c.Close()
	}
}

// accept serves clients until the listener is closed.
func (n *naiveProxy) accept(ctx context.Context, l net.Listener) {
	for {
		client, err := l.Accept()
		if err != nil {
			return
		}
		n.wg.Go(func() { n.serve(ctx, client) })
	}
}

// serve relays one client until either side closes or ctx is done.
func (n *naiveProxy) serve(ctx context.Context, client net.Conn) {
	defer client.Close()
	n.mu.Lock()
	master := n.master
	n.mu.Unlock()
	server, err := n.cluster.Endpoint().DialContext(ctx, "tcp", master)
	if err != nil {
		return
	}
	defer server.Close()
	if !n.track(master, client, server) {
		return
	}
	defer n.untrack(client, server)
	relay(ctx, client, server)
}

// relay copies bytes in both directions until either side closes or ctx is done. It closes both
// connections.
func relay(ctx context.Context, client, server net.Conn) {
	closeBoth := func() { client.Close(); server.Close() }
	defer context.AfterFunc(ctx, closeBoth)()
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() {
		_, _ = io.Copy(server, client)
		closeBoth()
	})
	_, _ = io.Copy(client, server)
	closeBoth()
}

// track registers a pair of connections. It returns false if the master has changed since they were
// opened.
func (n *naiveProxy) track(master string, pair ...net.Conn) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	if master != n.master {
		return false
	}
	for _, c := range pair {
		n.conns[c] = true
	}
	return true
}

func (n *naiveProxy) untrack(pair ...net.Conn) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, c := range pair {
		delete(n.conns, c)
	}
}
