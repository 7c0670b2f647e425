package sentinel

import (
	"holdfast/node"
	"holdfast/sentinel/internal/machine"
)

// Greeting is the last reply of a master to the HELLO of a probe.
type Greeting struct {
	Reply     node.Reply // in RESP2
	Anonymous bool       // the probe sent no password
}

// Greeting returns the last Greeting. It returns nil if there is none, or a node has refused a probe's
// login since.
func (t *Tracker) Greeting() *Greeting { return t.greeting.Load() }

// Greeting returns nil: it is only needed for notifications, which a ReplicaSelector never causes.
func (s *ReplicaSelector) Greeting() *Greeting { return nil }

// recordGreeting is called with the result of each of the Tracker's own probes.
func (t *Tracker) recordGreeting(p machine.Probe) {
	switch {
	case p.Status == machine.StatusMaster && node.Reply(p.Greeting).Role() == "master":
		t.greeting.Store(&Greeting{p.Greeting, t.prober.login.Password == ""})
	case p.Status == machine.StatusAuthRequired, p.LoginRefused:
		t.greeting.Store(nil)
	}
}
