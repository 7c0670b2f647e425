package proxy

import (
	"slices"
	"strings"
	"testing"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
)

// largeValueSize is more than the socket buffers between the proxy and a client can take.
const largeValueSize = 16 << 20

// newLargeValueEnv starts a proxy whose only replica has a value of largeValueSize bytes under the
// key "large".
func newLargeValueEnv(t *testing.T, overrides ...func(*config.Config)) *testEnv {
	c := redistest.New(t, redistest.Options{Replicas: 1})
	env := newReplicaReadsEnv(t, c, overrides...)
	env.doOnNode(c.Nodes[0], "SETRANGE", "large", largeValueSize-1, "\x00")
	eventually(t, "the value to be replicated", func() bool { return env.doOnNode(c.Nodes[1], "STRLEN", "large") == int64(largeValueSize) })
	return env
}

// A client that does not read a large reply from a replica must not delay another client, whether
// that one comes before or after it in the same round.
func TestSlowReplicaReaderDoesNotDelayOthers(t *testing.T) {
	for _, consistency := range []config.Consistency{config.BySession, config.Eventual} {
		t.Run(string(consistency), func(t *testing.T) {
			env := newLargeValueEnv(t, func(cfg *config.Config) { cfg.Listeners[0].Consistency = consistency })
			env.dial().doExpect(ok, "SET", "k", "v")
			for slow := range 2 {
				both := []*client{env.dial(), env.dial()}
				for _, c := range both {
					eventually(t, "a replica to answer", func() bool {
						before, _ := env.replicaReadCounts()
						reply := c.do("GET", "k")
						n, _ := env.replicaReadCounts()
						return n > before && reply == bulk("v")
					})
				}
				keys := []string{"k", "k"}
				keys[slow] = "large"
				env.runOnLoop(env.proxy.loops[0], func(*loop) {
					for i, c := range both {
						c.sendCommand("GET", keys[i])
					}
				})
				both[1-slow].expect(bulk("v"))
				both[1-slow].doExpect(pong, "PING")
				both[slow].reset()
			}
		})
	}
}

// A drain must not insert its MOVING push into the middle of a replica's reply.
func TestMovingPushDoesNotSplitReplicaReply(t *testing.T) {
	env := newLargeValueEnv(t, withLongDrainTimeout)
	c := env.dial()
	c.doExpectPrefix("%", "HELLO", "3")
	c.doExpect(ok, "CLIENT", "MAINT_NOTIFICATIONS", "ON", "MOVING-ENDPOINT-TYPE", "none")
	eventually(t, "a replica to answer", func() bool { c.do("GET", "k"); n, _ := env.replicaReadCounts(); return n > 0 })
	c.sendCommand("GETRANGE", "large", "0", "-1")
	eventually(t, "the reply to accumulate in the output buffer", func() bool { _, out := env.largestBuffers(); return out > 1<<20 })
	done := env.startDrain()
	c.expect(bulk(strings.Repeat("\x00", largeValueSize)))
	env.waitForDrain(done)
}

// Other clients must not be queued behind a slow one, because its whole reply would then be buffered.
func TestThrottledReplicaIsAvoided(t *testing.T) {
	c := redistest.New(t, redistest.Options{Replicas: 1})
	env := newReplicaReadsEnv(t, c)
	const large = 8 << 20
	env.doOnNode(c.Nodes[0], "SETRANGE", "large", large-1, "x")
	eventually(t, "the replica to have the large value", func() bool { return env.doOnNode(c.Nodes[1], "STRLEN", "large") == int64(large) })
	slow := env.writeAndAwaitReplicaRead("k", "v")
	slow.sendCommand("GETRANGE", "large", "0", "-1")
	eventually(t, "the throttled connection to be avoided", func() (avoided bool) {
		env.runOnLoop(env.proxy.loops[0], func(l *loop) {
			l.tick()
			avoided = slices.ContainsFunc(l.watched, func(u *upstream) bool { return u.role == roleReplica && u.throttled && !u.replica.isReady(l.now) })
		})
		return avoided
	})
	slow.close()
}
