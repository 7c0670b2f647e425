//go:build linux

package lan

import (
	"os/exec"
	"testing"
)

// Unplug takes the host's switch port down, so that the host loses its carrier.
func (h *Host) Unplug(tb testing.TB) {
	tb.Helper()
	must(tb, h.switchHost.RunIP("link set "+h.switchPort+" down"))
}

// Plug undoes Unplug.
func (h *Host) Plug(tb testing.TB) {
	tb.Helper()
	must(tb, h.switchHost.RunIP("link set "+h.switchPort+" up"))
}

// LinkDown takes the interface down from inside the host.
func (h *Host) LinkDown(tb testing.TB) { tb.Helper(); must(tb, h.RunIP("link set "+Interface+" down")) }

// LinkUp undoes LinkDown. It does not restore IPv6 addresses.
func (h *Host) LinkUp(tb testing.TB) { tb.Helper(); must(tb, h.RunIP("link set "+Interface+" up")) }

// RecreateInterface deletes the host's interface and creates a new one with the same name.
func (h *Host) RecreateInterface(tb testing.TB) {
	tb.Helper()
	must(tb, h.switchHost.RunIP("link del "+h.switchPort))
	must(tb, h.createInterface())
}

// Partition makes the switch drop all packets from and to the host. The carrier stays up, so the
// host gets no notification.
func (h *Host) Partition(tb testing.TB) { tb.Helper(); h.setPort(tb, "state", "disabled") }

// Heal undoes Partition.
func (h *Host) Heal(tb testing.TB) { tb.Helper(); h.setPort(tb, "state", "forwarding") }

// IsolateNodes blocks traffic between the nodes. The client still reaches all of them.
func (l *LAN) IsolateNodes(tb testing.TB) {
	tb.Helper()
	for _, h := range l.Nodes {
		h.setPort(tb, "isolated", "on")
	}
}

// ReconnectNodes undoes IsolateNodes.
func (l *LAN) ReconnectNodes(tb testing.TB) {
	tb.Helper()
	for _, h := range l.Nodes {
		h.setPort(tb, "isolated", "off")
	}
}

func (h *Host) setPort(tb testing.TB, option, value string) {
	tb.Helper()
	must(tb, h.switchHost.run(exec.Command("bridge", "link", "set", "dev", h.switchPort, option, value)))
}

func must(tb testing.TB, err error) {
	tb.Helper()
	if err != nil {
		tb.Fatal(err)
	}
}
