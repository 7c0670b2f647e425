package chaos

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/respclient"
)

const (
	rolePollInterval = 3 * time.Millisecond   // between two ROLE queries to one node
	roleTimeout      = 300 * time.Millisecond // for one query; a frozen node does not reply
)

// roleObserver polls every data node for its role until its context is done. It connects from the
// node's own host, so partitions do not affect it.
type roleObserver struct {
	elapsed  func() time.Duration
	interval time.Duration
	wg       sync.WaitGroup
	cancel   context.CancelFunc
	logs     []*roleLog
}

// roleLog records the promotions of one node. The goroutine that watches the node owns it until it
// exits.
type roleLog struct {
	node       *redistest.Node
	promotions []time.Duration
}

func observeRoles(ctx context.Context, nodes []*redistest.Node, elapsed func() time.Duration, slowdown int) *roleObserver {
	o := &roleObserver{elapsed: elapsed, interval: rolePollInterval * time.Duration(slowdown)}
	ctx, o.cancel = context.WithCancel(ctx)
	for _, n := range nodes {
		l := &roleLog{node: n}
		o.logs = append(o.logs, l)
		o.wg.Go(func() { o.watch(ctx, l) })
	}
	return o
}

// finish stops the observer and returns all promotion times in ascending order.
func (o *roleObserver) finish() []time.Duration {
	o.cancel()
	o.wg.Wait()
	var all []time.Duration
	for _, l := range o.logs {
		all = append(all, l.promotions...)
	}
	slices.Sort(all)
	return all
}

// watch polls one node until ctx is done. It records a promotion whenever the role changes from
// slave to master, even if the node was unreachable in between.
func (o *roleObserver) watch(ctx context.Context, l *roleLog) {
	tick := time.NewTicker(o.interval)
	defer tick.Stop()
	var c *respclient.Conn
	role := ""
	for {
		select {
		case <-ctx.Done():
			if c != nil {
				c.Close()
			}
			return
		case <-tick.C:
		}
		var current string
		if c, current = queryRole(ctx, l.node, c); current == "" {
			continue
		}
		if role == "slave" && current == "master" {
			l.promotions = append(l.promotions, o.elapsed())
		}
		role = current
	}
}

// queryRole queries a node's role on c, or on a new connection if c is nil. It returns the
// connection if it is still usable.
func queryRole(ctx context.Context, n *redistest.Node, c *respclient.Conn) (*respclient.Conn, string) {
	if c == nil {
		nc, err := n.Host.DialContext(ctx, "tcp", n.Addr)
		if err != nil {
			return nil, ""
		}
		c = respclient.New(nc, roleTimeout)
	}
	r, err := c.Do("ROLE")
	if err != nil {
		c.Close()
		return nil, ""
	}
	if len(r.Elems) == 0 {
		return c, ""
	}
	return c, r.Elems[0].Text
}

// Event is an entry in the timeline of a run. At is relative to the start of the run.
type Event struct {
	At          time.Duration `json:"at"`
	Description string        `json:"what"`
}

// timeline is what evaluate needs to know about a run besides the clients' histories.
type timeline struct {
	measurements
	failovers, requests int // according to the Sentinels' logs

	promotions []time.Duration // when a replica was first seen as master; ascending
	events     []Event         // the steps of the fault; ascending
	start, end time.Duration   // when all clients had warmed up, and when they were told to stop
	fencedAt   time.Duration   // for MinoritySide, RollsBack and DemotesNewMaster: when the endpoint stopped, or had to stop, writing to the discarded master; 0 if it did not
	healedAt   time.Duration   // when the new master became reachable again; 0 if it always was
}

// measurements is what only some faults record.
type measurements struct {
	killedAt      time.Duration        // when the master's process had exited; 0 if it was not recorded
	replicated    map[storedWrite]bool // writes that another node had when the master failed
	wantFailovers int                  // failovers that the fault should cause; 0 means any number
	fullCopies    int                  // during switchovers
	followDelay   time.Duration        // see Report.FollowDelay
}

// allEvents returns the fault's steps and the promotions in time order.
func (t *timeline) allEvents() []Event {
	all := slices.Clone(t.events)
	for _, p := range t.promotions {
		all = append(all, Event{p, "a replica reports role:master"})
	}
	slices.SortStableFunc(all, func(a, b Event) int { return cmp.Compare(a.At, b.At) })
	return all
}

// countFailovers adds, from the log of a Sentinel, the failovers that it led and the SENTINEL
// FAILOVER commands that it accepted.
func (t *timeline) countFailovers(log string) {
	t.failovers += strings.Count(log, "+elected-leader ")
	t.requests += strings.Count(log, "Executing user requested FAILOVER")
}

// outage returns how long the new master was unreachable.
func (t *timeline) outage() time.Duration {
	if t.healedAt == 0 || len(t.promotions) == 0 {
		return 0
	}
	return t.healedAt - t.promotions[0]
}

// fenceSlack is how long after its recorded fence time an endpoint may still write. On an
// overloaded machine it can be descheduled between recording the fence and applying it.
const fenceSlack = time.Millisecond

// recordFence queries the endpoint for the first time after the start of the fault at which it
// stopped writing to its master.
func (t *timeline) recordFence(ctx context.Context, endpoint *RunningEndpoint, start time.Time) error {
	if endpoint.Status == nil {
		return nil
	}
	st, err := endpoint.Status(ctx)
	if err != nil {
		return fmt.Errorf("query the endpoint's fence time: %w", err)
	}
	for _, f := range fenceTimes(st) {
		if at := f.Sub(start); len(t.events) > 0 && at > t.events[0].At {
			t.fencedAt = at + fenceSlack
			t.events = append(t.events, Event{at, "the endpoint stopped writing to its master"})
			return nil
		}
	}
	return nil
}

// lagWindow is how long before the next promotion a missing write may have been acknowledged and
// still be attributed to replication lag.
const lagWindow = 250 * time.Millisecond

// sentToOldMaster reports whether a missing write was acknowledged by a node that had already been
// replaced when the write was sent, or had restarted without its data. Any other missing write was
// acknowledged by the current master, which failed before replicating it.
func (t *timeline) sentToOldMaster(sent, done time.Duration) bool {
	if t.killedAt > 0 && sent > t.killedAt {
		return true
	}
	after, _ := slices.BinarySearch(t.promotions, sent+1)
	if after == 0 {
		return false
	}
	return after == len(t.promotions) || t.promotions[after]-done > lagWindow
}

// promotedBetween reports whether a promotion happened between a and b.
func (t *timeline) promotedBetween(a, b time.Duration) bool {
	return slices.ContainsFunc(t.promotions, func(p time.Duration) bool { return a <= p && p <= b })
}

// disruptions returns the times at which a subscription may have been interrupted.
func (t *timeline) disruptions(disconnects ...[]time.Duration) []time.Duration {
	all := slices.Clone(t.promotions)
	for _, e := range t.events {
		all = append(all, e.At)
	}
	all = slices.Concat(append(disconnects, all)...)
	slices.Sort(all)
	return all
}
