package proxy

import (
	"testing"

	"holdfast/config"
)

func TestNetworksFollowChangedAddress(t *testing.T) {
	one := make(config.Networks, 1)
	newer := map[string]config.Networks{"10.0.0.1:1": one, "10.0.0.2:1": one, ":2": one, "10.0.0.1:3": one, "10.0.0.2:3": nil}
	const removed = -1
	for address, want := range map[string]int{"10.0.0.1:1": 1, "0.0.0.0:1": 2, "10.0.0.3:1": removed, "10.0.0.1:2": 1, "[::]:3": 0, ":4": removed} {
		if got, ok := networksAt(address, newer); ok != (want != removed) || ok && len(got) != want {
			t.Errorf("%s: got %d networks and %v, want %d", address, len(got), ok, want)
		}
	}
}
