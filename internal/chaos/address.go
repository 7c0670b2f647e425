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

// sharers is how many there are. Clients have a host of their own beside them.
const sharers = 2

// sharing gives the stage a virtual address, on the segment of the endpoints.
func sharing(_ context.Context, s *Stage) error {
	own := s.Endpoint().Addr()
	s.address = own[:strings.LastIndexByte(own, '.')] + ".100"
	return nil
}

const vipConf = `vip: [{name: chaos, interface: eth0, addresses: [%s], router_id: 51, preempt: false}]
`

// share runs a holdfast on each host but the clients', one after the other, so that the
// first owns the address. That one is who can be asked.
func (h holdfast) share(ctx context.Context, s *Stage, log io.Writer) (*Front, error) {
	var all []*Front
	stop := func() {
		for _, f := range all {
			f.Stop()
		}
	}
	state := vip.Master
	for _, host := range s.Endpoints()[:sharers] {
		front, err := h.run(s, host, log)
		if err == nil {
			all = append(all, front)
			err = front.becomes(ctx, state)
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

// becomes waits until a holdfast serves, and its router is in this state.
func (f *Front) becomes(ctx context.Context, state vip.State) error {
	return retry(ctx, func() error {
		st, err := f.Status(ctx)
		if err == nil && (!st.Ready || len(st.Routers) != 1 || st.Routers[0].State != state) {
			err = fmt.Errorf("it is not ready as %s: %q, %+v", state, st.NotReady, st.Routers)
		}
		return err
	})
}

// estranged cuts the owner of the address off from the master, and from nobody else.
func estranged(ctx context.Context, s *scene) error {
	master, err := s.reigning(ctx)
	if err != nil {
		return err
	}
	if err := s.Partition([]*redistest.Host{s.Endpoint()}, redistest.Hosts(master)); err != nil {
		return err
	}
	s.mark("cut the owner of the address off from %s", master.Name)
	err = rig.Sleep(ctx, healAfter)
	s.mark("healed the partition")
	return errors.Join(err, s.Heal())
}

// fewSentinels leaves one of them, fewer than a failover needs, for some time.
func fewSentinels(ctx context.Context, s *scene) error {
	return s.without(ctx, s.Sentinels[1:])
}
