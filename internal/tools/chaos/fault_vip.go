package chaos

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/rig"
	"holdfast/vip"
)

// This file has the faults in which two holdfast instances share a virtual address.

// vipNodes is the number of instances that share the address. Clients run on an additional host.
const vipNodes = 2

// setUpVIP picks a virtual address in the endpoints' subnet.
func setUpVIP(_ context.Context, env *Env) error {
	endpointAddr := env.Endpoint().Addr()
	env.virtualAddr = endpointAddr[:strings.LastIndexByte(endpointAddr, '.')] + ".100"
	return nil
}

const vipConf = `vip: [{name: chaos, interface: eth0, addresses: [%s], router_id: 51, preempt: false}]
`

// startVIPGroup starts holdfast on every endpoint host except the clients'. It starts them in
// sequence, so the first one owns the address. Status and Switchover of the result go to that
// instance.
func (h holdfastLauncher) startVIPGroup(ctx context.Context, env *Env, log io.Writer) (*RunningEndpoint, error) {
	var all []*RunningEndpoint
	stop := func() {
		for _, e := range all {
			e.Stop()
		}
	}
	state := vip.Master
	for _, host := range env.Endpoints()[:vipNodes] {
		endpoint, err := h.start(env, host, log)
		if err == nil {
			all = append(all, endpoint)
			err = endpoint.awaitVIPState(ctx, state)
		}
		if err != nil {
			stop()
			return nil, err
		}
		state = vip.Backup
	}
	first := *all[0]
	first.Stop = stop
	return &first, nil
}

// awaitVIPState waits until holdfast is ready and its VRRP router is in the given state.
func (e *RunningEndpoint) awaitVIPState(ctx context.Context, state vip.State) error {
	return retry(ctx, func() error {
		st, err := e.Status(ctx)
		if err == nil && (!st.Ready || len(st.Routers) != 1 || st.Routers[0].State != state) {
			err = fmt.Errorf("not ready in state %s: %q, %+v", state, st.NotReady, st.Routers)
		}
		return err
	})
}

// injectVIPOwnerPartition partitions the owner of the virtual address from the master only.
func injectVIPOwnerPartition(ctx context.Context, inj *injector) error {
	master, err := inj.awaitVerifiedMaster(ctx)
	if err != nil {
		return err
	}
	if err := inj.Partition([]*redistest.Host{inj.Endpoint()}, redistest.Hosts(master)); err != nil {
		return err
	}
	inj.recordEvent("partitioned the owner of the virtual address from %s", master.Name)
	err = rig.Sleep(ctx, healAfter)
	inj.recordEvent("healed the partition")
	return errors.Join(err, inj.Heal())
}

// injectQuorumLoss temporarily kills all but one Sentinel, which leaves too few for a failover.
func injectQuorumLoss(ctx context.Context, inj *injector) error {
	return inj.killAndRestartSentinels(ctx, inj.Sentinels[1:])
}
