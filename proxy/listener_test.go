package proxy

import (
	"net/netip"
	"testing"

	"holdfast/config"
)

// A listener binds to a configured virtual address even if this machine does not have it. Binding
// to any other missing address still fails. 203.0.113.0/24 is reserved for documentation, so no
// machine has it.
func TestListenerOnAVirtualAddress(t *testing.T) {
	node := startRedis(t)
	env := newTestEnv(t, node.Addr, func(cfg *config.Config) {
		virtual, unassigned := cfg.Listeners[0], cfg.Listeners[0]
		virtual.Address, unassigned.Address = "203.0.113.1:0", "203.0.113.2:0"
		cfg.Listeners = append(cfg.Listeners, virtual, unassigned)
		cfg.VIP = []config.VIP{{Addresses: []netip.Addr{netip.MustParseAddr("203.0.113.1")}}}
	})
	eventually(t, "the virtual address to bind and the other one to fail", func() bool {
		st := env.proxy.Stats().Listeners
		return st[1].Bound && st[2].Error != ""
	})
}
