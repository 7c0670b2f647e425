package proxy

import (
	"strings"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"holdfast/sentinel"
)

func TestDeprecatedCounters(t *testing.T) {
	p := &Proxy{}
	for _, wait := range []time.Duration{time.Second, 500 * time.Millisecond} {
		b := &backend{}
		b.counters.holdDurations.Add(wait)
		p.loops = append(p.loops, &loop{backends: []*backend{b}})
	}
	c := p.counters(&master{})
	if c.Holds != 2 || c.HeldSeconds != 1.5 {
		t.Errorf("%d holds of %v s, want 2 of 1.5 s", c.Holds, c.HeldSeconds)
	}
	for _, reason := range []string{ // all pin reasons of release 18176ed
		"login", "transaction", "watch", "blocking", "subscribe", "client", "admin",
		"allow_busy", "module", "unknown_command", "inline", "large", "retry", "refused",
	} {
		if n, ok := c.Pins[reason]; !ok || n != 0 {
			t.Errorf("Pins[%s] = %d, present = %v; want 0, true", reason, n, ok)
		}
	}
}

func TestDeprecatedLogKey(t *testing.T) {
	var log strings.Builder
	new(master).setTrouble(zerolog.New(&log), &sentinel.View{Master: "a"}, "WRONGPASS", false)
	if !strings.Contains(log.String(), `"reason":"WRONGPASS","why":"WRONGPASS"`) {
		t.Error(log.String())
	}
}
