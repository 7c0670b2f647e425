package sentinelmodel

import (
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/respclient"
	"holdfast/internal/testkit/suite"
)

// These tests compare the model with real Sentinels.

var (
	idPattern     = regexp.MustCompile(`[0-9a-f]{40}`)
	numberPattern = regexp.MustCompile(`\d+`)
)

// shape replaces the ids and numbers in text.
func shape(text string) string {
	return numberPattern.ReplaceAllString(idPattern.ReplaceAllString(text, "ID"), "N")
}

func wantEqual(t *testing.T, what string, got, want []string) {
	t.Helper()
	if len(want) == 0 || !slices.Equal(got, want) {
		t.Errorf("%s:\n\t%s\nwant:\n\t%s", what, strings.Join(got, "\n\t"), strings.Join(want, "\n\t"))
	}
}

// sequence returns the shapes of the events from the last one named first up to +switch-master. It
// leaves out those whose position depends on timing.
func sequence(events []string, first string) (shapes []string) {
	for _, e := range events {
		switch name, _, _ := strings.Cut(e, " "); name {
		case "+sdown", "-sdown", "+odown", "-odown", "+role-change", "-role-change", "+sentinel", "+slave", "+tilt", "-tilt":
		case first:
			shapes = []string{shape(e)}
		case "+switch-master":
			return append(shapes, shape(e))
		default:
			shapes = append(shapes, shape(e))
		}
	}
	return shapes
}

// named returns the shape of the first event that starts with prefix, as a list.
func named(events []string, prefix string) []string {
	for _, e := range events {
		if strings.HasPrefix(e, prefix) {
			return []string{shape(e)}
		}
	}
	return nil
}

// realConn is a connection to a real Sentinel.
type realConn struct {
	t      *testing.T
	conn   *respclient.Conn
	events []string
}

func dialReal(t *testing.T, s *redistest.Node) *realConn {
	conn, err := respclient.Dial(s.Addr, time.Minute)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return &realConn{t: t, conn: conn}
}

func subscribeReal(t *testing.T, cluster *redistest.Cluster) (subscribers []*realConn) {
	suite.NoRepeat(t, suite.TLS)
	for _, s := range cluster.Sentinels {
		c := dialReal(t, s)
		c.do("PSUBSCRIBE", "*")
		subscribers = append(subscribers, c)
	}
	return subscribers
}

func (c *realConn) do(args ...string) respclient.Reply {
	reply, err := c.conn.Do(args...)
	if err != nil {
		c.t.Fatal(err)
	}
	return reply
}

// readUntil receives events up to the first with a name.
func (c *realConn) readUntil(name string) {
	for named(c.events, name+" ") == nil {
		reply, err := c.conn.Receive()
		if err != nil {
			c.t.Fatalf("waiting for %s: %v; events: %q", name, err, c.events)
		}
		c.events = append(c.events, reply.Elems[2].Text+" "+reply.Elems[3].Text)
	}
}

// compareFields checks that the real reply has each of the model's fields, with the same shape.
func compareFields(t *testing.T, what string, model, actual respclient.Reply) {
	t.Helper()
	fields := fieldsOf(actual)
	for name, value := range fieldsOf(model) {
		// Sentinel's connections come and go, for example with CLIENT KILL.
		if want, ok := fields[name]; !ok || shape(value) != shape(strings.Replace(want, ",disconnected", "", 1)) {
			t.Errorf("%s: %s is %q, but %q on a real Sentinel", what, name, value, want)
		}
	}
}

// poll is a Sentinel's replies about its master.
type poll struct{ address, master, replicas, sentinels respclient.Reply }

// pollWith requests SENTINEL MASTER last. If that still shows a state, so do the other replies.
func pollWith(do func(...string) respclient.Reply) poll {
	ask := func(subcommand string) respclient.Reply { return do("SENTINEL", subcommand, "mymaster") }
	return poll{address: ask("GET-MASTER-ADDR-BY-NAME"), replicas: ask("REPLICAS"), sentinels: ask("SENTINELS"), master: ask("MASTER")}
}

