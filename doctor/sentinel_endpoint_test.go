package doctor

import (
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/suite"
	"holdfast/proxy"
	"holdfast/sentinel"
	"holdfast/vip"
)

func networks(t *testing.T, entries ...string) config.Networks {
	list := make(config.Networks, len(entries))
	for i, entry := range entries {
		if err := list[i].UnmarshalText([]byte(entry)); err != nil {
			t.Fatal(err)
		}
	}
	return list
}

func TestNetworksAndEndpointsAreNotOpen(t *testing.T) {
	some, all := networks(t, "10.0.0.0/8"), networks(t, "10.0.0.0/8", "::/0")
	for name, tc := range map[string]struct {
		listener config.Listener
		want     string // empty if no trouble is expected
	}{
		"no networks":          {config.Listener{}, "(networks)"},
		"endpoint":             {config.Listener{Role: config.RoleSentinel}, ""},
		"networks":             {config.Listener{Networks: some, Trust: true}, ""},
		"networks with /0":     {config.Listener{Networks: all}, "(networks)"},
		"load balancer":        {config.Listener{Networks: some, ProxyProtocol: some}, ""},
		"only a load balancer": {config.Listener{ProxyProtocol: some}, "(networks)"},
		"header from anyone":   {config.Listener{Networks: some, ProxyProtocol: all}, "proxy_protocol"},
	} {
		tc.listener.Master = "m"
		s := Snapshot{
			Listeners: []config.Listener{tc.listener},
			Proxy:     proxy.Stats{Listeners: []proxy.ListenerStats{{Address: "[::]:6379", Bound: true}}},
			Sentinel:  sentinel.Stats{Masters: []sentinel.MasterStats{{View: sentinel.View{Name: "m", Master: "master"}}}},
			Nodes:     []Node{{Address: "master", Master: "m", AuthOptional: true}},
		}
		if got := openListenerText(s.Troubles()); (got == "") != (tc.want == "") || !strings.Contains(got, tc.want) {
			t.Errorf("%s: %q, want %q", name, got, tc.want)
		}
	}
}

func TestEndpointIsNoDataListener(t *testing.T) {
	cfg, err := config.Parse([]byte(`sentinel: {addresses: ['127.0.0.1:1']}
listeners:
  - {address: '127.0.0.1:2', master: m, password: secret, announce: 'localhost:2'}
  - {address: '192.0.2.1:3', master: m, role: sentinel}`), nil)
	if err != nil {
		t.Fatal(err)
	}
	if NewNodePoller(nil, cfg).authPassthrough["m"] {
		t.Error("the endpoint counts as a listener whose clients log in to Redis")
	}
	if l := idleProxyStats(cfg, sentinel.Stats{}).Listeners; l[0].Announce != "localhost:2" || l[0].Role != config.RoleMaster || l[1].Role != config.RoleSentinel || l[1].Mode != "sentinel" {
		t.Errorf("listeners = %+v", l)
	}
	s := Snapshot{Proxy: idleProxyStats(cfg, sentinel.Stats{}), Routers: []vip.Stats{{Addresses: []netip.Addr{netip.MustParseAddr("192.0.2.1")}}}}
	if got := Format(s.Troubles()); !strings.Contains(got, "[vip-unserved]") {
		t.Errorf("only the endpoint listens on the virtual address: %s", got)
	}
}

func TestEndpointInSentinelAddressesIsReported(t *testing.T) {
	suite.Slow(t)
	t.Parallel()
	d := deployListeners(t, redistest.Options{Sentinels: 1}, "{}", "{role: sentinel}")
	inst := d.startHoldfast()
	running := inst.proxy.Stats().Listeners
	for name, listen := range map[string]string{"another holdfast": "127.0.0.1:0", "this holdfast": running[0].Address} {
		cfg := *d.cfg
		cfg.Listeners = slices.Clone(cfg.Listeners[:1])
		cfg.Listeners[0].Address, cfg.Sentinel.Addresses = listen, []string{running[1].Address}
		cfg.Sentinel.Timeout = config.Duration(time.Second)
		got := Format(Examine(t.Context(), &cfg, true))
		if !strings.Contains(got, running[1].Address+" is the Sentinel endpoint of a holdfast") || strings.Contains(got, "SENTINEL REMOVE") {
			t.Errorf("%s:\n%s", name, got)
		}
	}
}

func TestAddressInUseWithoutHealthAddress(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	for health, want := range map[string]string{"": "health.address is empty", "127.0.0.1:0": "does not respond at health.address"} {
		l := &troubleList{}
		checkHost(l, &config.Config{Listeners: []config.Listener{{Address: ln.Addr().String()}}, Health: config.Health{Address: health}})
		if got := Format(l.troubles); !strings.Contains(got, "if that is a holdfast") || !strings.Contains(got, want) {
			t.Errorf("health.address %q: %s", health, got)
		}
	}
}
