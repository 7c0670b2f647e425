package machine

import (
	"testing"
	"time"
)

func TestProbeFromBeforePromotionShowsNoDemotion(t *testing.T) {
	now := time.Unix(1e9, 0)
	m := New("m", Options{}, now)
	m.adoptConfig("a:1", 1, "")
	m.adoptConfig("b:1", 2, "")
	for _, after := range []time.Duration{-time.Millisecond, time.Millisecond} {
		v := m.Step(now.Add(time.Second), Probe{Addr: "b:1", Status: StatusReplica, StartedAt: now.Add(after)}).View
		if v.Serving() || v.Overtaken.IsZero() != (after < 0) {
			t.Errorf("a probe %v after the switch: state %v, overtaken at %v", after, v.State, v.Overtaken)
		}
	}
}
