package daemon

import "testing"

func TestSameAddress(t *testing.T) {
	for _, c := range []struct {
		configured, bound string
		same              bool
	}{
		{"127.0.0.1:6379", "127.0.0.1:6379", true},
		{"127.0.0.1:6379", "127.0.0.2:6379", false},
		{"127.0.0.1:6379", "127.0.0.1:6380", false},
		{":6379", "[::]:6379", true},
		{"0.0.0.0:6379", "[::]:6379", true},
		{"0.0.0.0:6379", "127.0.0.1:6379", false},
		{"127.0.0.1:6379", "[::]:6379", false},
		{"[::1]:6379", "[::1]:6379", true},
		{"127.0.0.1:6379", "", false},
	} {
		if got := sameAddress(c.configured, c.bound); got != c.same {
			t.Errorf("sameAddress(%s, %q) = %v", c.configured, c.bound, got)
		}
	}
}
