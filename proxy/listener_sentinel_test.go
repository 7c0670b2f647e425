package proxy

import (
	"errors"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"holdfast/config"
	"holdfast/internal/testkit/respclient"
	"holdfast/proxy/internal/endpoint"
)

// listenerLike returns a listener for the same master as the first, with the same TLS setting.
func listenerLike(cfg *config.Config, role config.Role, announce string) config.Listener {
	l := config.DefaultListener()
	l.Address, l.Master, l.TLS, l.Role, l.Announce = "127.0.0.1:0", masterName, cfg.Listeners[0].TLS, role, announce
	return l
}

// withEndpointFirst puts a Sentinel endpoint before the other listeners, so that env.dial connects
// to it.
func withEndpointFirst(cfg *config.Config) {
	cfg.Listeners = slices.Insert(cfg.Listeners, 0, listenerLike(cfg, config.RoleSentinel, ""))
}

// namedAddresses returns the addresses in the reply to SENTINEL subcommand.
func (c *client) namedAddresses(subcommand string) (addrs []string) {
	c.t.Helper()
	reply := respclient.Decode(c.do("SENTINEL", subcommand, masterName))
	if subcommand == "GET-MASTER-ADDR-BY-NAME" {
		return []string{net.JoinHostPort(reply.Elems[0].Text, reply.Elems[1].Text)}
	}
	for _, entry := range reply.Elems {
		addrs = append(addrs, net.JoinHostPort(entry.Elems[3].Text, entry.Elems[5].Text))
	}
	return addrs
}

func TestEndpointNamesOnlyOwnListeners(t *testing.T) {
	env := newTestEnv(t, startRedis(t).Addr, withEndpointFirst, func(cfg *config.Config) {
		cfg.Listeners = append(cfg.Listeners,
			listenerLike(cfg, config.RoleMaster, "second.example.com:1"),
			listenerLike(cfg, config.RoleReplica, "[2001:db8::1]:2"),
			listenerLike(cfg, config.RoleReplica, "[2001:db8::1]:2"),
			listenerLike(cfg, config.RoleSentinel, "sentinel.example.com:3"))
	})
	master := env.proxy.Stats().Listeners[1].Address
	c := env.dial()
	check := func() {
		t.Helper()
		for subcommand, want := range map[string]string{"GET-MASTER-ADDR-BY-NAME": master, "REPLICAS": "[2001:db8::1]:2", "SENTINELS": "sentinel.example.com:3"} {
			if got := c.namedAddresses(subcommand); !slices.Equal(got, []string{want}) {
				t.Errorf("SENTINEL %s names %q, want %s", subcommand, got, want)
			}
		}
	}
	check()
	subscriber := env.dial()
	subscriber.doExpectPrefix("*3\r\n", "PSUBSCRIBE", "*")
	env.fenceMaster()
	check()
	env.switchMaster(startRedis(t).Addr)
	check()
	subscriber.doExpect("*2\r\n"+bulk("pong")+bulk(""), "PING") // no event came first

	data := dialTo(t, master)
	defer data.close()
	data.doExpect("+OK\r\n", "SET", "k", "v")
	st := env.proxy.Stats()
	if l := st.Listeners[0]; l.Role != config.RoleSentinel || l.Mode != "sentinel" || l.Clients != 2 || l.Commands != 11 || st.Masters[0].Clients != 1 || st.Clients != 3 {
		t.Errorf("endpoint: %+v; clients of the master: %d; all clients: %d", l, st.Masters[0].Clients, st.Clients)
	}
}

func TestAnnouncedAddress(t *testing.T) {
	for _, c := range []struct{ address, bound, announce, local, want string }{
		{"0.0.0.0:6379", "[::]:6379", "", "10.0.0.1", "10.0.0.1 6379"},
		{":0", "[::]:40000", "", "2001:db8::1", "2001:db8::1 40000"},
		{":6379", "", "", "10.0.0.1", "10.0.0.1 6379"},
		{"localhost:6379", "127.0.0.1:6379", "", "10.0.0.1", "127.0.0.1 6379"},
		{":6379", "[::]:6379", "Redis.example.com:06380", "10.0.0.1", "Redis.example.com 6380"},
		{":0", "", "", "10.0.0.1", " "},
	} {
		lis := &listener{cfg: config.Listener{Address: c.address, Announce: c.announce}}
		if c.bound != "" {
			lis.lastBoundAddr.Store(&c.bound)
		}
		got, err := lis.announcedAddress(netip.MustParseAddr(c.local))
		if got.Host+" "+got.Port != c.want || (err != nil) != (got == endpoint.Address{}) {
			t.Errorf("%+v: got %+v, %v", c, got, err)
		}
	}
}

func TestEndpointClientsCountTowardsMaxClients(t *testing.T) {
	env := newTestEnv(t, startRedis(t).Addr, withEndpointFirst, withoutListenerTLS, func(cfg *config.Config) { cfg.Limits.MaxClients = 1 })
	first := env.dialFrom(allowedIP, "")
	first.doExpect(pong, "PING")
	env.dialFrom(allowedIP, "").expect(textMaxClients)
	if !env.proxy.Kill(env.proxy.Clients()[0].ID) {
		t.Fatal("Kill does not find the client")
	}
	first.expectClosed()
	eventually(t, "the slot to be released", func() bool { return env.proxy.Stats().Clients == 0 })
	env.dialFrom(allowedIP, "").doExpect(pong, "PING")
}

func TestEndpointClientsAreClosedWithTheirAddress(t *testing.T) {
	env := newTestEnv(t, startRedis(t).Addr, withEndpointFirst)
	c := env.dial()
	c.doExpect(pong, "PING")
	if other, own := env.proxy.CloseClientsAt([]netip.Addr{netip.MustParseAddr(strangerIP)}), env.proxy.CloseClientsAt(loopbackAddrs); other != 0 || own != 1 {
		t.Errorf("closed %d clients of another address and %d of this one", other, own)
	}
	c.expectClosed()
}

// A client must not be resumed on a listener that has become a Sentinel endpoint.
func TestEndpointAdoptsNoClient(t *testing.T) {
	env := newTestEnv(t, startRedis(t).Addr)
	c := env.dial()
	c.doExpect("+OK\r\n", "SET", "k", "v")
	next := env.startPeerProxy(withEndpointFirst, func(cfg *config.Config) { cfg.Listeners[1].Address = "127.0.0.2:0" })
	env.proxy.StopAccepting()
	env.proxy.HandOver(env.ctx, func(clients []Client) []bool {
		if _, err := next.proxy.Accept(clients[0]); !errors.Is(err, errNoListener) {
			t.Errorf("Accept: %v", err)
		}
		return []bool{false}
	})
	c.doExpect(bulk("v"), "GET", "k")
	if ports := next.proxy.MastersByPort(loopbackAddrs[0]); len(ports) != 0 {
		t.Errorf("clients may migrate to the endpoint: %v", ports)
	}
	if role := next.dial().do("ROLE"); !strings.Contains(role, "sentinel") {
		t.Errorf("ROLE on the inherited socket: %q", role)
	}
}
