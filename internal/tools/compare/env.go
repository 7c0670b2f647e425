package compare

import (
	"context"
	"fmt"
	"slices"

	"github.com/rs/zerolog"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/rig"
	"holdfast/sentinel"
)

const masterName = "mymaster"

// testEnv is the two sides of the comparison and the scripted Sentinel for the proxied one.
type testEnv struct {
	direct, proxied *side
	sentinel        *redistest.ScriptedSentinel
	tracker         *sentinel.Tracker
	epoch           uint64
	cleanups        []func() // run in reverse order
}

func (env *testEnv) close() {
	for _, s := range []*side{env.direct, env.proxied} {
		if s != nil {
			for _, c := range s.clients {
				c.nc.Close()
			}
		}
	}
	for _, stop := range slices.Backward(env.cleanups) {
		stop()
	}
}

func newTestEnv(ctx context.Context, cfg Config) (env *testEnv, err error) {
	env = &testEnv{epoch: 1}
	defer func() {
		if err != nil {
			env.close()
		}
	}()
	for _, s := range []**side{&env.direct, &env.proxied} {
		nodes, err := startServers(ctx, cfg)
		if err != nil {
			return env, err
		}
		env.cleanups = append(env.cleanups, nodes.stop)
		*s = &side{serverPair: nodes}
	}
	if env.sentinel, err = redistest.ListenSentinel(); err != nil {
		return env, err
	}
	env.cleanups = append(env.cleanups, env.sentinel.Close)
	env.sentinel.Update(func(st *redistest.SentinelState) {
		st.Masters[masterName] = &redistest.MasterState{Addr: env.proxied.masterAddr(), Epoch: env.epoch, Quorum: 1, Fields: map[string]string{}}
	})
	return env, env.startHoldfast(ctx, cfg)
}

// startHoldfast runs holdfast in this process, where panics and data races are easiest to diagnose.
func (env *testEnv) startHoldfast(ctx context.Context, cfg Config) error {
	proxyConfig, err := config.Parse(fmt.Appendf(nil, `
sentinel: {addresses: [%q]}
listeners: [{address: "127.0.0.1:0", master: %s, mode: %s, password: %q}]
redis: {password: %q}
limits: {loops: %d}
drain: {timeout: 1s}
`, env.sentinel.Addr(), masterName, cfg.Mode, cfg.password(), cfg.password(), cfg.Loops), nil)
	if err != nil {
		return err
	}
	h, err := rig.StartInProcess(ctx, proxyConfig, zerolog.New(zerolog.SyncWriter(cfg.Log)), nil)
	if err != nil {
		return err
	}
	env.cleanups = append(env.cleanups, h.Stop)
	env.tracker, env.proxied.proxyAddr = h.Group.Tracker(masterName), h.Addr(0)
	return nil
}
