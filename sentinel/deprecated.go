package sentinel

import (
	"cmp"
	"encoding/json"
	"time"

	"holdfast/config"
	"holdfast/node"
)

// Bare removes the addresses that package net repeats around an error.
//
// Deprecated: use [node.StripAddrs].
func Bare(err error) error { return node.StripAddrs(err) }

// Unheard explains why a TLS handshake failed, or why a connection ended before the first reply.
// key is the name of t in the configuration.
//
// Deprecated: use [node.Servers.ExplainNoReply].
func Unheard(t config.ClientTLS, key string, err error) error {
	return node.Servers{TLS: t, Key: key}.ExplainNoReply(err)
}

func (s *SentinelStats) fillDeprecated() { s.Errors, s.Says = s.ErrorCount, s.Masters }

// reports returns Masters, or the deprecated Says if the caller has set only that.
func (s SentinelStats) reports() []Report {
	if s.Masters == nil {
		return s.Says
	}
	return s.Masters
}

// plainSentinelStats is SentinelStats without its JSON methods.
type plainSentinelStats SentinelStats

// MarshalJSON encodes s. If ErrorCount or Masters is unset, it uses the corresponding deprecated
// field.
func (s SentinelStats) MarshalJSON() ([]byte, error) {
	s.ErrorCount = cmp.Or(s.ErrorCount, s.Errors)
	s.Masters = s.reports()
	return json.Marshal(plainSentinelStats(s))
}

// UnmarshalJSON decodes s and also fills in the deprecated fields.
func (s *SentinelStats) UnmarshalJSON(data []byte) error {
	err := json.Unmarshal(data, (*plainSentinelStats)(s))
	s.fillDeprecated()
	return err
}

// Deprecated: use [Group.ReplicaSelector].
func (g *Group) Deputy(l config.Listener) *ReplicaSelector { return g.ReplicaSelector(l) }

// Deprecated: use [Group.AddListenAddress].
func (g *Group) Occupy(address string) { g.AddListenAddress(address) }

// Deprecated: use [ReplicaSelector].
type Deputy = ReplicaSelector

// Deprecated: use [Group.BlockSwitchovers].
func (g *Group) BarSwitchovers() (allow func(), err error) { return g.BlockSwitchovers() }

// Deprecated: use [Tracker.VerifiedSince].
func (t *Tracker) Affirmed(v *View, after time.Time) bool { return t.VerifiedSince(v, after) }

// Deprecated: use [ReplicaSelector.VerifiedSince].
func (s *ReplicaSelector) Affirmed(v *View, after time.Time) bool { return s.VerifiedSince(v, after) }
