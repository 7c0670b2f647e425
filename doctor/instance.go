package doctor

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"holdfast/config"
)

// Instance is what a running holdfast reports about itself, as decoded from its /status. It has
// few fields and plain types, because that holdfast may be another release.
type Instance struct {
	// Remote is true unless the process is known to run on this machine. The addresses of its
	// listeners could then lead to other programs.
	Remote bool `json:"-"`

	Listeners []InstanceListener
	Masters   []struct {
		Address  string
		Replicas []struct{ Address string }
	}
	Sentinels []struct{ Address string }
}

// InstanceListener is one listener of an Instance. See proxy.ListenerStats for the fields.
type InstanceListener struct {
	Address, Master, Mode, Announce, Error string
	Bound                                  bool
	TLS                                    *struct{}
}

// target is a listener of the running holdfast.
type target struct {
	InstanceListener
	master string
	role   config.Role
	bound  netip.AddrPort   // invalid if the listener is not bound
	cfg    *config.Listener // nil if the configuration has no such listener
}

// matchListeners pairs the running listeners with the configured ones, which may differ in number
// and order. It also returns the configured listeners that are not running.
func matchListeners(ctx context.Context, cfg *config.Config, running []InstanceListener) (targets []*target, missing []config.Listener) {
	missing = slices.Clone(cfg.Listeners)
	resolved := make(map[string]netip.AddrPort)
	for _, l := range missing {
		resolved[l.Address], _ = netip.ParseAddrPort(resolveListenAddr(ctx, l.Address, time.Duration(cfg.Sentinel.Timeout)))
	}
	for _, r := range running {
		t := newTarget(r)
		find := func(port uint16) int {
			return slices.IndexFunc(missing, func(l config.Listener) bool {
				a, b := resolved[l.Address].Addr().Unmap(), t.bound.Addr()
				sameHost := a.IsValid() && (a == b || a.IsUnspecified() && b.IsUnspecified())
				return (l.Address == t.Address || sameHost && resolved[l.Address].Port() == port) &&
					l.Master == t.master && l.Role == t.role && (l.Mode == config.Tunnel) == t.isTunnel() && l.TLS.On() == (t.TLS != nil)
			})
		}
		i := find(t.bound.Port())
		if i < 0 {
			i = find(0)
		}
		if i >= 0 {
			t.cfg = new(missing[i])
			missing = slices.Delete(missing, i, i+1)
		}
		targets = append(targets, t)
	}
	return targets, missing
}

// newTarget derives the role from fields that all releases report.
func newTarget(l InstanceListener) *target {
	t := &target{InstanceListener: l, master: l.Master, role: config.RoleMaster}
	if name, ok := strings.CutSuffix(l.Master, "/replicas"); ok {
		t.master, t.role = name, config.RoleReplica
	} else if l.Mode == string(config.RoleSentinel) {
		t.role = config.RoleSentinel
	}
	if l.Bound {
		t.bound, _ = netip.ParseAddrPort(l.Address)
	}
	return t
}

func (t *target) isTunnel() bool { return t.Mode == string(config.Tunnel) }

// localAddress returns the address at which this machine reaches the listener. Go binds a wildcard
// address for IPv4 too, also if it reports [::].
func (t *target) localAddress() netip.AddrPort {
	if t.bound.Addr().IsUnspecified() {
		return netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 0, 1}), t.bound.Port())
	}
	return t.bound
}

// accepts reports whether the listener's socket accepts connections to dest. isLocal says whether
// dest is known to be an address of this machine.
func (t *target) accepts(dest netip.AddrPort, isLocal bool) bool {
	return t.bound.IsValid() && (dest == t.bound || isLocal && t.bound.Addr().IsUnspecified() && dest.Port() == t.bound.Port())
}

// announces reports whether address is the listener's announce address.
func (t *target) announces(address string) bool {
	host, port, err := net.SplitHostPort(t.Announce)
	return err == nil && address == net.JoinHostPort(host, strings.TrimLeft(port, "0"))
}

// serverAt returns "a Redis node" or "a real Sentinel" if the instance knows one at address, or "".
func (in *Instance) serverAt(address string) string {
	is := func(s struct{ Address string }) bool { return s.Address == address }
	for _, m := range in.Masters {
		if m.Address == address || slices.ContainsFunc(m.Replicas, is) {
			return "a Redis node"
		}
	}
	if slices.ContainsFunc(in.Sentinels, is) {
		return "a real Sentinel"
	}
	return ""
}
