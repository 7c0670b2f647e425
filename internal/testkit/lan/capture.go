//go:build linux

package lan

import (
	"os/exec"
	"testing"

	"holdfast/internal/testkit/redistest"
)

// Capture runs tcpdump on the host's interface until the test ends. The decoded packets are the
// output of the returned process.
func (h *Host) Capture(tb testing.TB, filter string) *Process {
	tb.Helper()
	redistest.RequirePrograms(tb, "tcpdump")
	p := h.Start(tb, exec.Command("tcpdump", "-i", Interface, "-n", "-vvv", "-l", "--immediate-mode", filter))
	p.AwaitOutput(tb, "listening on")
	return p
}
