package sentinel

import (
	"context"
	"time"

	"holdfast/internal/nodeinfo"
	"holdfast/node"
)

// A replica has a write before its acknowledgement reaches the master. A demotion in between would
// give that write -UNCERTAIN on a listener with acknowledge. Any holdfast that awaits a confirmation
// repeats WAIT every 20 ms, so the master's count of that command shows when all are done.

const confirmationInterval = 60 * time.Millisecond

// watchConfirmations uses c, a connection to the paused master, until await returns. await is called
// when the replicas have caught up, and gives their acknowledgements at most as long again.
func watchConfirmations(ctx context.Context, c *node.Conn, deadline time.Time) (await func()) {
	ctx, cancel := context.WithDeadline(ctx, deadline)
	start, done := time.Now(), make(chan struct{})
	go func() {
		defer close(done)
		for last := ""; ; {
			info, err := nodeinfo.Query(c, "commandstats")
			if err != nil || info.WaitStats == last || !sleep(ctx, confirmationInterval, nil) {
				return
			}
			last = info.WaitStats
		}
	}()
	return func() {
		defer cancel()
		limit := time.AfterFunc(time.Since(start), cancel)
		defer limit.Stop()
		<-done
	}
}
