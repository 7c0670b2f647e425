package chaos

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"holdfast/internal/redistest"
	"holdfast/internal/rig"
	"holdfast/vip"
)

// The faults of a virtual address that two holdfasts share.

// vipNodes is how many there are. Clients have a host of their own beside them.
const vipNodes = 2

// setUpVIP gives the stage a virtual address, on the segment of the endpoints.
func setUpVIP(_ context.Context, s *Env) error {
	endpointAddr := s.Endpoint().Addr()
	s.virtualAddr = endpointAddr[:strings.LastIndexByte(endpointAddr, '.')] + ".100"
	return nil
}

const vipConf = `vip: [{name: chaos, interface: eth0, addresses: [%s], router_id: 51, preempt: false}]
`

// startVIPGroup runs a holdfast on each host but the clients', one after the other, so that the
// first owns the address. That one is who can be asked.
func (h holdfastLauncher) startVIPGroup(ctx context.Context, s *Env, log io.Writer) (*Front, error) {
	var all []*Front
	stop := func() {
		for _, f := range all {
			f.Stop()
		}
	}
	state := vip.Master
	for _, host := range s.Endpoints()[:vipNodes] {
		endpoint, err := h.start(s, host, log)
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

// awaitVIPState waits until a holdfast serves, and its router is in this state.
func (f *Front) awaitVIPState(ctx context.Context, state vip.State) error {
	return retry(ctx, func() error {
		st, err := f.Status(ctx)
		if err == nil && (!st.Ready || len(st.Routers) != 1 || st.Routers[0].State != state) {
			err = fmt.Errorf("it is not ready as %s: %q, %+v", state, st.NotReady, st.Routers)
		}
		return err
	})
}

// injectVIPOwnerPartition cuts the owner of the address off from the master, and from nobody else.
func injectVIPOwnerPartition(ctx context.Context, s *injector) error {
	master, err := s.awaitVerifiedMaster(ctx)
	if err != nil {
		return err
	}
	if err := s.Partition([]*redistest.Host{s.Endpoint()}, redistest.Hosts(master)); err != nil {
		return err
	}
	s.recordEvent("cut the owner of the address off from %s", master.Name)
	err = rig.Sleep(ctx, healAfter)
	s.recordEvent("healed the partition")
	return errors.Join(err, s.Heal())
}

// injectQuorumLoss leaves one of them, fewer than a failover needs, for some time.
func injectQuorumLoss(ctx context.Context, s *injector) error {
	return s.killAndRestartSentinels(ctx, s.Sentinels[1:])
}
