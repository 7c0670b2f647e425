package config

import (
	"fmt"
	"strings"
	"testing"
)

// Both bounds of each range are accepted, and the values just outside are rejected.
func TestRangeBoundsAreInclusive(t *testing.T) {
	for _, c := range []struct{ section, key, below, lowest, highest, above string }{
		{"sentinel", "poll_interval", "99ms", "100ms", "1m", "60001ms"},
		{"sentinel", "timeout", "49ms", "50ms", "1m", "60001ms"},
		{"hold", "max_wait", "-1ns", "0", "1h", "1h1ns"},
		{"drain", "timeout", "auto", "0", "1h", "auto"}, // auto is only valid for some keys
		{"hold", "max_bytes", "65535", "64KiB", "1TiB", "1099511627777"},
		{"failover", "fence_timeout", "99ms", "100ms", "10m", "10m1ns"},
		{"limits", "max_clients", "0", "1", "1000000", "1000001"},
		{"limits", "client_buffer", "4095", "4KiB", "1GiB", "1073741825"},
		{"limits", "replay_bytes", "4095", "4KiB", "1GiB", "1073741825"},
		{"limits", "loops", "-1", "0", "256", "257"},
		{"drain", "timeout", "-1ns", "0", "1h", "1h1ns"},
	} {
		parseValue := func(value string) error {
			// The sentinel section always needs addresses. The key under test is appended to its
			// own section.
			sections := map[string]string{"sentinel": "  addresses: [s1:26379]\n"}
			sections[c.section] += fmt.Sprintf("  %s: %s\n", c.key, value)
			text := "listeners: [{address: ':6379', master: m}]\n"
			for name, lines := range sections {
				text += name + ":\n" + lines
			}
			_, err := Parse([]byte(text), nil)
			return err
		}
		key := c.section + "." + c.key
		for _, value := range []string{c.lowest, c.highest} {
			if err := parseValue(value); err != nil {
				t.Errorf("%s was rejected: %v", value, err)
			}
		}
		for _, value := range []string{c.below, c.above} {
			if err := parseValue(value); err == nil || !strings.HasPrefix(err.Error(), key+": ") || !strings.Contains(err.Error(), "out of range") {
				t.Errorf("%s: %s: error = %v, want out of range", key, value, err)
			}
		}
	}
}
