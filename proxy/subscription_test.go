package proxy

import (
	"strings"
	"testing"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
	"holdfast/sentinel"
)

// TestLargeExecReplyWithSubscribe covers a streamed EXEC reply that has more elements than it
// announces.
func TestLargeExecReplyWithSubscribe(t *testing.T) {
	env, large := newTestEnv(t, startRedis(t).Addr), strings.Repeat("x", 1<<20)
	env.dial().doExpect(ok, "SET", "k", large)
	a, b := array(bulk("subscribe"), bulk("a"), integer(1)), array(bulk("subscribe"), bulk("b"), integer(2))
	for queue, replies := range map[string][]string{
		encodePipeline("GET k", "SUBSCRIBE a b", "ECHO e"):   {array(bulk(large), a, b), bulk("e")},
		encodePipeline("SUBSCRIBE a b b", "GET k", "ECHO e"): {array(a, b, b), bulk(large), bulk("e")},
	} {
		c := env.dial()
		c.send(encodeCommand("MULTI") + queue + encodeCommand("EXEC"))
		c.expect(ok, queued, queued, queued)
		c.expect(replies...)
		c.doExpect(array(bulk("pong"), bulk("")), "PING")
	}
}

// TestSubscribeAfterRefusedWriteDropsOldMessages checks that messages from the old master neither
// close the client nor reach it before the reply to the write.
func TestSubscribeAfterRefusedWriteDropsOldMessages(t *testing.T) {
	env, a, b := newTwoNodeEnv(t, func(cfg *config.Config) { cfg.Listeners[0].Mode = config.Dedicated })
	subscribed := array(bulk("subscribe"), bulk("ch"), integer(1))
	message := func(text string) string { return array(bulk("message"), bulk("ch"), bulk(text)) }
	a.Handle("SUBSCRIBE", redistest.Raw(subscribed+message("old")))
	b.Handle("SUBSCRIBE", redistest.Raw(subscribed+message("new")))
	c := env.dial()
	c.doExpect(ok, "SET", "k", "1")
	a.Update(func(st *redistest.NodeState) { st.Role = "slave" })
	c.send(encodePipeline("SET k 2", "SUBSCRIBE ch"))
	env.waitForView("in doubt", func(v *sentinel.View) bool { return v.State == sentinel.Doubt })
	env.switchMaster(b.Addr())
	c.expect(ok, subscribed, message("new"))
}
