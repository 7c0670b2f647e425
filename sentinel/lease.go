package sentinel

import (
	"context"
	"errors"
	"fmt"

	"holdfast/internal/rights"
	"holdfast/node"
)

// SENTINEL FAILOVER needs no election, so two requests could promote two replicas. A holdfast
// therefore takes a lease first: a subscription on one replica, which ends with its connection.

const leaseChannel = rights.LeaseChannel

var errLeaseTaken = errors.New("another holdfast is about to request one")

// takeLease takes the lease on a replica. Closing the connection releases it.
func (p prober) takeLease(ctx context.Context, addr string) (*node.Conn, error) {
	c, err := p.nodes.Connect(ctx, addr, p.login, p.timeout)
	if err != nil {
		return nil, fmt.Errorf("the lease on %s cannot be taken: %w", addr, err)
	}
	replies, err := c.Transact([]string{"PUBSUB", "NUMSUB", leaseChannel}, []string{"SUBSCRIBE", leaseChannel})
	if err != nil {
		err = fmt.Errorf("the lease on %s cannot be taken: %w", addr, err)
	} else if err = checkLeaseCount(addr, replies[0]); err == nil {
		return c, nil
	}
	c.Close()
	return nil, err
}

// checkLease returns the error that takeLease would, without keeping another holdfast from the lease.
func (p prober) checkLease(ctx context.Context, addr string) error {
	var count node.Reply
	err := p.withConn(ctx, addr, func(c *node.Conn) (err error) {
		if count, err = c.Do("PUBSUB", "NUMSUB", leaseChannel); err != nil {
			return err
		}
		return rights.CheckCommands(c, []string{"SUBSCRIBE", leaseChannel})
	})
	if err != nil {
		return fmt.Errorf("the lease on %s cannot be taken: %w", addr, err)
	}
	return checkLeaseCount(addr, count)
}

// checkLeaseCount checks that a reply to PUBSUB NUMSUB shows no subscriber.
func checkLeaseCount(addr string, reply node.Reply) error {
	if count, _ := reply.List(); len(count) != 2 || string(count[1]) != ":0\r\n" {
		return fmt.Errorf("%w: it is subscribed to %s on %s", errLeaseTaken, leaseChannel, addr)
	}
	return nil
}
