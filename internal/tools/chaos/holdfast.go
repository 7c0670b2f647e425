package chaos

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"holdfast/health"
	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/rig"
)

// Holdfast returns an Endpoint that runs a holdfast binary. release is its failover.release,
// "confirmed" or "promoted". mode is the listener's mode, or "" for the default. It may be followed
// by more listener settings in YAML, as in "shared, acknowledge: 1". If the environment has a
// virtual address, two instances share it.
func Holdfast(binary, release, mode string) Endpoint {
	if mode != "" {
		mode = ", mode: " + mode
	}
	h := holdfastLauncher{binary, release, mode}
	return func(ctx context.Context, env *Env, log io.Writer) (*RunningEndpoint, error) {
		if env.virtualAddr != "" {
			return h.startVIPGroup(ctx, env, log)
		}
		return h.startInstances(env, log)
	}
}

// holdfastSettings is how a fault wants holdfast to run. The zero value selects the defaults.
type holdfastSettings struct {
	onCrash        string // failover.on_crash
	acknowledge    string // of the listener, unless the launcher sets it
	checkMaster    string // of the listener
	extraInstances int
	lateDemotion   bool // pass --late-demotion to holdfast switchover
}

// holdfastLauncher starts holdfast instances with the same settings.
type holdfastLauncher struct{ binary, release, mode string }

// startInstances starts as many instances as the fault needs. Status and Switchover of the result
// go to the first.
func (h holdfastLauncher) startInstances(env *Env, log io.Writer) (*RunningEndpoint, error) {
	first, err := h.start(env, env.Endpoint(), log)
	if err != nil {
		return nil, err
	}
	for range env.holdfast.extraInstances {
		next, err := h.start(env, env.Endpoint(), log)
		if err != nil {
			first.Stop()
			return nil, err
		}
		stop := first.Stop
		first.Stop = func() { next.Stop(); stop() }
		first.others = append(first.others, next)
	}
	return first, nil
}

// start starts one instance on host.
func (h holdfastLauncher) start(env *Env, host *redistest.Host, log io.Writer) (*RunningEndpoint, error) {
	var addr string
	if err := rig.FreeAddrs(host, &addr); err != nil {
		return nil, err
	}
	listen, vipSection := addr, ""
	if env.virtualAddr != "" {
		addr, listen, vipSection = env.virtualAddr+":6379", "0.0.0.0:6379", fmt.Sprintf(vipConf, env.virtualAddr)
	}
	listener, failover, switchover := h.mode, h.release, []string{"switchover", env.MasterName()}
	if env.holdfast.acknowledge != "" && !strings.Contains(listener, "acknowledge:") {
		listener += ", acknowledge: " + env.holdfast.acknowledge
	}
	if env.holdfast.checkMaster != "" {
		listener += ", check_master: " + env.holdfast.checkMaster
	}
	if env.holdfast.onCrash != "" {
		failover += ", on_crash: " + env.holdfast.onCrash
	}
	if env.holdfast.lateDemotion {
		switchover = append(switchover, "--late-demotion")
	}
	conf := fmt.Sprintf(holdfastConf, strings.Join(env.endpointSentinels, `", "`), env.sentinelKeys, listen, env.MasterName(), listener, failover)
	p, err := rig.Start(rig.Options{Binary: h.binary, Config: conf + vipSection, Host: host, Log: log})
	if err != nil {
		return nil, err
	}
	return &RunningEndpoint{
		Addr: addr, Stop: p.Close, Process: p.Process,
		Status: func(ctx context.Context) (*health.Status, error) {
			st := new(health.Status)
			return st, p.Status(ctx, st)
		},
		Switchover: func(ctx context.Context) error {
			_, err := p.RunCommand(ctx, switchover...)
			return err
		},
		startSwitchover: func(flags ...string) (*rig.Process, error) {
			return p.StartCommand(slices.Concat(switchover, flags)...)
		},
		startAnother: func(env *Env) (*RunningEndpoint, error) { return h.start(env, host, log) },
	}, nil
}

const holdfastConf = `sentinel: {addresses: ["%s"]%s}
listeners: [{address: "%s", master: %s%s}]
failover: {release: %s}
`

// fenceTimes returns, for each completed failover, when holdfast stopped writing to the old master,
// in ascending order.
func fenceTimes(st *health.Status) (all []time.Time) {
	for _, m := range st.Masters {
		for _, f := range m.Failovers {
			if f.Clients != nil {
				all = append(all, f.Clients.At)
			}
		}
	}
	return all
}
