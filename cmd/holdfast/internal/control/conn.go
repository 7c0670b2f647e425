package control

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"strings"
	"syscall"
	"time"

	"holdfast/health"
	"holdfast/internal/localaddr"
	"holdfast/legible"
	"holdfast/node"
)

const (
	requestTimeout       = 5 * time.Second
	maxUnidentifiedBytes = 16 << 20 // limits a response until its sender is known to be a holdfast
)

// httpConn is a connection for one HTTP request. Unlike http.Client, it uses no HTTP proxy, follows
// no redirect, and can tell what a server sent instead of HTTP. Its errors are written for users.
type httpConn struct {
	net.Conn
	host string // value of the Host header

	// identified is true if the server is a holdfast. The response may then have any size, and
	// timeout applies to each read instead of the whole response.
	identified bool
	timeout    time.Duration // 0 for none
	received   int
}

// dialHTTP connects to target. source may be nil.
func dialHTTP(ctx context.Context, target string, source net.Addr) (*httpConn, error) {
	conn, err := (&net.Dialer{Timeout: requestTimeout, LocalAddr: source}).DialContext(ctx, "tcp", target)
	var dnsErr *net.DNSError
	switch {
	case err == nil:
		return &httpConn{Conn: conn, host: target, timeout: requestTimeout}, nil
	case errors.Is(err, syscall.ECONNREFUSED):
		return nil, ErrNothingListens
	case errors.As(err, &dnsErr):
		return nil, fmt.Errorf("the name %s cannot be resolved", dnsErr.Name)
	case os.IsTimeout(err):
		return nil, fmt.Errorf("no connection within %v; the machine may be down or behind a firewall", requestTimeout)
	}
	return nil, fmt.Errorf("the connection failed (%w)", node.StripAddrs(err))
}

// dialControl connects to target for a request that changes state. holdfast accepts those only from
// the loopback address and for the host localhost. The kernel lets that address connect to every
// address of its own machine, and to no other, so this also works if holdfast does not listen on
// loopback.
func dialControl(ctx context.Context, target string) (*httpConn, error) {
	c, err := dialHTTP(ctx, target, nil)
	if err != nil {
		return nil, err
	}
	server := c.RemoteAddr().(*net.TCPAddr).AddrPort()
	if !reachableFromLoopback(server.Addr().Unmap()) {
		return c, nil // holdfast says why it refuses
	}
	source := net.IPv6loopback
	if server.Addr().Unmap().Is4() {
		source = net.IPv4(127, 0, 0, 1)
	}
	if !c.LocalAddr().(*net.TCPAddr).IP.Equal(source) {
		c.Close()
		if c, err = dialHTTP(ctx, server.String(), &net.TCPAddr{IP: source}); err != nil {
			return nil, fmt.Errorf("this request must come from %s, and that connection failed: %w", source, err)
		}
	}
	c.host = fmt.Sprint("localhost:", server.Port())
	return c, nil
}

// reachableFromLoopback reports whether ip is an address of this machine. An IPv6 link-local
// address does not count, because its replies are tied to its interface.
func reachableFromLoopback(ip netip.Addr) bool {
	return localaddr.IsLocal(ip) && !(ip.Is6() && ip.IsLinkLocalUnicast())
}

// request sends a request and reads the head of the response. The caller closes c instead of the
// body.
func (c *httpConn) request(method, path string) (*http.Response, error) {
	req, err := http.NewRequest(method, path, nil)
	if err != nil {
		return nil, err
	}
	req.Host, req.Close = c.host, true
	if c.timeout > 0 {
		_ = c.SetDeadline(time.Now().Add(c.timeout))
	}
	_ = req.Write(c.Conn) // if the server has closed the connection, what it sent says more
	r := bufio.NewReader(c)
	first, err := r.Peek(1)
	switch {
	case os.IsTimeout(err):
		return nil, fmt.Errorf("no response within %v: the program there is stalled, or this is a port for Redis clients that waits for a master", c.timeout)
	case err != nil && c.identified:
		return nil, errors.New(c.describe(err))
	case err != nil:
		return nil, errors.New("the connection was closed without a response, as on a port for Redis clients or for TLS")
	case strings.Contains("-+$*", string(first)):
		return nil, errors.New("this is a port for Redis clients, not the HTTP port health.address")
	}
	resp, err := http.ReadResponse(r, req)
	if err != nil {
		return nil, errors.New("the program there does not speak plain HTTP")
	}
	c.identified = c.identified || resp.Header.Get(health.VersionHeader) != ""
	return resp, nil
}

func (c *httpConn) Read(p []byte) (int, error) {
	if !c.identified && c.received > maxUnidentifiedBytes {
		return 0, fmt.Errorf("it is longer than %d MiB", maxUnidentifiedBytes>>20)
	}
	if c.identified && c.timeout > 0 {
		_ = c.SetReadDeadline(time.Now().Add(c.timeout))
	}
	n, err := c.Conn.Read(p)
	c.received += n
	return n, err
}

// describe says why reading from c failed.
func (c *httpConn) describe(err error) string {
	switch {
	case os.IsTimeout(err):
		return fmt.Sprintf("the response timed out after %v", c.timeout)
	case errors.Is(err, net.ErrClosed):
		return "this command was interrupted"
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF), errors.Is(err, syscall.ECONNRESET):
		return "the server closed the connection"
	}
	return legible.Line(err.Error())
}

// DialAddress converts a listen address to an address to dial: a wildcard host becomes the loopback
// address.
func DialAddress(address string) (string, error) {
	if address == "" {
		return "", errors.New("health.address is empty, so this holdfast has no HTTP server")
	}
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		return "", fmt.Errorf("health address %q is not host:port", address)
	}
	if port == "0" {
		return "", errors.New("health.address has port 0, so the system chose a port; find the address in holdfast's log and pass it with -a")
	}
	if ip, err := netip.ParseAddr(host); host == "" || err == nil && ip == netip.IPv4Unspecified() {
		host = "127.0.0.1"
	} else if err == nil && ip == netip.IPv6Unspecified() {
		host = "::1"
	}
	return net.JoinHostPort(host, port), nil
}
