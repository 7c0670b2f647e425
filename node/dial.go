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
	dialRetryInterval  = 50 * time.Millisecond
	dialAttemptTimeout = time.Second
)

// dialResult is the result of an attempt.
type dialResult struct {
	conn net.Conn
	err  error
}

// resolve returns every address that a host:port may be dialled at.
func (s Servers) resolve(ctx context.Context, addr string) ([]string, error) {
	host, port, err := net.SplitHostPort(addr)
	if err != nil || s.Find == nil {
		return []string{addr}, nil
	}
	ips, err := s.Find(ctx, host)
	addrs := make([]string, len(ips))
	for i, ip := range ips {
		addrs[i] = net.JoinHostPort(ip.Unmap().String(), port)
	}
	return addrs, err
}

// dialStaggered dials the addresses of a server until an attempt succeeds or fails, or ctx ends. All
// attempts have ended when it returns: a cancelled dial ends at once.
func (s Servers) dialStaggered(ctx context.Context, addr string) (net.Conn, error) {
	addrs, err := s.resolve(ctx, addr)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	var attempts sync.WaitGroup
	defer attempts.Wait()
	defer cancel()
	results := make(chan dialResult)
	ticker := time.NewTicker(dialRetryInterval)
	defer ticker.Stop()
	for i := 0; ; i++ {
		next := i % len(addrs) // another address may answer where the previous one is silent
		attempts.Go(func() { s.dialAttempt(ctx, slices.Concat(addrs[next:], addrs[:next]), results) })
		select {
		case res := <-results:
			if errors.Is(res.err, syscall.ECONNRESET) { // accepted and closed before the socket was used
				res.err = s.Unheard(res.err)
			}
			if res.err != nil {
				s.notifyUnreachable(addr)
			}
			return res.conn, Bare(res.err)
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-ticker.C:
			s.notifyUnreachable(addr)
		}
	}
}

func (s Servers) notifyUnreachable(addr string) {
	if s.Unreached != nil {
		s.Unreached(addr)
	}
}

// dialAttempt runs one attempt. It ends after dialAttemptTimeout or with ctx, and closes a connection that
// comes too late.
func (s Servers) dialAttempt(ctx context.Context, addrs []string, results chan<- dialResult) {
	attemptCtx, cancel := context.WithTimeout(ctx, dialAttemptTimeout)
	defer cancel()
	conn, err := s.Dial(attemptCtx, "tcp", addrs[0])
	for i := 1; i < len(addrs) && err != nil && attemptCtx.Err() == nil; i++ {
		conn, err = s.Dial(attemptCtx, "tcp", addrs[i])
	}
	if err != nil && attemptCtx.Err() != nil {
		return // other attempts continue
	}
	select {
	case results <- dialResult{conn, err}:
	case <-ctx.Done():
		if conn != nil {
			_ = conn.Close()
		}
	}
}
