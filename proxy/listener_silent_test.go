package proxy

import (
	"crypto/tls"
	"testing"

	"holdfast/config"
	"holdfast/internal/testkit/suite"
)

// dialSilent connects like a load balancer that sends its header with the client's first bytes.
func (env *testEnv) dialSilent() *client {
	env.t.Helper()
	c := env.dialFrom(balancerIP, "")
	env.awaitSilent(1)
	return c
}

func (env *testEnv) awaitSilent(n int) {
	env.t.Helper()
	silent := env.proxy.listeners[0].silent
	eventually(env.t, "the connections to wait for their header", func() bool {
		silent.mu.Lock()
		defer silent.mu.Unlock()
		return silent.waiting.Len() == n
	})
}

func (c *client) sendLateHeader(header string) {
	c.t.Helper()
	raw := c.nc.Conn
	if encrypted, ok := raw.(*tls.Conn); ok {
		raw = encrypted.NetConn()
	}
	if _, err := raw.Write([]byte(header)); err != nil {
		c.t.Fatal(err)
	}
}

func TestSilentConnectionOutlastsHeaderTimeout(t *testing.T) {
	suite.Slow(t)
	env := newTestEnv(t, startRedis(t).Addr, withAccessRules(t))
	c := env.dialSilent()
	env.dialFrom(balancerIP, "PROXY ")
	env.awaitAccessFailures(0, 1) // the later connection has timed out
	c.sendLateHeader(headerOfAllowed)
	c.doExpect(pong, "PING")
	env.expectClientAddresses("192.0.2.7:40000")
}

func TestSilentConnectionMakesRoomAtClientLimit(t *testing.T) {
	env := newTestEnv(t, startRedis(t).Addr, withAccessRules(t), func(cfg *config.Config) { cfg.Limits.MaxClients = 1 })
	silent := env.dialSilent()
	env.dialFrom(balancerIP, headerOfAllowed).doExpect(pong, "PING")
	silent.expectClosed()
	eventually(t, "its slot to be released", func() bool { return env.proxy.Stats().Clients == 1 })
	env.awaitAccessFailures(0, 0)
}

func TestSilentConnectionIsClosedInDrain(t *testing.T) {
	env := newTestEnv(t, startRedis(t).Addr, withAccessRules(t), withoutListenerTLS)
	c := env.dialSilent()
	env.stop()
	c.expectClosed()
}

func TestSilentConnectionIsHandedOver(t *testing.T) {
	for name, override := range map[string]func(*config.Config){"plain": withoutListenerTLS, "TLS": withListenerTLS, "sentinel": withEndpointFirst} {
		t.Run(name, func(t *testing.T) {
			env := newTestEnv(t, startRedis(t).Addr, override, withAccessRules(t))
			c, stranger := env.dialSilent(), env.dialFrom(balancerIP, "")
			env.awaitSilent(2)
			next := env.reload()
			next.awaitSilent(2)
			c.sendLateHeader(headerOfAllowed)
			c.doExpect(pong, "PING")
			next.expectClientAddresses("192.0.2.7:40000")
			stranger.sendLateHeader(headerOfStranger)
			stranger.expectRefused()
		})
	}
}

func TestSilentConnectionStaysIfRefused(t *testing.T) {
	env := newTestEnv(t, startRedis(t).Addr, withAccessRules(t))
	c, offers := env.dialSilent(), 0
	env.proxy.StopAccepting()
	for range 2 {
		env.proxy.HandOver(env.ctx, func(all []Client) []bool { offers += len(all); return make([]bool, len(all)) })
		env.awaitSilent(1)
	}
	if offers != 1 {
		t.Errorf("offered %d times, want 1", offers)
	}
	c.sendLateHeader(headerOfAllowed)
	c.doExpect(pong, "PING")
}
