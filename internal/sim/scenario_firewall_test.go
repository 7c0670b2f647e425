//go:build sim

package sim

import (
	"testing"
	"time"
)

// loseFirewallState drops all packets of the clients' connections to n. New connections work.
func (s *scenario) loseFirewallState(n *node) {
	for _, c := range n.Conns() {
		c.Socket.Blackhole()
	}
}

func TestBlackholedSubscriberIsClosed(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		c := s.dialSubscriber()
		s.loseFirewallState(s.first)
		s.onNode(s.first, "PUBLISH ch missed")
		c.send("PING")
		c.expectClosed()
		s.expectClosedFor("missed_messages", 1)
	})
}

func TestBlackholedConnectionIsReplacedForEitherRole(t *testing.T) {
	for _, role := range []string{"master", "replica"} {
		t.Run(role, func(t *testing.T) {
			runInBothModes(t, func(s *scenario) {
				c := s.dial()
				c.doExpect("GET k", replyNull)
				s.loseFirewallState(s.first)
				s.loseFirewallState(s.second)
				start := s.net.Now()
				c.doExpect("GET k", replyNull)
				s.require(s.net.Now()-start < 4*time.Second, "the read took %v", s.net.Now()-start)
			}, withListener("role: "+role))
		})
	}
}
