//go:build linux

package lan

import (
	"fmt"
	"os"
	"testing"
)

// AddInterface connects the host to the switch a second time, with an interface that has this name
// and address.
func (h *Host) AddInterface(tb testing.TB, name, cidr string) {
	tb.Helper()
	port := h.switchPort + name
	must(tb, h.switchHost.RunIP(
		fmt.Sprintf("link add %s type veth peer name %s netns /proc/%d/fd/%d", port, name, os.Getpid(), h.Namespace().Fd()),
		fmt.Sprintf("link set %s master lan up", port)))
	must(tb, h.RunIP("link set "+name+" up", "addr add "+cidr+" dev "+name))
}
