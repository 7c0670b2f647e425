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

// world are the two sides, of which one has holdfast in front of it.
type world struct {
	direct, through *side
	sentinel        *redistest.ScriptedSentinel
	tracker         *sentinel.Tracker
	epoch           uint64
	stop            []func() // in the opposite order
}

func (w *world) end() {
	for _, s := range []*side{w.direct, w.through} {
		if s != nil {
			for _, c := range s.clients {
				c.nc.Close()
			}
		}
	}
	for _, stop := range slices.Backward(w.stop) {
		stop()
	}
}

func newWorld(ctx context.Context, cfg Config) (w *world, err error) {
	w = &world{epoch: 1}
	defer func() {
		if err != nil {
			w.end()
		}
	}()
	for _, s := range []**side{&w.direct, &w.through} {
		nodes, err := startServers(ctx, cfg)
		if err != nil {
			return w, err
		}
		w.stop = append(w.stop, nodes.stop)
		*s = &side{servers: nodes}
	}
	if w.sentinel, err = redistest.ListenSentinel(); err != nil {
		return w, err
	}
	w.stop = append(w.stop, w.sentinel.Close)
	w.sentinel.Change(func(st *redistest.SentinelState) {
		st.Masters[masterName] = &redistest.MasterState{Addr: w.through.addr(), Epoch: w.epoch, Quorum: 1, Fields: map[string]string{}}
	})
	return w, w.start(ctx, cfg)
}

// start starts holdfast in this process, where a panic or a race tells the most.
func (w *world) start(ctx context.Context, cfg Config) error {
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
	h, err := rig.Serve(ctx, full, zerolog.New(zerolog.SyncWriter(cfg.Log)), nil)
	if err != nil {
		return err
	}
	w.stop = append(w.stop, h.Stop)
	w.tracker, w.through.front = h.Group.Tracker(masterName), h.Addr(0)
	return nil
}
