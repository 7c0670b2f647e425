package machine

import (
	"testing"

	"holdfast/sentinel/internal/resolve"
)

func TestParseEventHandlesValidAndMalformedPayloads(t *testing.T) {
	for _, c := range []struct {
		channel, payload string
		want             Event
	}{
		{"+new-epoch", "17", Event{Epoch: 17}},
		{"+vote-for-leader", "aa11 17", Event{}},
		{"+tilt", "#tilt mode entered", Event{}},
		{"+switch-master", "mymaster 10.0.0.1 6379 10.0.0.2 6380", Event{Name: "mymaster", InstanceType: "master", Node: "10.0.0.2:6380"}},
		{"+switch-master", "mymaster db-1.example 6379 10.0.0.2 6380", Event{Name: "mymaster", InstanceType: "master", Node: "10.0.0.2:6380"}},
		{"+odown", "master mymaster 10.0.0.1 6379 #quorum 2/2", Event{Name: "mymaster", InstanceType: "master", Node: "10.0.0.1:6379"}},
		{"+elected-leader", "master mymaster 10.0.0.1 6379", Event{Name: "mymaster", InstanceType: "master", Node: "10.0.0.1:6379"}},
		{"+selected-slave", "slave 10.0.0.2:6379 10.0.0.2 6379 @ mymaster 10.0.0.1 6379", Event{Name: "mymaster", InstanceType: "slave", Node: "10.0.0.2:6379"}},
		{"+selected-slave", "slave [fd00::2]:6379 fd00::2 6379 @ mymaster fd00::1 6379", Event{Name: "mymaster", InstanceType: "slave", Node: "[fd00::2]:6379"}},
		{"+sentinel", "sentinel aa11 10.0.1.1 26379 @ mymaster 10.0.0.1 6379", Event{Name: "mymaster", InstanceType: "sentinel", Node: "10.0.1.1:26379"}},
		{"-role-change", "slave 10.0.0.2:6379 10.0.0.2 6379 @ mymaster 10.0.0.1 6379 new reported role is master", Event{Name: "mymaster", InstanceType: "slave", Node: "10.0.0.2:6379"}},
		{"+promoted-slave", "slave db-2:6379 db-2 6379 @ mymaster db-1 6379", Event{Name: "mymaster", InstanceType: "slave"}}, // not resolved yet

		// Malformed input.
		{"+switch-master", "mymaster", Event{}},
		{"+switch-master", "", Event{}},
		{"+new-epoch", "", Event{}},
		{"+new-epoch", "-1", Event{}},
		{"+selected-slave", "slave @ @ @ @", Event{}},
		{"+selected-slave", "slave x 10.0.0.2 99999 @ mymaster x y", Event{Name: "mymaster", InstanceType: "slave"}},
		{"", "\x00\xff", Event{}},
	} {
		c.want.Kind = c.channel
		if got := ParseEvent(c.channel, c.payload, resolve.New(nil, nil).Cached); got != c.want {
			t.Errorf("parseEvent(%s, %q) = %+v, want %+v", c.channel, c.payload, got, c.want)
		}
	}
}

func TestOnlyImminentPromotionEventsFence(t *testing.T) {
	for kind, want := range map[string]bool{
		"+elected-leader":                      true,
		"+failover-state-select-slave":         true,
		"+selected-slave":                      true,
		"+failover-state-send-slaveof-noone":   true,
		"+failover-state-wait-promotion":       true,
		"+failover-state-reconf-slaves":        false,
		"+failover-state-update-config":        false,
		"+failover-state-wait-start":           false,
		"+try-failover":                        false,
		"+vote-for-leader":                     false,
		"+promoted-slave":                      false,
		"+failover-end":                        false,
		"-failover-abort-no-good-slave":        false,
		"+failover-state-something-unheard-of": false,
	} {
		if got := isPromotionImminent(Event{Kind: kind}.failoverState()); got != want {
			t.Errorf("%s: isPromotionImminent = %v, want the opposite", kind, got)
		}
	}
}
