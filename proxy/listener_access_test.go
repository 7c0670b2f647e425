package proxy

import (
	"crypto/tls"
	"fmt"
	"net"
	"slices"
	"testing"

	"holdfast/config"
	"holdfast/proxy/internal/proxyheader"
)

// Every address in 127.0.0.0/8 is local, so these tests choose a client's address by binding it.
const (
	balancerIP = "127.0.0.2"
	allowedIP  = "127.0.0.3"
	strangerIP = "127.0.0.4"

	headerOfAllowed  = "PROXY TCP4 192.0.2.7 10.0.0.1 40000 6379\r\n"
	localHeaderV2    = "\r\n\r\n\x00\r\nQUIT\n\x20\x00\x00\x00"
	headerOfStranger = "PROXY TCP4 198.51.100.7 10.0.0.1 40000 6379\r\n"
)

func networks(t *testing.T, texts ...string) config.Networks {
	list := make(config.Networks, len(texts))
	for i, text := range texts {
		if err := list[i].UnmarshalText([]byte(text)); err != nil {
			t.Fatal(err)
		}
	}
	return list
}

// withAccessRules configures the first listener for the addresses above.
func withAccessRules(t *testing.T) func(*config.Config) {
	return func(cfg *config.Config) {
		cfg.Listeners[0].Networks, cfg.Listeners[0].ProxyProtocol = networks(t, allowedIP, "192.0.2.0/24"), networks(t, balancerIP)
	}
}

// dialFrom connects to the first listener from ip, and sends header. It then uses TLS if the
// listener does.
func (env *testEnv) dialFrom(ip, header string) *client {
	env.t.Helper()
	nc, err := (&net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(ip)}}).Dial("tcp", env.addr)
	if err != nil {
		env.t.Fatal(err)
	}
	c := &client{t: env.t, nc: &conn{nc, nc.(*net.TCPConn)}}
	env.clients = append(env.clients, c)
	if c.send(header); env.cfg.Listeners[0].TLS.On() {
		c.nc.Conn = tls.Client(nc, clientTLS())
	}
	return c
}

// expectRefused checks that a command gets no reply, because the connection is closed.
func (c *client) expectRefused() {
	c.t.Helper()
	_, _ = c.nc.Write([]byte("SET refused 1\r\n")) // fails if the close has already arrived
	c.expectClosed()
}

func (env *testEnv) awaitAccessFailures(denied, badHeaders uint64) {
	env.t.Helper()
	eventually(env.t, "the closed connections to be counted", func() bool {
		st := env.proxy.Stats().Listeners[0]
		return st.Denied == denied && st.BadProxyHeaders == badHeaders
	})
}

func (env *testEnv) expectClientAddresses(want ...string) {
	env.t.Helper()
	var got []string
	for _, c := range env.proxy.Clients() {
		got = append(got, c.Address)
	}
	if slices.Sort(got); !slices.Equal(got, want) {
		env.t.Errorf("client addresses: %q, want %q", got, want)
	}
}

func TestAccessRules(t *testing.T) {
	for name, override := range map[string]func(*config.Config){
		"plain":    func(*config.Config) {},
		"TLS":      withListenerTLS,
		"tunnel":   func(cfg *config.Config) { cfg.Listeners[0].Mode = config.Tunnel },
		"sentinel": withEndpointFirst,
		"sentinel with TLS": func(cfg *config.Config) {
			withEndpointFirst(cfg)
			withListenerTLS(cfg)
		},
	} {
		t.Run(name, func(t *testing.T) {
			if name == "tunnel" && tlsEverywhere {
				t.Skip("a tunnel has no TLS of its own")
			}
			node := startRedis(t)
			env := newTestEnv(t, node.Addr, override, withAccessRules(t))
			direct, proxied := env.dialFrom(allowedIP, ""), env.dialFrom(balancerIP, headerOfAllowed)
			direct.doExpect(pong, "PING")
			proxied.doExpect(pong, "PING")

			env.dialFrom(strangerIP, "").expectRefused()
			env.dialFrom(balancerIP, headerOfStranger).expectRefused()
			env.dialFrom(balancerIP, "PROXY UNKNOWN\r\n").expectRefused() // counts as the load balancer itself
			env.dialFrom(strangerIP, headerOfAllowed).expectRefused()
			env.awaitAccessFailures(4, 0)
			env.dialFrom(balancerIP, "").expectRefused()
			env.dialFrom(balancerIP, "PROXY TCP4 nonsense\r\n").expectRefused()
			env.awaitAccessFailures(4, 2)

			env.expectClientAddresses(direct.nc.LocalAddr().String(), "192.0.2.7:40000")
			eventually(t, "the slots of closed clients to be released", func() bool { return env.proxy.Stats().Clients == 2 })
			dialTo(t, node.Addr).doExpect(":0\r\n", "EXISTS", "refused")
		})
	}
}

func withoutListenerTLS(cfg *config.Config) { cfg.Listeners[0].TLS = config.ServerTLS{} }

