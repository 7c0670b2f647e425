package config

import "testing"

func mustParsePattern(text string) (p AddressPattern) {
	if err := p.UnmarshalText([]byte(text)); err != nil {
		panic(err)
	}
	return p
}

func TestAddressPatternMatchesNetworkHostOrPort(t *testing.T) {
	for _, c := range []struct {
		pattern, address string
		want             bool
	}{
		{"10.1.0.0/16", "10.1.2.3:6379", true},
		{"10.1.0.0/16", "10.2.2.3:6379", false},
		{"10.1.2.3", "10.1.2.3:6380", true},
		{"10.1.2.3:6379", "10.1.2.3:6379", true},
		{"10.1.2.3:6379", "10.1.2.3:6380", false},
		{"::ffff:10.1.2.3", "10.1.2.3:6380", true},
		{"fd00::/8", "[fd00::1]:6379", true},
		{"10.1.0.0/16", "redis-1:6379", false},
	} {
		if mustParsePattern(c.pattern).Matches(c.address) != c.want {
			t.Errorf("address %s, pattern %s: want Matches = %v", c.address, c.pattern, c.want)
		}
	}
}

func TestLagParsesAndAppliesLimits(t *testing.T) {
	for text, want := range map[string]Lag{"0": {}, "10MB": {Bytes: 1e7}, "5s": {Time: 5e9}, "10MB, 5s": {1e7, 5e9}} {
		var l Lag
		if err := l.UnmarshalText([]byte(text)); err != nil || l != want || l.String() != text {
			t.Errorf("UnmarshalText(%s) = %v, error %v", text, l, err)
		}
	}
	for _, text := range []string{"", "10MB, 20MB", "5s, 6s", "auto", "-1s", "10MB 5s"} {
		if err := new(Lag).UnmarshalText([]byte(text)); err == nil {
			t.Errorf("UnmarshalText(%q) succeeded, want an error", text)
		}
	}
	both := Lag{1000, 5e9}
	if !both.Allows(1000, 5e9) || both.Allows(1001, 0) || both.Allows(0, 6e9) || !(Lag{}).Allows(1<<60, 1e18) {
		t.Error("Allows does not match the configured limits")
	}
}
