package sentinel

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/rs/zerolog"

	"holdfast/config"
	"holdfast/internal/testkit/pki"
	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/suite"
	"holdfast/node"
)

const sharedName = "localhost:1"

// startBehindName runs a Group whose only address leads to the backends. A headless name has an
// IP address for each. Otherwise they take turns, after the first has got both initial connections.
func startBehindName(t *testing.T, headless bool, tls config.ClientTLS, backends ...string) *testGroup {
	var ips []netip.Addr
	for i := range backends {
		if headless || i == 0 {
			ips = append(ips, netip.AddrFrom4([4]byte{127, 0, 1, byte(1 + i)}))
		}
	}
	var dials atomic.Int64
	dial := func(ctx context.Context, network, addr string) (net.Conn, error) {
		remote := netip.MustParseAddrPort(addr)
		if i := slices.Index(ips, remote.Addr()); i >= 0 {
			if !headless {
				i = max(int(dials.Add(1))-2, 0) % len(backends)
			}
			addr = backends[i]
		}
		c, err := new(net.Dialer).DialContext(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		return &mockConn{Conn: c, remote: net.TCPAddrFromAddrPort(remote)}, nil
	}
	conf, fo := defaultConfig([]string{sharedName})
	conf.TLS, conf.Timeout, fo.Lineage = tls, 5*conf.Timeout, config.LineageRequire
	g := newGroup(conf, fo, map[string]config.Login{"mymaster": {}}, config.ClientTLS{}, zerolog.New(zerolog.NewTestWriter(t)), dial)
	g.resolver.Lookup = func(context.Context, string) ([]netip.Addr, error) { return ips, nil }
	var running sync.WaitGroup
	running.Go(func() { g.Run(t.Context()) })
	t.Cleanup(running.Wait)
	return &testGroup{T: t, group: g, tracker: g.Tracker("mymaster")}
}

// With lineage: require, the real master is served only if the empty node never was.
func TestLoneSentinelBehindSharedNameIsLeft(t *testing.T) {
	suite.Slow(t)
	c := redistest.New(t, redistest.Options{Replicas: 1, Sentinels: 2})
	placeholder := redistest.New(t, redistest.Options{Sentinels: 1})
	placeholder.Nodes[0].Kill()
	for form, lone := range map[string]*redistest.Cluster{
		"no master":   redistest.New(t, redistest.Options{Sentinels: 1, MasterName: "other"}),
		"placeholder": placeholder,
		"empty node":  redistest.New(t, redistest.Options{Sentinels: 1}),
		"other login": redistest.New(t, redistest.Options{Sentinels: 1, SentinelPassword: "other"}),
	} {
		for name, headless := range map[string]bool{"load balancer": false, "headless": true} {
			t.Run(form+", "+name, func(t *testing.T) {
				f := startBehindName(t, headless, config.ClientTLS{}, append(lone.SentinelAddrs(), c.SentinelAddrs()...)...)
				f.awaitServing(c.Nodes[0].Addr)
				f.awaitSubscribed(2)
				f.awaitSentinelCounts(2, 2)
			})
		}
	}
}

func TestCommandsGoToThePolledSentinelBehindSharedName(t *testing.T) {
	for name, headless := range map[string]bool{"load balancer": false, "headless": true} {
		t.Run(name, func(t *testing.T) {
			c := newMockCluster(t, 2)
			f := startBehindName(t, headless, config.ClientTLS{}, redistest.NewScriptedSentinel(t).Addr(), c.sentinels[0].Addr())
			f.awaitServing(c.master.Addr())
			f.awaitSubscribed(2)
			for range 4 {
				failOver := func(c *node.Conn) error {
					_, err := c.Do("SENTINEL", "FAILOVER", "mymaster")
					return err
				}
				if err := f.group.withSentinel(t.Context(), sharedName, failOver); err != nil {
					t.Fatal(err)
				}
			}
		})
	}
}

// The certificate is valid for the name, but not for its addresses.
func TestSentinelsBehindSharedNameAreVerifiedByThatName(t *testing.T) {
	ca, err := pki.New(t.TempDir(), "ca")
	if err == nil {
		err = ca.IssueFor("server")
	}
	if err != nil {
		t.Fatal(err)
	}
	tls, err := ca.ClientTLS()
	if err != nil {
		t.Fatal(err)
	}
	c := newMockCluster(t, 1)
	f := startBehindName(t, true, tls, startTLSProxy(t, ca, redistest.NewScriptedSentinel(t).Addr()), startTLSProxy(t, ca, c.sentinels[0].Addr()))
	f.awaitServing(c.master.Addr())
	f.awaitSubscribed(1)
}

// Nothing tells a lone Sentinel from a legitimate single one until the others appear.
func TestServedLoneNodeIsLeftWhenOtherSentinelsAppear(t *testing.T) {
	lone, c := newMockCluster(t, 1), newMockCluster(t, 2)
	c.sentinels[1].RefuseConns()
	lone.sentinels[0].Update(func(st *redistest.SentinelState) { st.ID = "lone" })
	f := startBehindName(t, true, config.ClientTLS{}, lone.sentinels[0].Addr(), c.sentinels[1].Addr())
	f.awaitServing(lone.master.Addr())
	if err := c.sentinels[1].AcceptConns(); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the group's master is accepted", func() bool { return f.tracker.View().Master == c.master.Addr() })
	f.awaitSubscribed(2)
}
