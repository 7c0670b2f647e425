package chaos

import (
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"holdfast/health"
	"holdfast/internal/redistest"
	"holdfast/internal/rig"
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
		return h.start(env, env.Endpoint(), log)
	}
}

// holdfastLauncher starts holdfast instances with the same settings.
type holdfastLauncher struct{ binary, release, mode string }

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
	conf := fmt.Sprintf(holdfastConf, strings.Join(env.endpointSentinels, `", "`), env.sentinelAuth, listen, env.MasterName(), h.mode, h.release)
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
			_, err := p.RunCommand(ctx, "switchover", env.MasterName())
			return err
		},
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
