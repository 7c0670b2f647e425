package proxy

import (
	"context"
	"crypto/tls"
	"net"
	"os"
	"runtime"
	"sync"
	"testing"

	"holdfast/config"
	"holdfast/internal/testkit/pki"
	"holdfast/internal/testkit/redistest"
)

// tlsEverywhere reports whether clients, nodes and Sentinels use TLS unless a test chooses
// otherwise. The suite runs all tests a second time with HOLDFAST_TEST_TLS=1.
var tlsEverywhere = os.Getenv("HOLDFAST_TEST_TLS") != ""

// testCA returns the certificate authority shared by all tests. It has issued the certificates
// "server" and "client".
var testCA = sync.OnceValue(func() *pki.Authority {
	dir, err := os.MkdirTemp("", "holdfast-pki-")
	if err != nil {
		panic(err)
	}
	a, err := pki.New(dir, "ca")
	for _, name := range []string{"server", "client"} {
		if err == nil {
			err = a.Issue(name)
		}
	}
	if err != nil {
		panic(err)
	}
	return a
})

func TestMain(m *testing.M) {
	runtime.GOMAXPROCS(max(3, runtime.GOMAXPROCS(0))) // a loop keeps one P, and the test should not compete with the tracker for the other
	if a := testCA(); tlsEverywhere {
		redistest.TLS = a
	}
	code := m.Run()
	os.RemoveAll(testCA().File(""))
	os.Exit(code)
}

func serverTLS() config.ServerTLS {
	return config.ServerTLS{CertFile: testCA().File("server.pem"), KeyFile: testCA().File("server.key")}
}

func clientTLS() *tls.Config {
	return &tls.Config{RootCAs: testCA().Pool(), ServerName: "127.0.0.1"}
}

// withListenerTLS enables TLS on the first listener, regardless of HOLDFAST_TEST_TLS.
func withListenerTLS(cfg *config.Config) { cfg.Listeners[0].TLS = serverTLS() }

// upstreamTLS returns the TLS settings for nodes and Sentinels when tlsEverywhere is set.
func upstreamTLS(t testing.TB) config.ClientTLS { return upstreamTLSForCA(t, testCA()) }

// upstreamTLSForCA returns TLS settings that trust servers certified by a.
func upstreamTLSForCA(t testing.TB, a *pki.Authority) config.ClientTLS {
	t.Helper()
	cfg, err := a.ClientTLS()
	if err != nil {
		t.Fatal(err)
	}
	return cfg
}

// tlsListenerAddrs contains the addresses of the proxy listeners that use TLS.
var tlsListenerAddrs sync.Map

// conn is a TCP or TLS connection that supports half-close.
type conn struct {
	net.Conn
	tcp *net.TCPConn
}

// connectClient dials addr, with TLS if that address uses it.
func connectClient(t testing.TB, addr string) *conn {
	t.Helper()
	c := dialPlaintext(t, addr).nc
	if _, ok := tlsListenerAddrs.Load(addr); ok || tlsEverywhere {
		s := tls.Client(c.tcp, clientTLS())
		ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
		defer cancel()
		if err := s.HandshakeContext(ctx); err != nil {
			t.Fatalf("%s: %v", addr, err)
		}
		c.Conn = s
	}
	return c
}

// CloseWrite closes the sending side of the connection.
func (c *conn) CloseWrite() error {
	if s, ok := c.Conn.(*tls.Conn); ok {
		s.CloseWrite()
	}
	return c.tcp.CloseWrite()
}

// SetLinger sets SO_LINGER on the socket.
func (c *conn) SetLinger(seconds int) { c.tcp.SetLinger(seconds) }

// Close closes the socket without a TLS close_notify, like a process that exits.
func (c *conn) Close() error { return c.tcp.Close() }
