package node

import (
	"strings"
	"testing"
)

// versionOf parses INFO as the named server reports it.
func versionOf(name string) Version {
	if number, ok := strings.CutPrefix(name, "valkey "); ok {
		return ParseVersion(map[string]string{"redis_version": "7.2.4", "valkey_version": number})
	}
	return ParseVersion(map[string]string{"redis_version": name})
}

func TestVersionLacks(t *testing.T) {
	for _, c := range []struct {
		replica, master string
		want            bool
	}{
		{"7.0.2", "7.0.15", false},
		{"7.0.15", "7.2.0", true},
		{"7.4.1", "8.0.6", true},
		{"8.0.6", "7.4.1", false},
		{"8.10.0", "8.2.0", false},
		{"valkey 8.1.1", "valkey 9.0.0", true},
		{"valkey 9.0.0", "valkey 8.1.1", false},
		{"valkey 8.1.1", "7.2.4", false},
		{"7.2.4", "valkey 7.2.9", false},
		{"7.2.4", "valkey 8.1.1", true},
		{"valkey 9.0.0", "7.4.1", true},
		{"8.2.0", "valkey 8.1.1", true},
		{"", "8.0.6", false},
		{"7.0.15", "x", false},
	} {
		if got := versionOf(c.replica).Lacks(versionOf(c.master)); got != c.want {
			t.Errorf("%q lacks %q = %v, want %v", c.replica, c.master, got, c.want)
		}
	}
}

func TestVersionInGreeting(t *testing.T) {
	for greeting, want := range map[string]string{
		"*6\r\n+server\r\n+valkey\r\n+version\r\n+9.1.2\r\n+proto\r\n:2\r\n": "Valkey 9.1",
		"*4\r\n+server\r\n+redis\r\n+version\r\n+7.0.15\r\n":                 "Redis 7.0",
		"": "an unknown version",
	} {
		if got := Reply(greeting).Version().String(); got != want {
			t.Errorf("version in %q = %s, want %s", greeting, got, want)
		}
	}
}
