package sentinelmodel

import (
	"fmt"
	"net"
	"testing"
	"time"

	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/respclient"
	"holdfast/internal/testkit/suite"
)

// summary has what RESET, REMOVE and hidden replicas change in a poll.
func (p poll) summary() string {
	if p.master.IsError() {
		return fmt.Sprint(p.address, p.master, p.replicas, p.sentinels)
	}
	m := fieldsOf(p.master)
	return fmt.Sprintf("lists %d of %s replicas and %d of %s Sentinels, epoch 0: %t",
		len(p.replicas.Elems), m["num-slaves"], len(p.sentinels.Elems), m["num-other-sentinels"], m["config-epoch"] == "0")
}

// pollAfter sends a command and a poll in one write, so that the Sentinel discovers nothing between them.
func (c *realConn) pollAfter(args ...string) poll {
	pipeline := respclient.Request(args...)
	pollWith(func(args ...string) (none respclient.Reply) {
		pipeline += respclient.Request(args...)
		return none
	})
	if err := c.conn.SendRaw(pipeline); err != nil {
		c.t.Fatal(err)
	}
	receive := func(...string) respclient.Reply {
		reply, err := c.conn.Receive()
		if err != nil {
			c.t.Fatal(err)
		}
		return reply
	}
	if reply := receive(); reply.IsError() {
		c.t.Fatal(reply)
	}
	return pollWith(receive)
}

func (c *realConn) awaitSummary(want string) {
	for end := time.Now().Add(time.Minute); ; time.Sleep(50 * time.Millisecond) {
		if got := pollWith(c.do).summary(); got == want {
			return
		} else if time.Now().After(end) {
			c.t.Fatalf("the real Sentinel %s, and the model %s", got, want)
		}
	}
}

func TestResetRemoveAndHiddenReplicaMatchRealSentinel(t *testing.T) {
	suite.FullOnly(t, "waits for a real Sentinel to discover the replicas")
	var reset, rediscovered, removed, monitored string
	var events []string
	simulate(t, 0, func(w *world) {
		s, c := w.sentinels[0], w.connect(w.sentinels[0])
		w.nodes[2].hidden = true
		after := func(change func()) string {
			change()
			return pollWith(c.do).summary()
		}
		reset, rediscovered = after(s.Reset), after(func() { w.Sleep(11 * time.Second) })
		w.nodes[1].frozen = true
		w.await("+sdown", func() bool { return s.Choice() == w.nodes[2] })
		w.planFailover()
		w.awaitStage(Done)
		removed, monitored = after(s.Remove), after(s.Monitor)
		events = w.subscribers[0].events
	})

	cluster := redistest.New(t, redistest.Options{Replicas: 2, Sentinels: 3, DownAfter: time.Minute, FailoverTimeout: time.Minute})
	subscriber, c, hidden := subscribeReal(t, cluster)[0], dialReal(t, cluster.Sentinels[0]), cluster.Nodes[2]
	dialReal(t, hidden).do("CONFIG", "SET", "replica-announced", "no", "replica-priority", "1")
	compare := func(model string, args ...string) {
		wantEqual(t, "after "+args[1], []string{model}, []string{c.pollAfter(args...).summary()})
	}
	compare(reset, "SENTINEL", "RESET", "mymaster")
	c.awaitSummary(rediscovered)
	if reply := c.do("SENTINEL", "FAILOVER", "mymaster"); reply.IsError() {
		t.Fatal(reply)
	}
	subscriber.readUntil("+switch-master")
	host, port, _ := net.SplitHostPort(hidden.Addr)
	if got := pollWith(c.do).address; got.Elems[1].Text != port {
		t.Errorf("the Sentinel has promoted %v, want the hidden replica", got)
	}
	compare(removed, "SENTINEL", "REMOVE", "mymaster")
	compare(monitored, "SENTINEL", "MONITOR", "mymaster", host, port, "2")
	subscriber.readUntil("+monitor")
	for _, name := range []string{"+reset-master ", "+slave ", "+sentinel ", "-monitor ", "+monitor "} {
		wantEqual(t, name, named(events, name), named(subscriber.events, name))
	}
}

// The masters of one Sentinel share its epoch and its events, and nothing else.
func TestSecondMasterMatchesRealSentinel(t *testing.T) {
	suite.FullOnly(t, "waits for two failovers of a real Sentinel")
	cluster := redistest.New(t, redistest.Options{Replicas: 1, Sentinels: 1, DownAfter: time.Minute, FailoverTimeout: time.Minute})
	host, port, _ := net.SplitHostPort(redistest.New(t, redistest.Options{Replicas: 1}).Nodes[0].Addr)
	c := dialReal(t, cluster.Sentinels[0])
	suite.NoRepeat(t, suite.TLS)
	c.do("SENTINEL", "MONITOR", "other", host, port, "1")
	failOverBoth := func(do func(...string) respclient.Reply, sleep func(time.Duration)) (seen []string) {
		epoch := func(name string) string { return fieldsOf(do("SENTINEL", "MASTER", name))["config-epoch"] }
		for _, name := range []string{"mymaster", "other"} {
			for i, started := 0, false; i < 600 && epoch(name) == "0"; i++ {
				started = started || !do("SENTINEL", "FAILOVER", name).IsError()
				sleep(100 * time.Millisecond)
			}
			seen = append(seen, fmt.Sprint(len(do("SENTINEL", "MASTERS").Elems), " masters in epochs ", epoch("mymaster"), " and ", epoch("other")))
		}
		return seen
	}
	want := failOverBoth(c.do, time.Sleep)
	simulate(t, 0, func(w *world) {
		other := NewCluster(w.Net, Options{Name: "other"})
		for i := range 2 {
			n := &fakeNode{host: w.AddHost(fmt.Sprint("other", i), fmt.Sprint("10.0.3.", i+1))}
			other.AddNode(n.host, n, 100)
		}
		other.ShareSentinels(w.Cluster)
		wantEqual(t, "after each failover", failOverBoth(w.connect(w.sentinels[0]).do, w.Sleep), want)
	})
}