func TestCommandsInTheSegmentOfTheHeaderAreServed(t *testing.T) {
	env := newTestEnv(t, startRedis(t).Addr, withAccessRules(t), withoutListenerTLS)
	env.dialFrom(balancerIP, headerOfAllowed+"SET k v\r\nGET k\r\n").expect("+OK\r\n", bulk("v"))
}

// As a command, a version 1 header would shift every later reply by one, and a version 2 header
// would never end.
func TestUnexpectedProxyHeaderClosesTheClient(t *testing.T) {
	node := startRedis(t)
	for _, mode := range []config.Mode{config.Shared, config.Dedicated, config.Tunnel} {
		t.Run(string(mode), func(t *testing.T) {
			env := newTestEnv(t, node.Addr, withAccessRules(t), withoutListenerTLS, func(cfg *config.Config) { cfg.Listeners[0].Mode = mode })
			for _, header := range []string{headerOfAllowed, localHeaderV2} {
				for ip, input := range map[string]string{allowedIP: header, balancerIP: headerOfAllowed + header} {
					c := env.dialFrom(ip, input+"SET k v\r\n")
					c.expect(proxyheader.TextUnexpected)
					c.expectClosed()
				}
			}
			env.awaitAccessFailures(0, 4)
			if mode == config.Tunnel && tlsEverywhere {
				return // the node expects a TLS handshake
			}
			c := env.dialFrom(allowedIP, "")
			c.doExpect(":0\r\n", "EXISTS", "k")
			c.send(headerOfAllowed) // not the first input
			c.expectPrefix("-ERR unknown command")
		})
	}
}

// Health checks connect, perhaps send a header about themselves, and close or reset.
func TestHealthChecksAreNotReported(t *testing.T) {
	for name, override := range map[string]func(*config.Config){"data": func(*config.Config) {}, "sentinel": withEndpointFirst} {
		t.Run(name, func(t *testing.T) {
			env := newTestEnv(t, startRedis(t).Addr, override, withAccessRules(t), withoutListenerTLS)
			const rounds = 20
			for range rounds {
				for _, end := range []func(*client){(*client).close, (*client).reset} {
					end(env.dialFrom(allowedIP, ""))
					end(env.dialFrom(balancerIP, ""))
					end(env.dialFrom(balancerIP, localHeaderV2))
					c := env.dialFrom(balancerIP, "")
					c.send(fmt.Sprintf("PROXY TCP4 %s 127.0.0.1 %d 6379\r\n", balancerIP, c.nc.LocalAddr().(*net.TCPAddr).Port))
					end(c)
				}
			}
			eventually(t, "all connections to be accepted and closed", func() bool {
				st := env.proxy.Stats()
				return st.Connections == 8*rounds && st.Clients == 0
			})
			env.dialFrom(allowedIP, "").doExpect(pong, "PING")
			if st := env.proxy.Stats().Listeners[0]; st.Denied != 0 || st.BadProxyHeaders != 0 {
				t.Errorf("denied: %d, bad headers: %d", st.Denied, st.BadProxyHeaders)
			}
		})
	}
}

func TestDeniedClientsUseNoSlot(t *testing.T) {
	env := newTestEnv(t, startRedis(t).Addr, withAccessRules(t), func(cfg *config.Config) { cfg.Limits.MaxClients = 1 })
	env.dialFrom(allowedIP, "").doExpect(pong, "PING")
	env.dialFrom(strangerIP, "").expectRefused()
	if st := env.proxy.Stats(); st.TurnedAway != 0 || st.Listeners[0].Denied != 1 {
		t.Errorf("turned away: %d, denied: %d", st.TurnedAway, st.Listeners[0].Denied)
	}
}

func TestHandoverAppliesNetworksToTheRealAddress(t *testing.T) {
	env := newTestEnv(t, startRedis(t).Addr, withAccessRules(t), withoutListenerTLS)
	direct, proxied := env.dialFrom(allowedIP, ""), env.dialFrom(balancerIP, headerOfAllowed)
	proxied.doExpect(pong, "PING")
	direct.doExpect(pong, "PING")
	direct.sendCommand("BLPOP", "list", "0")
	next := env.reload(func(cfg *config.Config) { cfg.Listeners[0].Networks = networks(t, "192.0.2.7") })
	if tlsEverywhere {
		direct.close() // with TLS to the node, a blocked client stays in the old process
	} else {
		direct.expectClosed()
		next.awaitAccessFailures(1, 0)
	}
	proxied.doExpect(pong, "PING")
	next.expectClientAddresses("192.0.2.7:40000")
}

func TestMigrationKeepsTheRealAddress(t *testing.T) {
	env := newTestEnv(t, startRedis(t).Addr, withAccessRules(t), withoutListenerTLS)
	c := env.dialFrom(balancerIP, headerOfAllowed)
	c.doExpect(pong, "PING")
	next := env.startPeerProxy()
	if n := env.migrateClients(next); n != 1 {
		t.Fatalf("%d clients migrated", n)
	}
	c.doExpect(pong, "PING")
	next.expectClientAddresses("192.0.2.7:40000")
}
