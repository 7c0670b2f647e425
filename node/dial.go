package node

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/netip"
	"slices"
	"sync"
	"syscall"
	"time"

	"holdfast/config"
)

// Servers describes how to connect to one kind of server: Redis nodes or Sentinels.
type Servers struct {
	TLS config.ClientTLS
	Key string // configuration key of the TLS section, for error messages

	Dial func(ctx context.Context, network, address string) (net.Conn, error)
	Find func(ctx context.Context, host string) ([]netip.Addr, error) // resolves a host name; if nil, Dial does

	// OnUnreachable, if set, is called when a dial to addr fails, and repeatedly while it gets no
	// response. It must not block.
	OnUnreachable func(addr string)

	adjustTLS func(*tls.Config) // see PeerCertificates; may be nil
}

// The kernel retransmits a lost SYN only after a second (RFC 6298, section 2). A single attempt
// made just before a node becomes reachable would therefore succeed a second late, while all
// commands wait. Instead, a new attempt starts every 50 ms, and each times out before the kernel
// would retransmit, so at most twenty run at a time.
const (
	dialRetryInterval  = 50 * time.Millisecond
	dialAttemptTimeout = time.Second
)

// dialResult is the result of one dial attempt.
type dialResult struct {
	conn net.Conn
	err  error
}

// resolve returns all addresses to dial for a host:port.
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

// dialStaggered starts overlapping dial attempts until one succeeds or fails, or ctx is done. It
// waits for all attempts to exit, which cancelled dials do immediately.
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
		next := i % len(addrs) // rotate, in case only some addresses respond
		attempts.Go(func() { s.dialAttempt(ctx, slices.Concat(addrs[next:], addrs[:next]), results) })
		select {
		case res := <-results:
			if errors.Is(res.err, syscall.ECONNRESET) { // accepted and closed before the socket was used
				res.err = s.ExplainNoReply(res.err)
			}
			if res.err != nil {
				s.notifyUnreachable(addr)
			}
			return res.conn, StripAddrs(res.err)
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-ticker.C:
			s.notifyUnreachable(addr)
		}
	}
}

func (s Servers) notifyUnreachable(addr string) {
	if s.OnUnreachable != nil {
		s.OnUnreachable(addr)
	}
}

// dialAttempt tries addrs in order, for at most dialAttemptTimeout or until ctx is done. It closes
// a connection that is no longer needed.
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
