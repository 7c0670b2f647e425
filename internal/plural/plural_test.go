package plural

import "testing"

func TestCount(t *testing.T) {
	for want, got := range map[string]string{
		"0 replicas": Count(0, "replica"),
		"1 replica":  Count(1, "replica"),
		"1 reply":    Count(1, "reply"),
		"2 replies":  Count(2, "reply"),
		"2 keys":     Count(2, "key"),
	} {
		if got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
