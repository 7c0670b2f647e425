package doctor

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"syscall"
	"time"

	"holdfast/config"
	"holdfast/doctor/internal/tryout"
)

// ExamineRunning is Examine for a holdfast that is running. It also tries each of its listeners,
// announce addresses and Sentinel endpoints as an application would, with reads only. It returns
// within a few seconds even if holdfast holds the commands.
func ExamineRunning(ctx context.Context, cfg *config.Config, instance *Instance) Report {
	var examined troubleList
	var wg sync.WaitGroup
	wg.Go(func() { examined.troubles = examine(ctx, cfg, true, takenAddresses(ctx, cfg, instance)) })
	report := tryListeners(ctx, cfg, instance)
	wg.Wait()
	added := slices.DeleteFunc(report.Troubles, func(t Trouble) bool { return examined.has(t.ID, t.About) })
	examined.troubles = append(examined.troubles, added...)
	reportSkippedAttempts(&examined, report.Attempts)
	report.Troubles = sortBySeverity(examined.troubles)
	return report
}

// takenAddresses returns the configured addresses that neither the running holdfast has bound, nor
// a new one could bind.
func takenAddresses(ctx context.Context, cfg *config.Config, instance *Instance) (taken []string) {
	if instance.Remote {
		return nil
	}
	for _, l := range cfg.Listeners {
		addr, _ := netip.ParseAddrPort(resolveListenAddr(ctx, l.Address, time.Duration(cfg.Sentinel.Timeout)))
		isOwn := slices.ContainsFunc(instance.Listeners, func(r InstanceListener) bool {
			bound := newTarget(r).bound
			return bound.Port() == addr.Port() && (bound.Addr() == addr.Addr() || bound.Addr().IsUnspecified())
		})
		if !isOwn && errors.Is(tryListen(l.Address, false), syscall.EADDRINUSE) {
			taken = append(taken, l.Address)
		}
	}
	return taken
}

// tryMargin is the time that all attempts together may take, on top of sentinel.timeout.
const tryMargin = 2 * time.Second

// trial is the immutable input of the attempts.
type trial struct {
	cfg      *config.Config
	instance *Instance
	targets  []*target
}

// result is the end of one attempt.
type result struct {
	route route  // the target is nil if an endpoint has named no listener
	named string // the address that an endpoint has named
	err   error
}

// results are the attempts for one listener. Those that do not apply are nil.
type results struct {
	own, announced  *result
	master, replica *result // through a Sentinel endpoint
}

// tryListeners makes all attempts concurrently.
func tryListeners(ctx context.Context, cfg *config.Config, instance *Instance) Report {
	if instance.Remote {
		return Report{Attempts: []Attempt{{Skipped, "all listeners: the holdfast at health.address may run on another machine or in a container; run doctor there"}}}
	}
	targets, missing := matchListeners(ctx, cfg, instance.Listeners)
	tr := &trial{cfg, instance, targets}
	timeout := time.Duration(cfg.Sentinel.Timeout) + tryMargin
	ctx, cancel := context.WithTimeoutCause(ctx, timeout, fmt.Errorf("no reply within %v", timeout))
	defer cancel()
	all := make(map[*target]*results)
	var wg sync.WaitGroup
	for _, t := range targets {
		r := new(results)
		if all[t] = r; !t.bound.IsValid() {
			continue
		}
		if t.Announce != "" {
			wg.Go(func() { r.announced = tr.try(ctx, route{t, t.Announce, true}) })
		}
		wg.Go(func() {
			if r.own = tr.try(ctx, route{t, t.localAddress().String(), false}); t.role != config.RoleSentinel || r.own.err != nil {
				return
			}
			if slices.ContainsFunc(targets, func(o *target) bool { return o.master == t.master && o.role == config.RoleReplica }) {
				wg.Go(func() { r.replica = tr.tryThrough(ctx, r.own.route, true) })
			}
			r.master = tr.tryThrough(ctx, r.own.route, false)
		})
	}
	wg.Wait()
	return tr.report(all, missing)
}

// try reads a key along r or, if r leads to a Sentinel endpoint, asks for the master's address.
func (tr *trial) try(ctx context.Context, r route) *result {
	res := &result{route: r}
	var greeting tryout.Greeting
	if r.role == config.RoleSentinel {
		greeting, res.named, res.err = tryout.MasterAddress(ctx, tr.server(r), r.master)
	} else {
		greeting, res.err = tryout.Read(ctx, tr.server(r))
	}
	if server := r.wrongServer(greeting); server != "" {
		res.err = misdirectedError(server)
	}
	return res
}

// minHoldfastClientID is the lowest client id that holdfast assigns. No Redis server reaches it.
const minHoldfastClientID = 1 << 52

// wrongServer describes the server that has sent g, if the announce address should not lead to it.
// A tunnel passes on the node's client id.
func (r route) wrongServer(g tryout.Greeting) string {
	isHoldfast := g.ClientID >= minHoldfastClientID
	switch {
	case !r.announced || g.Role == "":
	case !isHoldfast && g.Role == config.RoleSentinel:
		return "a real Sentinel"
	case !isHoldfast && !r.isTunnel():
		return "a Redis node"
	case g.Role != r.role:
		return "a server with the role " + string(g.Role)
	}
	return ""
}

// tryThrough reads a key from the master or a replica that the endpoint names. It follows the
// endpoint only to the listeners of the running holdfast.
func (tr *trial) tryThrough(ctx context.Context, endpoint route, replica bool) *result {
	named, err := tryout.ReadThrough(ctx, tr.server(endpoint), endpoint.master, replica, func(address string) (tryout.Server, error) {
		if r := tr.namedRoute(endpoint, address); r.target != nil {
			return tr.server(r), nil
		}
		return tryout.Server{}, skipError("the status has no bound listener with this address")
	})
	return &result{tr.namedRoute(endpoint, named), named, err}
}

// namedRoute returns the route for an address that endpoint has named. Its target is nil if the
// address is not that of a bound data listener.
func (tr *trial) namedRoute(endpoint route, address string) route {
	dest, _ := netip.ParseAddrPort(address)
	for _, t := range tr.targets {
		switch {
		case t.master != endpoint.master || t.role == config.RoleSentinel || !t.bound.IsValid():
		case t.announces(address):
			return route{t, address, true}
		case t.Announce == "" && t.accepts(dest, dest.Addr() == endpoint.localAddress().Addr()):
			return route{t, address, false}
		}
	}
	return route{}
}
