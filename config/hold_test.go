package config

import (
	"strings"
	"testing"
	"time"
)

func TestListenerOverridesMaxWait(t *testing.T) {
	const head = "sentinel: {addresses: [s:26379]}\nhold: {max_wait: 9s}\nlisteners:\n- {address: ':1', master: m"
	for setting, want := range map[string]time.Duration{
		"":                   9 * time.Second,
		", max_wait: ":       9 * time.Second,
		", max_wait: 0":      0,
		", max_wait: 1500ms": 1500 * time.Millisecond,
		", max_wait: auto":   30 * time.Second,
	} {
		c, err := Parse([]byte(head+setting+"}"), nil)
		if err != nil {
			t.Fatalf("%q: %v", setting, err)
		}
		reparsed, err := Parse([]byte(c.String()), nil)
		if err != nil {
			t.Fatalf("%q, after round trip: %v", setting, err)
		}
		for _, c := range []*Config{c, reparsed} {
			if got := c.HoldFor(c.Listeners[0]).Wait(time.Second); got != want {
				t.Errorf("%q: Wait = %v, want %v", setting, got, want)
			}
		}
	}
	for _, bad := range []string{"-1s", "2h", "soon"} {
		if _, err := Parse([]byte(head+", max_wait: "+bad+"}"), nil); err == nil || !strings.Contains(err.Error(), "listeners[0].max_wait") {
			t.Errorf("%s: got %v, want an error that names the key", bad, err)
		}
	}
}
