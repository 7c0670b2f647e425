package chaos

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/rig"
)

// injector applies a fault to an Env and records each step. The goroutine of the run owns it.
type injector struct {
	*Env
	measurements
	switchovers   int // see Variant.Switchovers
	run           int // see Config.Run
	endpoint      *RunningEndpoint
	elapsed       func() time.Duration
	events        []Event
	healedAt      time.Duration // when the new master became reachable again; 0 if it always was
	fenceDeadline time.Duration // for RollsBack and DemotesNewMaster: when the endpoint must have stopped writing to the promoted node
}

// recordEvent adds an event at the current time.
func (inj *injector) recordEvent(format string, args ...any) {
	inj.events = append(inj.events, Event{inj.elapsed(), fmt.Sprintf(format, args...)})
}

// queryTimeout limits one query to the Sentinels or a node. A frozen one never replies.
const queryTimeout = 500 * time.Millisecond

// verifiedMaster returns the node that a majority of the Sentinels names, if it reports
// role:master.
func (inj *injector) verifiedMaster(ctx context.Context) (*redistest.Node, error) {
	queryCtx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	master, err := inj.Master(queryCtx)
	if err != nil {
		return nil, err
	}
	queryCtx, cancel = context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	role, err := master.Role(queryCtx)
	if err == nil && role != "master" {
		err = fmt.Errorf("the Sentinels name %s as master, but it reports role:%s", master.Name, role)
	}
	return master, err
}

// awaitVerifiedMaster retries verifiedMaster, because a single query can time out on an overloaded
// machine.
func (inj *injector) awaitVerifiedMaster(ctx context.Context) (master *redistest.Node, err error) {
	err = retry(ctx, func() error { master, err = inj.verifiedMaster(ctx); return err })
	return master, err
}

// awaitNewMaster waits until a node other than old is the verified master.
func (inj *injector) awaitNewMaster(ctx context.Context, old *redistest.Node) (master *redistest.Node, err error) {
	err = retry(ctx, func() error {
		if master, err = inj.verifiedMaster(ctx); err == nil && master == old {
			err = fmt.Errorf("%s is still the master", old.Name)
		}
		return err
	})
	if err == nil {
		inj.recordEvent("the Sentinels agree on %s", master.Name)
	}
	return master, err
}

// awaitPromotion waits until a node other than old reports role:master.
func (inj *injector) awaitPromotion(ctx context.Context, old *redistest.Node) error {
	return retry(ctx, func() error {
		for _, n := range nodesExcept(inj.Nodes, old) {
			if role, err := n.Role(ctx); err == nil && role == "master" {
				return nil
			}
		}
		return errors.New("no replica has been promoted")
	})
}

func nodesExcept(nodes []*redistest.Node, except *redistest.Node) (others []*redistest.Node) {
	for _, n := range nodes {
		if n != except {
			others = append(others, n)
		}
	}
	return others
}

// awaitRecovery waits until there is a verified master and all other live nodes are its replicas
// and in sync.
func (inj *injector) awaitRecovery(ctx context.Context) (master *redistest.Node, err error) {
	err = retry(ctx, func() error { master, err = inj.recoveredMaster(ctx); return err })
	return master, err
}

// recoveredMaster returns the verified master if all other live nodes are its replicas and in sync.
func (inj *injector) recoveredMaster(ctx context.Context) (*redistest.Node, error) {
	master, err := inj.verifiedMaster(ctx)
	if err != nil {
		return nil, err
	}
	for _, n := range nodesExcept(inj.Nodes, master) {
		if n.Alive() {
			if err := checkReplicaOf(ctx, n, master); err != nil {
				return nil, err
			}
		}
	}
	return master, nil
}

// awaitSyncedReplica waits until the master has a replica in sync for the next failover to choose.
// An old master that still reports role:master is also a candidate, but it has replicated nothing,
// so Sentinel picks it only as a last resort.
func (inj *injector) awaitSyncedReplica(ctx context.Context, master *redistest.Node) error {
	return retry(ctx, func() (err error) {
		for _, n := range nodesExcept(inj.Nodes, master) {
			if err = checkReplicaOf(ctx, n, master); err == nil {
				return nil
			}
		}
		return err
	})
}

// checkReplicaOf returns nil if n is a replica of master and in sync.
func checkReplicaOf(ctx context.Context, n, master *redistest.Node) error {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	info, err := n.Info(ctx, "replication")
	if err != nil {
		return err
	}
	masterAddr := net.JoinHostPort(info["master_host"], info["master_port"])
	if info["role"] != "slave" || info["master_link_status"] != "up" || masterAddr != master.AnnouncedAddr() {
		return fmt.Errorf("%s reports role:%s, master %s, link %s", n.Name, info["role"], masterAddr, info["master_link_status"])
	}
	return nil
}

// retry calls check until it succeeds, for at most recoveryTimeout.
func retry(ctx context.Context, check func() error) error {
	ctx, cancel := context.WithTimeout(ctx, recoveryTimeout)
	defer cancel()
	return rig.Poll(ctx, 50*time.Millisecond, check)
}
