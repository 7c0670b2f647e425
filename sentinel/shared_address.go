package sentinel

import (
	"context"
	"errors"
	"net/netip"
	"slices"

	"holdfast/node"
)

// A configured address may lead to several Sentinels: a load balancer picks one for each
// connection, and a headless name has an IP address for each. This file chooses among them. It
// always dials the configured name, for which the certificates are valid.

// dialFirst returns settings that begin with the IP address whose index pick returns.
func (w *watcher) dialFirst(pick func([]netip.Addr) int) node.Servers {
	servers := w.group.sentinels
	servers.Find = func(ctx context.Context, host string) ([]netip.Addr, error) {
		ips, err := w.group.sentinels.Find(ctx, host)
		if len(ips) < 2 {
			return ips, err
		}
		i := max(pick(ips), 0)
		return slices.Concat(ips[i:], ips[:i]), err
	}
	return servers
}

// dialNth returns settings that begin with another IP address for each n. They stay within one
// family, because the other leads to the same Sentinels.
func (w *watcher) dialNth(n uint64) node.Servers {
	return w.dialFirst(func(ips []netip.Addr) int {
		family := slices.DeleteFunc(slices.Clone(ips), func(ip netip.Addr) bool { return ip.Unmap().Is4() != ips[0].Unmap().Is4() })
		return slices.Index(ips, family[n%uint64(len(family))])
	})
}

// dialPolled returns settings that begin with the IP address that is being polled.
func (w *watcher) dialPolled() node.Servers {
	poll := w.pollState.Load()
	if !poll.connected {
		return w.dialNth(poll.failures)
	}
	return w.dialFirst(func(ips []netip.Addr) int {
		return slices.IndexFunc(ips, func(ip netip.Addr) bool { return ip.Unmap() == poll.remote.Addr() })
	})
}

// maxRedials is enough for a load balancer that picks one of five Sentinels at random, in all but
// one case in a thousand.
const maxRedials = 32

// connectSentinel opens a connection to the Sentinel whose reports come from addr. Another one at
// that address has not been checked, and may not even monitor the same master.
func (g *Group) connectSentinel(ctx context.Context, addr string) (*node.Conn, error) {
	watchers := *g.watchers.Load()
	i := slices.IndexFunc(watchers, func(w *watcher) bool { return w.addr == addr })
	if i < 0 || !watchers[i].configured || !watchers[i].pollState.Load().connected {
		return g.sentinels.Connect(ctx, addr, g.conf.Login, queryTimeout)
	}
	w := watchers[i]
	for range maxRedials {
		c, err := w.connect(ctx, w.dialPolled(), queryTimeout)
		if err != nil {
			return nil, err
		}
		if w.checkSameSentinel(c) == nil {
			return c.Conn, nil
		}
		c.Close()
	}
	return nil, errors.New("new connections to this address reach other Sentinels than the one that holdfast polls")
}

// withSentinel calls fn with a connection from connectSentinel, all within queryTimeout.
func (g *Group) withSentinel(ctx context.Context, addr string, fn func(*node.Conn) error) error {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	c, err := g.connectSentinel(ctx, addr)
	if err != nil {
		return err
	}
	defer c.Close()
	return fn(c)
}
