package daemon

import (
	"context"
	"fmt"
	"os"
	"sync"
	"time"

	"holdfast/health"
	"holdfast/internal/eventlog"
	"holdfast/internal/recent"
	"holdfast/proxy"
	"holdfast/sentinel"
)

// A predecessor sends what it knows about the past twice: in msgMasterStates, before the successor
// starts to work, and in msgSummary, with what has happened during the reload. The successor lists
// no failovers and troubles until it has the second, so that none is listed by both.

// past is what a process knows about earlier events. Releases up to 6eed6d8 neither send nor read it.
type past struct {
	History   eventlog.State                     `json:"History,omitzero"`
	Recent    map[string]recent.Increase         `json:"Recent,omitempty"`
	Failovers map[string]sentinel.FailoverRecord `json:"Failovers,omitempty"`
	Proxy     proxy.Past                         `json:"Proxy,omitzero"`
}

// processKey is the entry of msgMasterStates that belongs to no master. Earlier releases ignore it,
// like any master that is not in their configuration.
const processKey = ""

func (srv *server) exportPast() *past {
	history, counts := srv.health.Past()
	return &past{history, counts, srv.group.FailoverRecords(), srv.proxy.Past()}
}

// inheritPast applies the past in msgMasterStates. p may be nil.
func (srv *server) inheritPast(p *past) {
	if p != nil {
		srv.group.InheritFailovers(p.Failovers)
		srv.mergePast(p)
	}
}

// completePast applies the past in msgSummary. p may be nil.
func (srv *server) completePast(ctx context.Context, p *past) {
	if p != nil {
		srv.group.UpdateFailovers(ctx, p.Failovers)
		srv.mergePast(p)
	}
	srv.hasSummary.Store(true)
}

func (srv *server) mergePast(p *past) {
	srv.history.Inherit(p.History)
	srv.health.InheritRecentCounts(p.Recent)
	srv.proxy.InheritPast(p.Proxy)
}

// summaryTimeout is how long the history waits for msgSummary, in case the predecessor has died or
// hangs.
const summaryTimeout = 10 * time.Second

// awaitsSummary reports whether the predecessor may still report events.
func (srv *server) awaitsSummary() bool {
	tookOverAt := srv.tookOverAt.Load()
	return srv.predecessor != nil && !srv.hasSummary.Load() && (tookOverAt == nil || time.Since(*tookOverAt) < summaryTimeout)
}

// recordingStart returns a function that lists the start of this process in the history, and then
// calls next. Only its first call has an effect.
func (srv *server) recordingStart(build health.Build, next func()) func() {
	e := eventlog.Event{Kind: eventlog.Start, Text: fmt.Sprintf("process %d started, with version %s", os.Getpid(), build.Version)}
	if srv.predecessor != nil {
		e = eventlog.Event{Kind: eventlog.Reload, Text: fmt.Sprintf("process %d took over from process %d, with version %s", os.Getpid(), os.Getppid(), build.Version)}
	}
	return sync.OnceFunc(func() {
		e.At = time.Now()
		srv.tookOverAt.Store(&e.At)
		srv.history.Add(e)
		next()
	})
}

// recordFailedReload records a failure for the status and the history.
func (srv *server) recordFailedReload(startedAt time.Time, reason string) {
	srv.history.Add(eventlog.Event{At: time.Now(), Kind: eventlog.ReloadFailed, Text: reason})
	srv.lastReload.recordFailure(startedAt, reason)
}
