package sentinel

import (
	"context"
	"time"

	"holdfast/internal/borrowed"
	"holdfast/internal/nodeinfo"
	"holdfast/node"
	"holdfast/sentinel/internal/machine"
)

// A node that is full, or refuses holdfast's login, still serves clients. Their safety depends on
// its role, run id and replicas, so those are read with what the data path has lent. Nothing else is:
// holdfast changes a node only with its own login.

// Borrowed returns where package proxy lends its connection and its clients' logins to the probes.
func (t *Tracker) Borrowed() *borrowed.Access { return t.prober.borrowed }

// borrowIfRefused completes a probe that the node has refused, if it can.
func (p prober) borrowIfRefused(ctx context.Context, result machine.Probe) machine.Probe {
	addr := result.Addr
	if !result.IsRefused() {
		return result
	}
	limit := p.timeout
	if result.LoginRefused { // a firewall may have dropped the connection, and there is another way
		limit /= 4
	}
	connCtx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	way := "on an earlier connection"
	info, err := p.borrowed.InfoOnConn(connCtx, addr, probeSections...)
	if err != nil && result.LoginRefused {
		way = "with a client's login"
		info, err = p.queryAsClient(ctx, addr, probeSections...)
	}
	if err != nil || info.Role == "" {
		return result
	}
	refusal := result.Reason
	result.SetInfo("", info)
	result.Reason, result.FinishedAt = result.Reason+" "+way+", but "+refusal, time.Now()
	return result
}

// queryAsClient reads sections of INFO on a new connection with a client's login, within the timeout.
func (p prober) queryAsClient(ctx context.Context, addr string, sections ...string) (info nodeinfo.Info, err error) {
	if !p.borrowed.HasLogin(addr) {
		return info, borrowed.ErrNoAccess
	}
	ctx, cancel := context.WithTimeout(ctx, p.timeout)
	defer cancel()
	raw, err := p.nodes.Dial(ctx, "tcp", addr)
	if err != nil {
		return info, err
	}
	defer raw.Close()
	defer context.AfterFunc(ctx, func() { raw.Close() })()
	c, err := p.nodes.NewConn(ctx, raw, addr)
	if err != nil {
		return info, err
	}
	return p.borrowed.LogIn(c, addr, sections...)
}

// queryInfoOrBorrow is like queryInfo, but tries the clients' logins if holdfast's is refused.
func (p prober) queryInfoOrBorrow(ctx context.Context, addr string, sections ...string) machine.Probe {
	result, err := p.queryInfo(ctx, addr, sections...)
	if node.Refused(err) && node.LoginRefused(err) {
		if info, err := p.queryAsClient(ctx, addr, sections...); err == nil {
			result.Info = info
		}
	}
	return result
}
