package node

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"
	"sync"
	"syscall"
	"time"

	"holdfast/config"
)

// Servers describes how to reach servers of one kind: nodes or Sentinels.
type Servers struct {
	TLS config.ClientTLS
	Key string // the name of the TLS section in the configuration

	Dial func(ctx context.Context, network, address string) (net.Conn, error)
	Find func(ctx context.Context, host string) ([]netip.Addr, error) // looks up a host name; nil: Dial does it

	// Unreached, if set, is called with an address that refuses a dial, and repeatedly while one
	// is silent. It must not block.
	Unreached func(addr string)
}

// A kernel repeats a lost SYN only after a second (RFC 6298, section 2). A single attempt, made
// just before a node becomes reachable, would therefore succeed a second late, while all
// commands wait. So another attempt starts every 50 ms, and each ends before the kernel would
// repeat anything: at most twenty at a time.
const (
	dialAgain = 50 * time.Millisecond
	dialEach  = time.Second
)

// dialled is the result of an attempt.
type dialled struct {
	conn net.Conn
	err  error
}

// addresses returns every address that a host:port may be dialled at.
func (s Servers) addresses(ctx context.Context, addr string) ([]string, error) {
	host, port, err := net.SplitHostPort(addr)
	if err != nil || s.Find == nil {
		return []string{addr}, nil
	}
	ips, err := s.Find(ctx, host)
	all := make([]string, len(ips))
	for i, ip := range ips {
		all[i] = net.JoinHostPort(ip.Unmap().String(), port)
	}
	return all, err
}

// reach dials the addresses of a server until an attempt succeeds or fails, or ctx ends. All
// attempts have ended when it returns: a cancelled dial ends at once.
func (s Servers) reach(ctx context.Context, addr string) (net.Conn, error) {
	addrs, err := s.addresses(ctx, addr)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	var attempts sync.WaitGroup
	defer attempts.Wait()
	defer cancel()
	first := make(chan dialled)
	tick := time.NewTicker(dialAgain)
	defer tick.Stop()
	for i := 0; ; i++ {
		next := i % len(addrs) // another address may answer where the previous one is silent
		attempts.Go(func() { s.attempt(ctx, slices.Concat(addrs[next:], addrs[:next]), first) })
		select {
		case d := <-first:
			if errors.Is(d.err, syscall.ECONNRESET) { // accepted and closed before the socket was used
				d.err = s.Unheard(d.err)
			}
			if d.err != nil {
				s.unreached(addr)
			}
			return d.conn, Bare(d.err)
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-tick.C:
			s.unreached(addr)
		}
	}
}

func (s Servers) unreached(addr string) {
	if s.Unreached != nil {
		s.Unreached(addr)
	}
}

// attempt runs one attempt. It ends after dialEach or with ctx, and closes a connection that
// comes too late.
func (s Servers) attempt(ctx context.Context, addrs []string, first chan<- dialled) {
	bounded, cancel := context.WithTimeout(ctx, dialEach)
	defer cancel()
	conn, err := s.Dial(bounded, "tcp", addrs[0])
	for i := 1; i < len(addrs) && err != nil && bounded.Err() == nil; i++ {
		conn, err = s.Dial(bounded, "tcp", addrs[i])
	}
	if err != nil && bounded.Err() != nil {
		return // other attempts continue
	}
	select {
	case first <- dialled{conn, err}:
	case <-ctx.Done():
		if conn != nil {
			_ = conn.Close()
		}
	}
}
