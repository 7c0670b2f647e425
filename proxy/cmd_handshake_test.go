package proxy

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"holdfast/config"
	"holdfast/internal/testkit/suite"
	"holdfast/proxy/command"
)

// trustIfTLS makes up for holdfast's client certificate, with which its probes cannot show that a
// node accepts every client.
func trustIfTLS(cfg *config.Config) { cfg.Listeners[0].Trust = defaultClientTLS() != nil }

// The handshakes are those of go-redis 9.24, Jedis 8.1 and Lettuce 7, which wait for the replies to
// each step.
func TestNewClientsAreNotifiedDuringOutage(t *testing.T) {
	const enable = "CLIENT MAINT_NOTIFICATIONS on moving-endpoint-type internal-ip"
	handshakes := [][]string{
		{"hello 3 setname app", "client setname app", enable, "client setinfo LIB-NAME go-redis(,go1.26)|client setinfo LIB-VER 9.24.1"},
		{"HELLO 3", "CLIENT SETNAME app|CLIENT SETINFO LIB-NAME jedis|CLIENT SETINFO LIB-VER 8.1.0", enable},
		{"HELLO 3 SETNAME app", "CLIENT SETINFO lib-name Lettuce|CLIENT SETINFO lib-ver 7.0.0", enable},
	}
	one, two := startRedis(t), startRedis(t)
	env := newTestEnv(t, one.Addr, trustIfTLS)
	env.fenceMaster()
	env.waitForViewApplied()
	var clients []*client
	for _, steps := range handshakes {
		c := env.dial()
		for i, step := range steps {
			commands := strings.Split(step, "|")
			c.send(encodePipeline(commands...))
			for range commands {
				if i == 0 {
					c.expectPrefix("%")
				} else {
					c.expect(ok)
				}
			}
			if step == enable {
				c.expectNotification(failingOverPush)
			}
		}
		c.send(encodePipeline("GET k", "CLIENT GETNAME"))
		clients = append(clients, c)
	}
	env.switchMaster(two.Addr)
	for _, c := range clients {
		var replies []string
		for len(replies) < 2 {
			if frame := c.read(); !failedOverPush.MatchString(frame) {
				replies = append(replies, frame)
			}
		}
		if got, want := strings.Join(replies, ""), "_\r\n"+bulk("app"); got != want {
			t.Errorf("replies after the failover = %q, want %q", got, want)
		}
	}
}

func TestHelloDuringOutageEqualsThatOfRedis(t *testing.T) {
	env := newTestEnv(t, startRedis(t).Addr, trustIfTLS)
	env.fenceMaster()
	env.waitForViewApplied()
	clients, during := map[string]*client{"2": env.dial(), "3": env.dial()}, map[string]string{}
	for proto, c := range clients {
		during[proto] = c.do("HELLO", proto)
	}
	env.abortFailover()
	for proto, c := range clients {
		c.doExpect(pong, "PING")
		c.doExpect(during[proto], "HELLO")
	}
}

func TestHelloReplyHasMapsForModules(t *testing.T) {
	reply := func(header, moduleHeader string, proto, id int) string {
		return fmt.Sprint(header, bulk("proto"), integer(proto), bulk("id"), integer(id), bulk("modules"), "*1\r\n",
			moduleHeader, bulk("name"), bulk("search"), bulk("args"), array(bulk("a"), bulk("b")))
	}
	if got, want := string(helloReply([]byte(reply("*6\r\n", "*4\r\n", 2, 5)), 9, true)), reply("%3\r\n", "%2\r\n", 3, 9); got != want {
		t.Errorf("reply = %q, want %q", got, want)
	}
}

// go-redis opens its first connection during the outage, and waits longer than its read timeout.
func TestNewGoRedisConnectionExtendsTimeout(t *testing.T) {
	one, two := startRedis(t), startRedis(t)
	env := newTestEnv(t, one.Addr, trustIfTLS)
	env.fenceMaster()
	env.waitForViewApplied()
	r := redis.NewClient(&redis.Options{Addr: env.addr, TLSConfig: defaultClientTLS(), ReadTimeout: 2 * time.Second, MaxRetries: -1, PoolSize: 1})
	t.Cleanup(func() { r.Close() })
	answered := make(chan error, 1)
	go func() { answered <- r.Set(env.ctx, "k", "v", 0).Err() }()
	eventually(t, "the command to be held for longer than the timeout", func() (done bool) {
		env.runOnLoop(env.proxy.loops[0], func(l *loop) {
			s := l.onlySession()
			done = len(answered) > 0 || s != nil && s.state.Notified() != command.EndpointUnasked && s.isHolding() && time.Since(s.wait.since.Time()) > 2500*time.Millisecond
		})
		return done
	})
	env.switchMaster(two.Addr)
	if err := <-answered; err != nil {
		t.Error(err)
	}
}

// A reply to HELLO grants nothing, and none is given once a probe has seen that a login is required.
func TestOutageHelloDoesNotBypassLogin(t *testing.T) {
	suite.NoRepeat(t, suite.TLS) // with a client certificate, no such HELLO is answered
	one, two := startRedis(t), startRedis(t)
	env := newTestEnv(t, one.Addr)
	env.fenceMaster()
	env.waitForViewApplied()
	c := env.dial()
	c.doExpectPrefix("%", "HELLO", "3")
	c.sendCommand("GET", "k")
	env.doOnNode(two, "CONFIG", "SET", "requirepass", "secret")
	env.switchMaster(two.Addr)
	c.expectClosed()

	env.fenceMaster()
	env.waitForViewApplied()
	c = env.dial()
	c.sendCommand("HELLO", "3")
	eventually(t, "HELLO to be held", func() bool { return env.proxy.Stats().Masters[0].Waiting == 1 })
	env.abortFailover()
	c.expectPrefix("-NOAUTH ")
}
