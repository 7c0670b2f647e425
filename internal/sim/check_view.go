//go:build sim

package sim

import (
	"time"

	"holdfast/sentinel"
)

// checkView checks a View that a process has just published.
func (w *world) checkView(p *process, v *sentinel.View) {
	switch n := w.nodeAt(v.Master); {
	case v.Serving() && !n.IsMaster() && w.net.Now()-n.masterAt > roleAge && !w.disturbed(passwordChanged|nodeFull, w.net.Now()-roleAge):
		w.violate("routing", "%s serves %s, which has not been a master for %v", p.name, n.Host.Name, w.net.Now()-n.masterAt)
	case !v.Serving() && p.startedAt < w.aloneSince && w.aloneSince != never && !w.disturbed(outage&^unsettled, w.aloneSince):
		w.violate("no-sentinel", "%s stops serving a healthy master while no Sentinel runs: %s", p.name, v.Reason)
	}
}

// roleAge is how old holdfast's last probe of a master's role may be.
const roleAge = 2 * time.Second
