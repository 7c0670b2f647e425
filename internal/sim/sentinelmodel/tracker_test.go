//go:build sim

package sentinelmodel

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"holdfast/config"
	"holdfast/internal/sim/simnet"
	"holdfast/internal/testkit/respclient"
	"holdfast/sentinel"
)

// serve answers the HELLO and INFO of the tracker's probes.
func (n *fakeNode) serve(s *simnet.Socket) {
	var in []byte
	var framer respclient.Framer
	s.OnReady = func() {
		in, _ = s.ReadAll(in)
		for frame, ok, _ := framer.Cut(&in); ok; frame, ok, _ = framer.Cut(&in) {
			reply := respclient.Bulk("role:" + roleName(n.IsMaster()) + "\r\nrun_id:" + n.runID + "\r\n")
			if strings.Contains(frame, "HELLO") {
				reply = respclient.Array()
			}
			s.Write([]byte(reply))
		}
	}
}

func TestTrackerFollowsFailover(t *testing.T) {
	cfg, err := config.Parse([]byte("sentinel: {addresses: ['10.0.1.1:26379']}\nlisteners: [{address: '10.0.2.1:6379', master: mymaster}]"), func(string) string { return "" })
	if err != nil {
		t.Fatal(err)
	}
	eachSeed(t, func(w *world) {
		for _, n := range w.nodes {
			n.host.Listen(6379, n.serve)
		}
		group := sentinel.NewSimulated(cfg, zerolog.Nop(), w.clientHost.NewProcess("holdfast"))
		ctx, cancel := context.WithCancel(context.Background())
		stopped := false
		w.Go(func() {
			group.Run(ctx)
			w.Do(func() { stopped = true })
		})
		w.Sleep(time.Second)
		want := func(state sentinel.State, master *fakeNode) {
			v := group.Tracker("mymaster").View()
			w.check(v.State == state && v.Master == master.Addr(), "the View is %v at %s (%s), want %v at %s", v.State, v.Master, v.Reason, state, master.Addr())
		}
		want(sentinel.Serving, w.nodes[0])
		w.on[Selected] = func(*Failover) { want(sentinel.Fenced, w.nodes[0]) }
		w.planFailover()
		w.await("the end", w.Settled)
		want(sentinel.Serving, w.nodes[1])
		w.Go(cancel)
		w.await("the tracker to stop", func() bool { return stopped })
	})
}
