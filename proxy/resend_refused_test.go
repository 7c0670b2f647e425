package proxy

import (
	"slices"
	"testing"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
)

// A read is given up only if it may be what breaks connections. Here, holdfast leaves each of them.
func TestRepeatedlyRefusedReadIsResentToNextMaster(t *testing.T) {
	for _, mode := range []config.Mode{config.Shared, config.Dedicated} {
		t.Run(string(mode), func(t *testing.T) {
			env, a, b := newTwoNodeEnv(t, func(cfg *config.Config) {
				cfg.Listeners[0].Mode, cfg.Hold.MaxWait = mode, config.Duration(testTimeout)
			})
			refusals := slices.Repeat([]redistest.Handler{redistest.Error("LOADING Redis is loading the dataset in memory")}, maxResendAttempts+1)
			a.Handle("GET", redistest.Sequence(append(refusals, redistest.Hang)...))
			b.Handle("GET", redistest.Raw(bulk("v")))
			c := env.dial()
			c.sendCommand("GET", "k")
			eventually(t, "the attempt after the refusals", func() bool { return len(receivedCommands(a)) > len(refusals) })
			env.switchMaster(b.Addr())
			c.expect(bulk("v"))
		})
	}
}
