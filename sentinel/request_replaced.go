package sentinel

import (
	"cmp"
	"context"
	"time"

	"holdfast/config"
	"holdfast/node"
	"holdfast/sentinel/internal/machine"
)

// This file pauses the writes of a master that returns although a requested failover replaces it;
// see machine/request_replaced.go. The pause is short and is renewed, so it ends if holdfast dies.

const (
	replacedPause         = time.Second
	replacedPauseInterval = 100 * time.Millisecond

	// What a client writes before holdfast has connected is lost.
	namedDialInterval   = time.Millisecond // while the Sentinels direct clients to the node
	unnamedDialInterval = 20 * time.Millisecond
)

// pauseReplacedMasters returns when ctx is done.
func (r *requester) pauseReplacedMasters(ctx context.Context) {
	logged := false
	for ctx.Err() == nil {
		v, s := r.t.View(), r.t.snapshot.Load()
		addr := s.Replaced.Addr
		if addr == "" {
			if logged = false; s.Lineage.Replaced.Since.IsZero() {
				awaitChange(ctx, v)
			} else {
				sleep(ctx, failurePollInterval, nil)
			}
			continue
		}
		err := r.t.prober.pauseWritesFirst(ctx, addr)
		switch {
		case err != nil && !node.Refused(err):
			interval := unnamedDialInterval
			if s.Replaced.Named {
				interval = namedDialInterval
			}
			sleep(ctx, interval, nil)
			continue
		case logged:
		case err == nil:
			r.t.log.Warn().Str("address", addr).Msg("the master that a requested failover replaces has returned; pausing its writes until it is demoted")
		default:
			r.t.log.Warn().Str("address", addr).Err(err).
				Msg("cannot pause the master that a requested failover replaces (needs Redis 6.2 and +client|pause); writes that bypass holdfast are lost until it is demoted")
		}
		logged = true
		r.t.send(ctx, machine.NodeProbe{Probe: r.t.probeNode(ctx, addr)}) // the demotion waits for this
		sleep(ctx, replacedPauseInterval, nil)
	}
}

// pauseWritesFirst pauses a node's writes without waiting for the reply to a login. A starting server
// listens before it reads, and then serves the waiting connections in one go.
func (p prober) pauseWritesFirst(ctx context.Context, addr string) error {
	ctx, cancel := context.WithTimeout(ctx, p.timeout)
	defer cancel()
	raw, err := p.nodes.Dial(ctx, "tcp", addr)
	if err != nil {
		return err
	}
	defer raw.Close()
	defer context.AfterFunc(ctx, func() { _ = raw.Close() })()
	c, err := p.nodes.NewConn(ctx, raw, addr)
	if err != nil {
		return err
	}
	var commands [][]string
	if login := config.CurrentLogin(p.login); login.Password != "" {
		commands = append(commands, []string{"AUTH", cmp.Or(login.Username, "default"), string(login.Password)})
	}
	replies, err := c.Pipeline(append(commands, pauseCommand(replacedPause))...)
	if err != nil {
		return err
	}
	if err = replies[len(commands)].Err(); err == nil || replies[0].Err() == nil || len(commands) == 0 {
		return err
	}
	if err = c.LoginAsHoldfast(p.login); err == nil { // it also tries the previous password
		_, err = c.Do(pauseCommand(replacedPause)...)
	}
	return err
}