func (p poll) announcesOtherMaster() bool {
	master := fieldsOf(p.master)
	return p.address.Elems[0].Text != master["ip"] || p.address.Elems[1].Text != master["port"]
}

func TestPlannedFailoverMatchesRealSentinel(t *testing.T) {
	cluster := redistest.New(t, redistest.Options{Replicas: 2, Sentinels: 3, DownAfter: time.Minute, FailoverTimeout: time.Minute, Priorities: []int{100, 1, 100}})
	subscribers, leader := subscribeReal(t, cluster), dialReal(t, cluster.Sentinels[0])
	idle := pollWith(leader.do)
	other := cluster.Nodes[2] // until it follows the new master, the leader stays in reconf_slaves
	if err := other.Freeze(); err != nil {
		t.Fatal(err)
	}
	if reply := leader.do("SENTINEL", "FAILOVER", "mymaster"); reply.IsError() {
		t.Fatal(reply)
	}
	subscribers[0].readUntil("+promoted-slave")
	switched := pollWith(leader.do)
	if err := other.Thaw(); err != nil {
		t.Fatal(err)
	}
	subscribers[0].readUntil("+slave")
	subscribers[1].readUntil("+switch-master")

	simulate(t, 0, func(w *world) {
		c := w.connect(w.sentinels[0])
		model := pollWith(c.do)
		compareFields(t, "MASTER", model.master, idle.master)
		compareFields(t, "REPLICAS", model.replicas.Elems[0], idle.replicas.Elems[0])
		compareFields(t, "SENTINELS", model.sentinels.Elems[0], idle.sentinels.Elems[0])
		w.planFailover()
		w.awaitStage(Switched)
		model = pollWith(c.do)
		compareFields(t, "MASTER after the promotion", model.master, switched.master)
		w.check(model.announcesOtherMaster() && switched.announcesOtherMaster(), "the leader does not announce the promoted replica")
		w.await("the end", w.Settled)
		for i, role := range []string{"leader", "follower"} {
			wantEqual(t, "events of the "+role, sequence(w.subscribers[i].events, "+new-epoch"), sequence(subscribers[i].events, "+new-epoch"))
		}
		for _, prefix := range []string{"-role-change ", "+slave "} {
			wantEqual(t, prefix, named(w.subscribers[0].events, prefix), named(subscribers[0].events, prefix))
		}
	})
}

func TestCrashMatchesRealSentinel(t *testing.T) {
	suite.FullOnly(t, "waits for real Sentinels to detect a crash")
	cluster := redistest.New(t, redistest.Options{Replicas: 2, Sentinels: 3, DownAfter: 3 * time.Second})
	subscribers := subscribeReal(t, cluster)
	cluster.Nodes[0].Kill()
	var leader, follower []string
	for _, c := range subscribers {
		if c.readUntil("+switch-master"); named(c.events, "+promoted-slave ") != nil {
			leader = c.events
		} else {
			follower = c.events
		}
	}
	simulate(t, 0, func(w *world) {
		var index int
		w.on[Elected] = func(f *Failover) { index = slices.Index(w.sentinels, f.Leader) }
		w.nodes[0].killed = true
		w.awaitStage(Done)
		w.Sleep(helloDelay)
		events := w.subscribers[index].events
		wantEqual(t, "events of the leader", sequence(events, "+new-epoch"), sequence(leader, "+new-epoch"))
		for _, prefix := range []string{"+sdown master ", "+odown "} {
			wantEqual(t, prefix, named(events, prefix), named(leader, prefix))
		}
		// A real follower may also have been a candidate.
		events = w.subscribers[(index+1)%3].events
		wantEqual(t, "events of a follower", sequence(events, "+config-update-from"), sequence(follower, "+config-update-from"))
	})
}
