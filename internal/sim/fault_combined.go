//go:build sim

package sim

import (
	"time"

	"holdfast/internal/sim/redismodel"
)

// injectPausedFailover is a stop hook that sends CLIENT PAUSE WRITE and then SENTINEL FAILOVER.
func (w *world) injectPausedFailover() bool {
	n, d := w.master(), 2*time.Second
	if !w.healthy() || n.faulty {
		return false
	}
	w.net.Logf("fault", "pause the writes of %s for %v", n.Host.Name, d)
	n.PauseWrites(d)
	w.nodeFault(n, unsettled, d, func() {})
	w.hurryClients(200 * ms)
	w.net.After(100*ms, w.startFailover)
	return true
}

// injectLossOfSentinels kills all Sentinels, and as many replicas as are no sign of a partition.
func (w *world) injectLossOfSentinels() bool {
	if !w.healthy() || w.disturbed(eventsLost, w.net.Now()) {
		return false
	}
	d, victims := w.rand.Between(2*time.Second, 5*time.Second), (len(w.nodes)-1)/2
	w.net.Logf("fault", "kill all Sentinels for %v", d)
	for _, s := range w.sentinels {
		w.killSentinel(s, d)
	}
	for _, n := range w.nodes {
		if n != w.master() && victims > 0 {
			victims--
			w.killNode(n, d, redismodel.AppendOnly)
		}
	}
	return true
}
