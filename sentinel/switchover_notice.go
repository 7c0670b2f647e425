package sentinel

import (
	"context"
	"strings"
	"sync"
	"time"

	"holdfast/internal/rights"
	"holdfast/node"
	"holdfast/sentinel/internal/machine"
)

// The pause alone loses no write of another holdfast, but that one cannot take back every paused
// command, nor confirm the writes before it. A notice (machine/notice.go) makes it hold its clients
// first, so that the pause finds nothing of theirs in flight.

// noticeLead is the time for the commands in flight of other holdfasts and of tunnels, and for the
// requests that confirm them. It is as much as Sentinel leaves between its election and the promotion.
const noticeLead = 100 * time.Millisecond

// notifyOthers makes the other holdfasts hold their clients until shortly after s.stopNotices, or until
// the master changes.
func (s *switchover) notifyOthers(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	var renewing sync.WaitGroup
	s.stopNotices = cancel
	s.undo = append(s.undo, renewing.Wait, cancel)
	if err := s.sendNotice(ctx); err != nil {
		s.warnOfNoNotice(err)
	} else {
		s.notified = true
		s.progressf("notified: other holdfasts are asked to hold their commands")
		renewing.Go(func() {
			for sleep(ctx, machine.NoticePeriod/2, nil) && s.t.View().Master == s.oldView.Master {
				_ = s.sendNotice(ctx) // the pause, and later the failover's own fence, also stop their writes
			}
		})
	}
	sleep(ctx, noticeLead, nil)
}

func (s *switchover) sendNotice(ctx context.Context) error {
	return s.g.withSentinel(ctx, s.via, func(c *node.Conn) error {
		_, err := c.Do(append([]string{"SENTINEL", "SET", s.Master}, strings.Fields(machine.NoticeSetting)...)...)
		return err
	})
}

// checkNoticeRight is for a dry run.
func (s *switchover) checkNoticeRight(ctx context.Context) {
	if err := s.g.withSentinel(ctx, s.via, rights.CheckSentinelSet); err != nil {
		s.warnOfNoNotice(err)
	}
}

func (s *switchover) warnOfNoNotice(err error) {
	s.progressf("warning: cannot ask other holdfasts to hold their commands, so their writes in flight may get errors; "+
		"that needs Sentinel 5 or later and +sentinel|set (%s: %v)", s.via, err)
}
