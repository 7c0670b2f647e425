package sentinelmodel

import (
	"testing"
	"time"
)

func TestDelayedEventsKeepTheirOrder(t *testing.T) {
	var want []string
	simulate(t, 0, func(w *world) {
		w.planFailover()
		w.Sleep(5 * time.Second)
		want = w.subscribers[0].events
	})
	simulate(t, 0, func(w *world) {
		w.sentinels[0].DelayEvents(time.Second)
		w.planFailover()
		w.awaitStage(Promoted)
		w.check(w.published("+try-failover") == 0, "the events are not delayed")
		w.sentinels[0].DelayEvents(0)
		w.Sleep(5 * time.Second)
		wantEqual(t, "events", w.subscribers[0].events, want)
	})
}

func TestCloseConnsLosesEvents(t *testing.T) {
	simulate(t, 0, func(w *world) {
		w.check(w.subscribers[0].do("PING").HasPrefix("pong"), "a subscriber gets no pong")
		w.sentinels[0].CloseConns()
		w.check(w.connect(w.sentinels[0]).do("SENTINEL", "FAILOVER", "mymaster").Text == "OK", "SENTINEL FAILOVER fails")
		w.awaitStage(Done)
		w.check(w.subscribers[0].ended && len(w.subscribers[0].events) == 0, "the subscription is still open")
	})
}

func TestFrozenSentinelRepliesAfterThaw(t *testing.T) {
	simulate(t, 0, func(w *world) {
		w.sentinels[0].Freeze()
		c := w.connect(w.sentinels[0])
		const requests = 1000 // the replies exceed the socket's buffer
		for range requests {
			c.send("SENTINEL", "REPLICAS", "mymaster")
		}
		w.Sleep(time.Second)
		w.check(len(c.replies) == 0, "a frozen Sentinel replies")
		w.sentinels[0].Thaw()
		w.await("all replies", func() bool { return len(c.replies) == requests })
	})
}

func TestReplicaInfoIsCached(t *testing.T) {
	simulate(t, 0, func(w *world) {
		c := w.connect(w.sentinels[0])
		offset := func() string { return fieldsOf(c.do("SENTINEL", "REPLICAS", "mymaster").Elems[0])["slave-repl-offset"] }
		w.nodes[1].offset, w.nodes[1].runID = 7, "restarted"
		w.Sleep(9 * time.Second)
		w.check(offset() == "0", "the offset is refreshed early")
		w.Sleep(2 * time.Second)
		w.check(offset() == "7" && w.published("+reboot") == 3, "INFO is not refreshed")
	})
}
