package proxy

import (
	"fmt"
	"testing"

	"holdfast/config"
	"holdfast/proxy/command"
)

const notify = "CLIENT MAINT_NOTIFICATIONS ON"

// TestNotificationsPinNobody: most client libraries ask for them with each
// connection that they make.
func TestNotificationsPinNobody(t *testing.T) {
	onlyShared(t)
	w := newWorld(t, realRedis(t).Addr)
	for i := range 20 {
		c := w.dial()
		c.wantPrefix("%7\r\n", "HELLO", "3")
		c.send(lines(notify+" moving-endpoint-type internal-ip", "CLIENT SETINFO LIB-NAME x", "SET k v", "GET k"))
		c.expect(ok)
		c.read() // Redis 7.0 does not know SETINFO
		c.expect(ok, bulk("v"))
		if i == 0 {
			continue
		}
		if st := w.p.Stats(); st.Shared > 2 || st.Upstreams > 4 {
			t.Fatalf("%d upstreams, %d of them shared, for %d clients", st.Upstreams, st.Shared, i+1)
		}
	}
}

// TestNotificationsAreAnsweredTheSameAlways: after one error go-redis asks no more,
// on no connection, until its process ends.
func TestNotificationsAreAnsweredTheSameAlways(t *testing.T) {
	node := realRedis(t)
	for _, mode := range []config.Mode{config.Shared, config.Dedicated} {
		t.Run(string(mode), func(t *testing.T) {
			w := newWorld(t, node.Addr, func(cfg *config.Config) { cfg.Listeners[0].Mode = mode })
			for _, before := range []string{"PING", "WATCH k", "SUBSCRIBE ch", "CLIENT NO-EVICT ON", "SELECT 3", "CLIENT TRACKING ON"} {
				c := w.dial()
				c.wantPrefix("%7\r\n", "HELLO", "3")
				c.send(line(before))
				c.read()
				for _, say := range []string{notify, "client maint_notifications off", "CLIENT MAINT_NOTIFICATIONS on MOVING-ENDPOINT-TYPE none",
					notify + " moving-endpoint-type external-fqdn"} {
					c.send(line(say))
					c.expect(ok)
				}
			}
			c := w.dial()
			c.send(lines("HELLO 3", "CLIENT REPLY OFF", notify, "CLIENT REPLY ON", "CLIENT REPLY SKIP", notify, "PING"))
			c.expectPrefix("%7\r\n")
			c.expect(ok, pong)
		})
	}
}

func TestNotificationsThatCannotBeHad(t *testing.T) {
	w := newWorld(t, realRedis(t).Addr)
	c := w.dial()
	refused := func(say string) {
		t.Helper()
		c.send(line(say))
		c.expectPrefix("-ERR ")
	}
	refused(notify) // nobody can be pushed to in RESP2
	c.wantPrefix("%7\r\n", "HELLO", "3")
	c.send(line(notify))
	c.expect(ok)
	for _, say := range []string{"CLIENT MAINT_NOTIFICATIONS", "CLIENT MAINT_NOTIFICATIONS perhaps", notify + " moving-endpoint-type",
		notify + " moving-endpoint-type elsewhere", notify + " moving-endpoint-type none more", "CLIENT MAINT_NOTIFICATIONS OFF now"} {
		refused(say)
	}
	c.send(lines("MULTI", notify, "EXEC"))
	c.expect(ok)
	c.expectPrefix("-ERR ")
	c.expectPrefix("-EXECABORT ")
}

// TestNotificationsEndWithTheProtocol that they need.
func TestNotificationsEndWithTheProtocol(t *testing.T) {
	for asked, want := range map[string]command.Endpoint{notify: command.EndpointAny, notify + " moving-endpoint-type external-ip": command.EndpointExternalIP} {
		for end, left := range map[string]command.Endpoint{"HELLO 2": command.EndpointUnasked, "RESET": command.EndpointUnasked, "HELLO 3": want, "CLIENT MAINT_NOTIFICATIONS OFF": command.EndpointUnasked} {
			t.Run(fmt.Sprint(asked, ", ", end), func(t *testing.T) {
				w := newWorld(t, realRedis(t).Addr)
				c := w.dial()
				c.wantPrefix("%7\r\n", "HELLO", "3")
				c.send(line(asked))
				c.expect(ok)
				is := func(want command.Endpoint) {
					t.Helper()
					w.onLoop(w.p.loops[0], func(l *loop) {
						if got := l.only().state.Notified(); got != want {
							t.Errorf("%d, not %d", got, want)
						}
					})
				}
				is(want)
				c.send(line(end))
				c.read()
				is(left)
			})
		}
	}
}
