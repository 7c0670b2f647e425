package compare

import (
	"context"
	"fmt"
	"slices"

	"github.com/rs/zerolog"

	"holdfast/config"
	"holdfast/internal/redistest"
	"holdfast/internal/rig"
	"holdfast/sentinel"
)

const masterName = "mymaster"

// testEnv holds the two sides of the comparison, and the scripted Sentinel for the proxied one.
type testEnv struct {
	direct, proxied *side
	sentinel        *redistest.ScriptedSentinel
	tracker         *sentinel.Tracker
	epoch           uint64
	cleanups        []func() // run in reverse order
}

func (w *testEnv) close() {
	for _, s := range []*side{w.direct, w.proxied} {
		if s != nil {
			for _, c := range s.clients {
				c.nc.Close()
			}
		}
	}
	for _, stop := range slices.Backward(w.cleanups) {
		stop()
	}
}

func newTestEnv(ctx context.Context, cfg Config) (w *testEnv, err error) {
	w = &testEnv{epoch: 1}
	defer func() {
		if err != nil {
			w.close()
		}
	}()
	for _, s := range []**side{&w.direct, &w.proxied} {
		nodes, err := startServers(ctx, cfg)
		if err != nil {
			return w, err
		}
		w.cleanups = append(w.cleanups, nodes.stop)
		*s = &side{serverPair: nodes}
	}
	if w.sentinel, err = redistest.ListenSentinel(); err != nil {
		return w, err
	}
	w.cleanups = append(w.cleanups, w.sentinel.Close)
	w.sentinel.Update(func(st *redistest.SentinelState) {
		st.Masters[masterName] = &redistest.MasterState{Addr: w.proxied.masterAddr(), Epoch: w.epoch, Quorum: 1, Fields: map[string]string{}}
	})
	return w, w.startHoldfast(ctx, cfg)
}

// startHoldfast runs holdfast in this process, where panics and data races are easiest to diagnose.
func (w *testEnv) startHoldfast(ctx context.Context, cfg Config) error {
	full, err := config.Parse(fmt.Appendf(nil, `
sentinel: {addresses: [%q]}
listeners: [{address: "127.0.0.1:0", master: %s, mode: %s, password: %q}]
redis: {password: %q}
limits: {loops: %d}
drain: {timeout: 1s}
`, w.sentinel.Addr(), masterName, cfg.Mode, cfg.password(), cfg.password(), cfg.Loops), nil)
	if err != nil {
		return err
	}
	h, err := rig.StartInProcess(ctx, full, zerolog.New(zerolog.SyncWriter(cfg.Log)), nil)
	if err != nil {
		return err
	}
	w.cleanups = append(w.cleanups, h.Stop)
	w.tracker, w.proxied.proxyAddr = h.Group.Tracker(masterName), h.Addr(0)
	return nil
}
