package doctor

import (
	"context"
	"fmt"
	"sync"
	"time"

	"holdfast/config"
	"holdfast/doctor/internal/tryout"
	"holdfast/legible"
)

// announcedTimeout leaves time for a repeated DNS query, which follows the first after 5 s.
const announcedTimeout = 15 * time.Second

// TryAnnounced reads a key through each announce address in cfg, as an application on this machine
// would. It needs no access to holdfast's health address, the Sentinels or the nodes. ok reports
// whether there is such an address, and each one gave the expected reply.
func TryAnnounced(ctx context.Context, cfg *config.Config) (attempts []Attempt, ok bool) {
	tr := &trial{cfg: cfg, instance: new(Instance)}
	for _, l := range cfg.Listeners {
		if l.Announce == "" {
			continue
		}
		t := &target{InstanceListener: InstanceListener{Mode: string(l.Mode), Announce: l.Announce}, master: l.Master, role: l.Role, cfg: &l}
		if l.TLS.On() {
			t.TLS = new(struct{})
		}
		tr.targets = append(tr.targets, t)
	}
	if len(tr.targets) == 0 {
		return []Attempt{{Skipped, "no listener has an announce address"}}, false
	}
	ctx, cancel := context.WithTimeoutCause(ctx, announcedTimeout, fmt.Errorf("no reply within %v", announcedTimeout))
	defer cancel()
	results := make([]*result, len(tr.targets))
	var wg sync.WaitGroup
	for i, t := range tr.targets {
		wg.Go(func() { results[i] = tr.try(ctx, route{t, t.Announce, true}) })
	}
	wg.Wait()
	ok = true
	for _, res := range results {
		outcome, text := tr.outcome(res)
		attempts = append(attempts, Attempt{outcome, legible.Line("announce " + res.route.address + ": " + text)})
		// NOPERM comes from a node, so the address leads to one.
		ok = ok && (outcome == Succeeded || tryout.HasCode(res.err, "NOPERM"))
	}
	return attempts, ok
}
