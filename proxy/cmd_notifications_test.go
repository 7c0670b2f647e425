package proxy

import (
	"fmt"
	"testing"

	"holdfast/config"
	"holdfast/proxy/command"
)

const enableNotifications = "CLIENT MAINT_NOTIFICATIONS ON"

// TestNotificationsDoNotPin matters because most client libraries enable notifications on every
// connection.
func TestNotificationsDoNotPin(t *testing.T) {
	skipUnlessShared(t)
	env := newTestEnv(t, startRedis(t).Addr)
	for i := range 20 {
		c := env.dial()
		c.doExpectPrefix("%7\r\n", "HELLO", "3")
		c.send(encodePipeline(enableNotifications+" moving-endpoint-type internal-ip", "CLIENT SETINFO LIB-NAME x", "SET k v", "GET k"))
		c.expect(ok)
		c.read() // Redis 7.0 does not know SETINFO
		c.expect(ok, bulk("v"))
		if i == 0 {
			continue
		}
		if st := env.proxy.Stats(); st.Shared > 2 || st.Upstreams > 4 {
			t.Fatalf("%d upstreams, %d of them shared, for %d clients", st.Upstreams, st.Shared, i+1)
		}
	}
}

// TestMaintNotificationsIsAcceptedInEveryState matters because, after one error, go-redis stops
// enabling notifications on all connections until its process exits.
func TestMaintNotificationsIsAcceptedInEveryState(t *testing.T) {
	node := startRedis(t)
	for _, mode := range []config.Mode{config.Shared, config.Dedicated} {
		t.Run(string(mode), func(t *testing.T) {
			env := newTestEnv(t, node.Addr, func(cfg *config.Config) { cfg.Listeners[0].Mode = mode })
			for _, setup := range []string{"PING", "WATCH k", "SUBSCRIBE ch", "CLIENT NO-EVICT ON", "SELECT 3", "CLIENT TRACKING ON"} {
				c := env.dial()
				c.doExpectPrefix("%7\r\n", "HELLO", "3")
				c.send(encodeCommand(setup))
				c.read()
				for _, cmd := range []string{enableNotifications, "client maint_notifications off", "CLIENT MAINT_NOTIFICATIONS on MOVING-ENDPOINT-TYPE none",
					enableNotifications + " moving-endpoint-type external-fqdn"} {
					c.send(encodeCommand(cmd))
					c.expect(ok)
				}
			}
			c := env.dial()
			c.send(encodePipeline("HELLO 3", "CLIENT REPLY OFF", enableNotifications, "CLIENT REPLY ON", "CLIENT REPLY SKIP", enableNotifications, "PING"))
			c.expectPrefix("%7\r\n")
			c.expect(ok, pong)
		})
	}
}

func TestInvalidMaintNotificationsIsRefused(t *testing.T) {
	env := newTestEnv(t, startRedis(t).Addr)
	c := env.dial()
	expectRefused := func(cmd string) {
		t.Helper()
		c.send(encodeCommand(cmd))
		c.expectPrefix("-ERR ")
	}
	expectRefused(enableNotifications) // RESP2 has no pushes.
	c.doExpectPrefix("%7\r\n", "HELLO", "3")
	c.send(encodeCommand(enableNotifications))
	c.expect(ok)
	for _, cmd := range []string{"CLIENT MAINT_NOTIFICATIONS", "CLIENT MAINT_NOTIFICATIONS perhaps", enableNotifications + " moving-endpoint-type",
		enableNotifications + " moving-endpoint-type elsewhere", enableNotifications + " moving-endpoint-type none more", "CLIENT MAINT_NOTIFICATIONS OFF now"} {
		expectRefused(cmd)
	}
	c.send(encodePipeline("MULTI", enableNotifications, "EXEC"))
	c.expect(ok)
	c.expectPrefix("-ERR ")
	c.expectPrefix("-EXECABORT ")
}

func TestLeavingRESP3DisablesNotifications(t *testing.T) {
	for enable, want := range map[string]command.Endpoint{enableNotifications: command.EndpointAny, enableNotifications + " moving-endpoint-type external-ip": command.EndpointExternalIP} {
		for next, wantAfter := range map[string]command.Endpoint{"HELLO 2": command.EndpointUnasked, "RESET": command.EndpointUnasked, "HELLO 3": want, "CLIENT MAINT_NOTIFICATIONS OFF": command.EndpointUnasked} {
			t.Run(fmt.Sprint(enable, ", ", next), func(t *testing.T) {
				env := newTestEnv(t, startRedis(t).Addr)
				c := env.dial()
				c.doExpectPrefix("%7\r\n", "HELLO", "3")
				c.send(encodeCommand(enable))
				c.expect(ok)
				expectEndpoint := func(want command.Endpoint) {
					t.Helper()
					env.runOnLoop(env.proxy.loops[0], func(l *loop) {
						if got := l.onlySession().state.Notified(); got != want {
							t.Errorf("endpoint type = %d, want %d", got, want)
						}
					})
				}
				expectEndpoint(want)
				c.send(encodeCommand(next))
				c.read()
				expectEndpoint(wantAfter)
			})
		}
	}
}
