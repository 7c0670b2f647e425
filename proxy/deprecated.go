package proxy

import (
	"context"
	"net/netip"
	"os"
)

// fillDeprecated sets the values that Counters retains for compatibility with release 18176ed.
func (c *Counters) fillDeprecated() {
	c.Holds, c.HeldSeconds = c.Held.Count, c.Held.Seconds
	// No session is pinned for these reasons, but existing queries may refer to them.
	c.Pins["allow_busy"], c.Pins["refused"] = 0, 0
}

// Deprecated: use [Proxy.WaitIdle].
func (p *Proxy) Rest(ctx context.Context, name string) error { return p.WaitIdle(ctx, name) }

// Deprecated: use [Proxy.CloseClientsAt].
func (p *Proxy) Leave(addrs []netip.Addr) (closed int) { return p.CloseClientsAt(addrs) }

// Deprecated: use [ServerInfo].
type Introduction = ServerInfo

// Deprecated: use [Proxy.ServerInfos].
func (p *Proxy) Introductions() map[string]ServerInfo { return p.ServerInfos() }

// Deprecated: use [Proxy.InheritServerInfos].
func (p *Proxy) Recall(all map[string]ServerInfo) { p.InheritServerInfos(all) }

// Deprecated: use [Proxy.ListenerFiles].
func (p *Proxy) Listening() map[string]*os.File { return p.ListenerFiles() }

// Deprecated: use [Proxy.StopAccepting].
func (p *Proxy) Shut() { p.StopAccepting() }

// Deprecated: use [HandoverResult].
type Passage = HandoverResult

// Deprecated: use [Proxy.InheritScripts].
func (p *Proxy) Learn(scripts map[string][]string) { p.InheritScripts(scripts) }

// Deprecated: use [SnapshotVersion].
const Form = SnapshotVersion

// Deprecated: use [Proxy.DetachClientsAt].
func (p *Proxy) Gather(ctx context.Context, addrs []netip.Addr, limit int, shadows []uint64) (detached []Client) {
	return p.DetachClientsAt(ctx, addrs, limit, shadows)
}

// Deprecated: use [Proxy.FreeClientSlots].
func (p *Proxy) Room() int { return p.FreeClientSlots() }

// Deprecated: use [Proxy.MastersByPort].
func (p *Proxy) Serves(addr netip.Addr) map[uint16]string { return p.MastersByPort(addr) }

// Deprecated: use [Proxy.CloseRelays].
func (p *Proxy) HangUp() { p.CloseRelays() }

// Deprecated: use [ShadowSubscribers].
type StandIns = ShadowSubscribers

// Deprecated: use [Proxy.StartShadowSubscribers].
func (p *Proxy) StandIn(ctx context.Context, snapshots [][]byte) *ShadowSubscribers {
	return p.StartShadowSubscribers(ctx, snapshots)
}

// Deprecated: use [Counters.PermanentPins].
func (c Counters) ForGood() (reason string, n int) { return c.PermanentPins() }

// Deprecated: use [ReplicaReadStats].
type Reads = ReplicaReadStats

// Deprecated: use [FailoverReport].
type Carried = FailoverReport

// Deprecated: use [SlowCommand].
type Slow = SlowCommand

// Deprecated: use [Proxy.SlowCommands].
func (p *Proxy) Slow() []SlowCommand { return p.SlowCommands() }
