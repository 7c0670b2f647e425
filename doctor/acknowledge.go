package doctor

import (
	"context"
	"strings"

	"holdfast/config"
	"holdfast/internal/rights"
	"holdfast/node"
	"holdfast/sentinel"
)

// This file checks the rights that acknowledge and max_unreplicated need.

// ackCheck is a listener that asks for confirmations, and the login with which it does.
type ackCheck struct {
	listener config.Listener
	login    config.Login
}

// ackRefusal says that a node refuses the requests of a listener.
type ackRefusal struct {
	listener  string // its address
	continues bool   // it then accepts writes without confirmation
	reply     string
}

// ackChecksOf returns the checks for each master.
func ackChecksOf(cfg *config.Config) map[string][]ackCheck {
	checks := make(map[string][]ackCheck)
	for _, l := range cfg.Listeners {
		if l.Acknowledge != config.AckMaster || l.MaxUnreplicated > 0 {
			checks[l.Master] = append(checks[l.Master], ackCheck{l, rights.ListenerLogin(cfg, l)})
		}
	}
	return checks
}

// pollAckRights returns the listeners whose requests n refuses.
func (p *NodePoller) pollAckRights(ctx context.Context, n Node, serving bool) (refusals []ackRefusal) {
	if n.timedOut {
		return nil
	}
	for _, check := range p.ackChecks[n.Master] {
		l := check.listener
		err := p.servers.WithConn(ctx, n.Address, check.login, p.timeout, func(c *node.Conn) error {
			return tryAckCommands(c, l.Consistency == config.Strong && l.Acknowledge != config.AckMaster, serving)
		})
		if isLastingRefusal(err) {
			refusals = append(refusals, ackRefusal{l.Address, l.AcknowledgeWithout == config.Continue && l.MaxUnreplicated == 0, strings.TrimSpace(err.Error())})
		}
	}
	return refusals
}

// tryAckCommands sends the commands of a request for confirmation.
func tryAckCommands(c *node.Conn, confirmsReads, serving bool) error {
	// A replica rejects WAIT, but only after it has checked the ACL.
	for _, command := range [][]string{{"ROLE"}, {"WAIT", "0", "1"}} {
		if _, err := c.Do(command...); isLastingRefusal(err) || err != nil && !node.Refused(err) {
			return err
		}
	}
	barrier := []string{"SPUBLISH", rights.AckChannel, ""}
	if confirmsReads && c.Greeting.Version().Major < 7 {
		barrier = []string{"SCRIPT", "LOAD", ""}
	}
	// The barrier moves the master's offset. So it is only queued if the login may do that, and is
	// never executed during a failover.
	if _, err := c.Do("MULTI"); err != nil && !(node.Refused(err) && serving) {
		return nil
	}
	_, err := c.Do(barrier...)
	if isUnknownToNode(err) && !confirmsReads { // writes are confirmed without it
		return nil
	}
	return err
}

// isLastingRefusal reports whether err lasts until an operator changes a login, a right or the name
// of a command.
func isLastingRefusal(err error) bool {
	return node.Refused(err) && (rights.IsForbidden(err) || node.LoginRefused(err) || isUnknownToNode(err) ||
		strings.HasPrefix(err.Error(), "ERR AUTH") || strings.HasPrefix(err.Error(), "ERR Client sent AUTH"))
}

func isUnknownToNode(err error) bool {
	return err != nil && strings.HasPrefix(err.Error(), "ERR unknown command")
}

// checkAckRights reports the listeners that get no confirmations from n, now or after a failover.
func (s Snapshot) checkAckRights(l *troubleList, m sentinel.MasterStats, n Node) {
	remedy := "holdfast's own login (" + rights.LoginKeys + ") needs " + strings.Join(rights.Acknowledge.Rules, " ") + ` on every node; "holdfast acl" prints the commands`
	for _, r := range n.ackRefusals {
		consequence := "writes are refused"
		if r.continues {
			consequence = "writes succeed without confirmation"
		}
		switch {
		case n.Address == m.View.Master:
			l.add("acknowledge-forbidden", n.Master, r.listener, "listener %s: master %s refuses holdfast's requests for confirmation (%s), so %s; %s",
				r.listener, n.Master, r.reply, consequence, remedy)
		case !r.continues && len(s.findNode(m.View.Master).ackRefusals) == 0:
			l.add("writes-stop", n.Master, n.Address, "listener %s would refuse all writes after a failover of %s to %s, which refuses holdfast's requests for confirmation (%s); %s",
				r.listener, n.Master, n.Address, r.reply, remedy)
			return
		}
	}
}
