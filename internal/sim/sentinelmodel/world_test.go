package sentinelmodel

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast/internal/sim/simnet"
	"holdfast/internal/testkit/respclient"
)

// fakeNode is a Node whose state tests set directly.
type fakeNode struct {
	host           *simnet.Host
	runID, master  string
	killed, frozen bool
	hidden         bool
	linkDownFor    time.Duration // 0 if the link is up
	offset         int64
	clientKills    int
	queued         []func()
}

func (n *fakeNode) Addr() string               { return n.host.Addr(6379) }
func (n *fakeNode) RunID() string              { return n.runID }
func (n *fakeNode) Running() bool              { return !n.killed }
func (n *fakeNode) Responsive() bool           { return !n.killed && !n.frozen }
func (n *fakeNode) IsMaster() bool             { return n.master == "" }
func (n *fakeNode) MasterAddr() string         { return n.master }
func (n *fakeNode) LinkUp() bool               { return n.linkDownFor == 0 }
func (n *fakeNode) LinkDownFor() time.Duration { return n.linkDownFor }
func (n *fakeNode) Announced() bool            { return !n.hidden }
func (n *fakeNode) Offset() int64              { return n.offset }
func (n *fakeNode) ReplicaOf(addr string)      { n.master = addr }
func (n *fakeNode) KillClients()               { n.clientKills++ }

func (n *fakeNode) Do(f func()) {
	if n.Responsive() {
		f()
	} else if n.frozen {
		n.queued = append(n.queued, f)
	}
}

func (n *fakeNode) thaw() {
	n.frozen = false
	for _, f := range n.queued {
		f()
	}
}

// world has three nodes and three Sentinels, each with a subscriber.
type world struct {
	*simnet.Net
	*Cluster
	t           *testing.T
	clientHost  *simnet.Host
	nodes       []*fakeNode
	sentinels   []*Sentinel
	subscribers []*client
	stages      []Stage
	reachedAt   map[Stage]time.Duration
	on          map[Stage]func(*Failover)
}

const (
	downAfter       = time.Second
	failoverTimeout = 10 * time.Second
	helloDelay      = 2 * time.Second
	convertAfter    = 8 * time.Second
)

func simulate(t *testing.T, seed uint64, body func(*world)) {
	simnet.Run(t, simnet.Options{Seed: seed, SplitOneIn: 3}, func(n *simnet.Net) {
		w := &world{Net: n, t: t, clientHost: n.AddHost("client", "10.0.2.1"), reachedAt: map[Stage]time.Duration{}, on: map[Stage]func(*Failover){}}
		w.Cluster = NewCluster(n, Options{DownAfter: downAfter, FailoverTimeout: failoverTimeout, OnStage: func(f *Failover) {
			w.stages, w.reachedAt[f.Stage] = append(w.stages, f.Stage), n.Now()
			if hook := w.on[f.Stage]; hook != nil {
				delete(w.on, f.Stage)
				hook(f)
			}
		}})
		for i := range 3 {
			node := &fakeNode{host: n.AddHost(fmt.Sprint("redis", i), fmt.Sprint("10.0.0.", i+1)), runID: strings.Repeat(fmt.Sprint(i), 40)}
			w.nodes = append(w.nodes, node)
			w.AddNode(node.host, node, 100)
		}
		for i := range 3 {
			s := w.AddSentinel(n.AddHost(fmt.Sprint("sentinel", i), fmt.Sprint("10.0.1.", i+1)))
			w.sentinels, w.subscribers = append(w.sentinels, s), append(w.subscribers, w.connect(s))
			w.subscribers[i].do("PSUBSCRIBE", "*")
		}
		body(w)
	})
}

// eachSeed runs body with several seeds.
func eachSeed(t *testing.T, body func(*world)) {
	for seed := uint64(0); seed < 20 && !t.Failed(); seed++ {
		if simulate(t, seed, body); t.Failed() {
			t.Logf("seed %d", seed)
		}
	}
}

// check reports an error unless ok. Fatal cannot be used, because t is from outside the simulation.
func (w *world) check(ok bool, format string, args ...any) {
	w.t.Helper()
	if !ok {
		w.t.Errorf(format, args...)
	}
}

func (w *world) await(what string, done func() bool) {
	w.t.Helper()
	w.check(w.Await(2*time.Minute, done), "timed out waiting for %s; stages: %v", what, w.stages)
}

func (w *world) awaitStage(stage Stage) {
	w.t.Helper()
	w.await(stage.String(), func() bool { return slices.Contains(w.stages, stage) })
}

func (w *world) wantStages(want ...Stage) {
	w.t.Helper()
	w.check(slices.Equal(w.stages, want), "stages %v, want %v", w.stages, want)
}

func (w *world) planFailover() {
	w.t.Helper()
	err := w.sentinels[0].Failover()
	w.check(err == nil, "Failover: %v", err)
}

// isolate separates some hosts from all other nodes and Sentinels.
func (w *world) isolate(hosts ...*simnet.Host) {
	for i := range 3 {
		for _, other := range []*simnet.Host{w.nodes[i].host, w.sentinels[i].Host} {
			for _, h := range hosts {
				if !slices.Contains(hosts, other) {
					w.Partition(h, other)
				}
			}
		}
	}
}

// published returns how many events with a name all subscribers have received.
func (w *world) published(name string) (n int) {
	w.Sleep(time.Millisecond)
	for _, c := range w.subscribers {
		for _, e := range c.events {
			if strings.HasPrefix(e, name+" ") {
				n++
			}
		}
	}
	return n
}

// client is a connection to a Sentinel.
type client struct {
	world   *world
	socket  *simnet.Socket
	framer  respclient.Framer
	in      []byte
	replies []respclient.Reply
	events  []string // name and payload
	ended   bool
}

func (w *world) connect(s *Sentinel) *client {
	c := &client{world: w}
	w.clientHost.Connect(s.Addr(), func(socket *simnet.Socket, err error) {
		if c.socket, c.ended = socket, err != nil; err == nil {
			socket.OnReady = c.read
		}
	})
	w.await("a connection", func() bool { return c.socket != nil || c.ended })
	return c
}

func (c *client) read() {
	c.in, c.ended = c.socket.ReadAll(c.in)
	for {
		frame, ok, err := c.framer.Cut(&c.in)
		if c.world.check(err == nil, "malformed reply: %v", err); !ok {
			return
		}
		if reply := respclient.Decode(frame); reply.HasPrefix("pmessage") {
			c.events = append(c.events, reply.Elems[2].Text+" "+reply.Elems[3].Text)
		} else {
			c.replies = append(c.replies, reply)
		}
	}
}

func (c *client) send(args ...string) { c.socket.Write([]byte(respclient.Request(args...))) }

func (c *client) do(args ...string) (reply respclient.Reply) {
	c.replies = nil
	c.send(args...)
	if c.world.await("a reply", func() bool { return len(c.replies) > 0 }); len(c.replies) > 0 {
		reply = c.replies[0]
	}
	return reply
}

func fieldsOf(reply respclient.Reply) map[string]string {
	fields := map[string]string{}
	for pair := range slices.Chunk(reply.Elems, 2) {
		fields[pair[0].Text] = pair[1].Text
	}
	return fields
}
