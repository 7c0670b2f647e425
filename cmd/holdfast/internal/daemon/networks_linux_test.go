package daemon

import (
	"fmt"
	"testing"

	"holdfast/config"
)

func TestNetworksFile(t *testing.T) {
	f, err := newMemoryFile("test")
	noError(t, err)
	defer f.Close()
	if readNetworks(nil) != nil || readNetworks(f) != nil {
		t.Error("read networks that nobody has written")
	}
	var network config.Network
	noError(t, network.UnmarshalText([]byte("10.0.0.0/8")))
	listeners := []config.Listener{{Address: ":1", Networks: config.Networks{network}}, {Address: ":2"}}
	noError(t, writeNetworks(f, listeners))
	noError(t, writeNetworks(f, listeners[:1]))
	if got := fmt.Sprint(readNetworks(f)); got != "map[:1:[10.0.0.0/8]]" {
		t.Errorf("after a shorter list: got %s", got)
	}
	_, err = f.WriteAt([]byte(`{":3"`), 4)
	noError(t, err)
	if got := readNetworks(f); got != nil {
		t.Errorf("in the middle of a write: got %v", got)
	}
}
