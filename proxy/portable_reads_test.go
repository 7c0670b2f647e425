package proxy

import (
	"fmt"
	"strings"
	"testing"

	"holdfast/config"
	"holdfast/internal/redistest"
)

// newUnreplicatedStateEnv returns a client that reads from a replica, and one of the master. The
// nodes order the hash h differently, and disagree on the deliveries in group g of stream s.
func newUnreplicatedStateEnv(t *testing.T) (env *testEnv, proxied, direct *client) {
	c := redistest.New(t, redistest.Options{Replicas: 1})
	env = newReplicaReadsEnv(t, c, func(cfg *config.Config) { cfg.Listeners[0].Consistency = config.Eventual })
	direct = dialTo(t, c.Nodes[0].Addr)
	t.Cleanup(direct.close)
	for n := range 50 {
		direct.doExpect(integer(1), "HSET", "h", fmt.Sprint("f", n), fmt.Sprint(strings.Repeat("v", 70), n))
		direct.doExpect(integer(1), "SADD", "set", fmt.Sprint(strings.Repeat("m", 70), n))
	}
	direct.doExpect(bulk("1-1"), "XADD", "s", "1-1", "f", "v")
	direct.doExpect(ok, "XGROUP", "CREATE", "s", "g", "0")
	for _, id := range []string{">", "0", "0"} {
		direct.doExpectPrefix("*1", "XREADGROUP", "GROUP", "g", "w", "STREAMS", "s", id)
	}
	direct.doExpect(ok, "SET", "k", "v")
	direct.doExpect(integer(1), "WAIT", "1", "0")
	return env, env.writeAndAwaitReplicaRead("k", "v"), direct
}

func TestUnreplicatedStateIsReadOnMaster(t *testing.T) {
	env, a, direct := newUnreplicatedStateEnv(t)
	for _, words := range []string{"HKEYS h", "hvals h", "SORT_RO set BY nosort LIMIT 0 5", "DUMP h", "XINFO GROUPS s", "XINFO STREAM s FULL"} {
		if args := strings.Fields(words); a.do(args...) != direct.do(args...) {
			t.Errorf("%s differs from the master's reply", words)
		}
	}
	if got := a.do("XPENDING", "s", "g", "-", "+", "10"); !strings.HasSuffix(got, integer(3)) {
		t.Errorf("XPENDING = %q, want 3 deliveries", got)
	}
	env.awaitReplicaReads(5, func() { a.doExpectPrefix("*100", "HGETALL", "h") })
}
