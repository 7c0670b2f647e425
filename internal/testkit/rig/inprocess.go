package rig

import (
	"context"
	"fmt"
	"os"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"holdfast/config"
	"holdfast/proxy"
	"holdfast/sentinel"
)

// InProcess runs the proxy and its Sentinel watchers in this process, where the race detector
// covers them. It has no health server and no virtual addresses.
type InProcess struct {
	*proxy.Proxy
	Group *sentinel.Group
	Stop  func() // drains the proxy and waits for all goroutines
}

// StartInProcess returns when all masters are served and all listeners are bound. sockets are the
// listening sockets of a predecessor, or nil. ctx applies only to the startup.
func StartInProcess(ctx context.Context, cfg *config.Config, log zerolog.Logger, sockets map[string]*os.File) (*InProcess, error) {
	group := sentinel.New(cfg.Sentinel, cfg.Failover, cfg.Masters(), cfg.Redis.TLS, log)
	p, err := proxy.New(cfg, group, log)
	if err != nil {
		return nil, err
	}
	p.Inherit(sockets)
	watchCtx, stopWatching := context.WithCancel(context.Background())
	serveCtx, stopServing := context.WithCancel(context.Background())
	var watchWG, serveWG sync.WaitGroup
	h := &InProcess{p, group, func() {
		stopServing()
		serveWG.Wait()
		stopWatching() // last: the drain may need a failover
		watchWG.Wait()
	}}
	watchWG.Go(func() { group.Run(watchCtx) })
	// As in the binary, a successor accepts no clients until it has verified the master.
	if err = Poll(ctx, time.Millisecond, func() error {
		for _, l := range cfg.Listeners {
			if v := group.Tracker(l.Master).View(); !v.Serving() {
				return fmt.Errorf("%s: %s", l.Master, v.Reason)
			}
		}
		return nil
	}); err != nil {
		stopServing() // Run then only releases the proxy's resources
	}
	serveWG.Go(func() { p.Run(serveCtx) })
	if err == nil {
		err = Poll(ctx, 5*time.Millisecond, h.checkBound)
	}
	if err != nil {
		h.Stop()
		return nil, fmt.Errorf("holdfast is not serving: %w", err)
	}
	return h, nil
}

func (h *InProcess) checkBound() error {
	for _, l := range h.Stats().Listeners {
		if !l.Bound {
			return fmt.Errorf("%s is not bound: %s", l.Address, l.Error)
		}
	}
	return nil
}

// Addr returns the address that listener i is bound to.
func (h *InProcess) Addr(i int) string { return h.Stats().Listeners[i].Address }
