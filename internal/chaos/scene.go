package chaos

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"holdfast/internal/redistest"
	"holdfast/internal/rig"
)

// injector is where a fault happens: the stage, and the record of what was done
// there. It belongs to the goroutine of the run.
type injector struct {
	*Env
	endpoint      *Front
	elapsed       func() time.Duration
	events        []Event
	healedAt      time.Duration // when the new master could be reached again; 0: it always could
	fenceDeadline time.Duration // Gamble: when the endpoint has to have stopped writing to the promoted node
}

// recordEvent records that something has just been done.
func (s *injector) recordEvent(format string, args ...any) {
	s.events = append(s.events, Event{s.elapsed(), fmt.Sprintf(format, args...)})
}

// queryTimeout bounds one question to all Sentinels: a frozen one never answers.
const queryTimeout = 500 * time.Millisecond

// verifiedMaster returns the node that a majority of the Sentinels names and that itself
// says that it is a master.
func (s *injector) verifiedMaster(ctx context.Context) (*redistest.Node, error) {
	queryCtx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	master, err := s.Master(queryCtx)
	if err != nil {
		return nil, err
	}
	queryCtx, cancel = context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	role, err := master.Role(queryCtx)
	if err == nil && role != "master" {
		err = fmt.Errorf("%s is named, but says role:%s", master.Name, role)
	}
	return master, err
}

// awaitVerifiedMaster waits for a master that is one: on a machine with more work than cores a
// look at it may come to nothing.
func (s *injector) awaitVerifiedMaster(ctx context.Context) (master *redistest.Node, err error) {
	err = retry(ctx, func() error { master, err = s.verifiedMaster(ctx); return err })
	return master, err
}

// awaitNewMaster waits until the master is somebody else than old.
func (s *injector) awaitNewMaster(ctx context.Context, old *redistest.Node) (master *redistest.Node, err error) {
	err = retry(ctx, func() error {
		if master, err = s.verifiedMaster(ctx); err == nil && master == old {
			err = fmt.Errorf("%s still is the master", old.Name)
		}
		return err
	})
	if err == nil {
		s.recordEvent("the Sentinels agree on %s", master.Name)
	}
	return master, err
}

// awaitPromotion waits until a node other than old says that it is master.
func (s *injector) awaitPromotion(ctx context.Context, old *redistest.Node) error {
	return retry(ctx, func() error {
		for _, n := range nodesExcept(s.Nodes, old) {
			if role, err := n.Role(ctx); err == nil && role == "master" {
				return nil
			}
		}
		return errors.New("nobody is promoted")
	})
}

// nodesExcept returns the nodes of all but one.
func nodesExcept(nodes []*redistest.Node, except *redistest.Node) (others []*redistest.Node) {
	for _, n := range nodes {
		if n != except {
			others = append(others, n)
		}
	}
	return others
}

// awaitRecovery waits until a majority of the Sentinels names a master that says so
// itself, and all other nodes that are alive are its replicas and in sync.
func (s *injector) awaitRecovery(ctx context.Context) (master *redistest.Node, err error) {
	err = retry(ctx, func() error {
		if master, err = s.verifiedMaster(ctx); err != nil {
			return err
		}
		for _, n := range nodesExcept(s.Nodes, master) {
			if n.Alive() {
				if err := checkReplicaOf(ctx, n, master); err != nil {
					return err
				}
			}
		}
		return nil
	})
	return master, err
}

// awaitSyncedReplica waits until the master has a replica in sync that its failover would
// choose. An old master that still claims its role is a candidate too, but one
// with nothing replicated, which Sentinel takes only if there is no better.
func (s *injector) awaitSyncedReplica(ctx context.Context, master *redistest.Node) error {
	return retry(ctx, func() (err error) {
		for _, n := range nodesExcept(s.Nodes, master) {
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
	if info["role"] != "slave" || info["master_link_status"] != "up" || masterAddr != master.Addr {
		return fmt.Errorf("%s says role:%s of %s, link %s", n.Name, info["role"], masterAddr, info["master_link_status"])
	}
	return nil
}

// retry repeats check until it succeeds, for recoveryTimeout at most.
func retry(ctx context.Context, check func() error) error {
	ctx, cancel := context.WithTimeout(ctx, recoveryTimeout)
	defer cancel()
	return rig.Poll(ctx, 50*time.Millisecond, check)
}
