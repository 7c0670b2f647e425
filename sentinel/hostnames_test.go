package sentinel

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/netip"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"holdfast/config"
	"holdfast/internal/testkit/pki"
	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/suite"
)

// mockNetwork is a fake DNS resolver and dialer for scripted servers. The servers listen on
// 127.0.0.1, and appear at whichever other loopback addresses the test marks as reachable.
type mockNetwork struct {
	mu          sync.Mutex
	hosts       map[string]string
	lookups     map[string]int
	reachable   map[string]bool // by IP address
	dropPackets bool            // dials to unreachable addresses hang instead of being refused
	conns       map[string][]*mockConn
}

func newMockNetwork() *mockNetwork {
	return &mockNetwork{hosts: map[string]string{}, lookups: map[string]int{}, reachable: map[string]bool{"127.0.0.1": true}, conns: map[string][]*mockConn{}}
}

// mockConn is a connection that can start to drop writes silently.
type mockConn struct {
	net.Conn
	remote  net.Addr
	dropped chan struct{}
}

func (c *mockConn) RemoteAddr() net.Addr { return c.remote }

func (c *mockConn) Write(resolver []byte) (int, error) {
	select {
	case <-c.dropped:
		return len(resolver), nil
	default:
		return c.Conn.Write(resolver)
	}
}

// moveHost points host at ip and makes its previous address unreachable. If ip is "", the name
// stops resolving.
func (n *mockNetwork) moveHost(host, ip string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	old := n.hosts[host]
	for _, c := range n.conns[old] {
		if close(c.dropped); !n.dropPackets {
			c.Close()
		}
	}
	delete(n.conns, old)
	n.hosts[host], n.reachable[old], n.reachable[ip] = ip, false, true
}

func (n *mockNetwork) lookup(_ context.Context, host string) ([]netip.Addr, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.lookups[host]++; n.hosts[host] == "" {
		return nil, errors.New("no such host")
	}
	return []netip.Addr{netip.MustParseAddr(n.hosts[host])}, nil
}

func (n *mockNetwork) dial(ctx context.Context, _, addr string) (net.Conn, error) {
	ip, port, _ := net.SplitHostPort(addr)
	n.mu.Lock()
	reachable := n.reachable[ip]
	n.mu.Unlock()
	if !reachable && n.dropPackets {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	if !reachable {
		return nil, syscall.ECONNREFUSED
	}
	c, err := new(net.Dialer).DialContext(ctx, "tcp", "127.0.0.1:"+port)
	if err != nil {
		return nil, err
	}
	conn := &mockConn{c, net.TCPAddrFromAddrPort(netip.MustParseAddrPort(addr)), make(chan struct{})}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.conns[ip] = append(n.conns[ip], conn)
	return conn, nil
}

// startGroup runs a Group on this network. Cached DNS results never expire, so only a failure can
// trigger another lookup.
func (n *mockNetwork) startGroup(t *testing.T, conf config.Sentinel, fo config.Failover, nodes config.ClientTLS) *testGroup {
	g := newGroup(conf, fo, map[string]config.Login{"mymaster": {}}, nodes, zerolog.New(zerolog.NewTestWriter(t)), n.dial)
	g.resolver.Lookup, g.resolver.TTL = n.lookup, time.Hour
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { g.Run(ctx) })
	t.Cleanup(func() {
		cancel()
		running.Wait()
	})
	return &testGroup{T: t, group: g, tracker: g.Tracker("mymaster")}
}

// withHost returns addr with its host replaced.
func withHost(host, addr string) string {
	_, port, _ := net.SplitHostPort(addr)
	return net.JoinHostPort(host, port)
}

// announceAs makes the Sentinels announce the server at addr under host. If change is not nil, it
// is applied to each matching peer or replica.
func (cluster *mockCluster) announceAs(addr, host string, change func(*redistest.PeerState)) {
	for _, sentinel := range cluster.sentinels {
		sentinel.Update(func(st *redistest.SentinelState) {
			m := st.Masters["mymaster"]
			if withHost(host, m.Addr) == withHost(host, addr) {
				m.Addr = withHost(host, addr)
			}
			for _, list := range [][]redistest.PeerState{m.Sentinels, m.Replicas} {
				for i := range list {
					if withHost(host, list[i].Addr) == withHost(host, addr) {
						if list[i].Addr = withHost(host, addr); change != nil {
							change(&list[i])
						}
					}
				}
			}
		})
	}
}

func TestMovedSentinelIsFoundByItsName(t *testing.T) {
	for _, setup := range []string{"configured", "only Sentinel", "discovered", "mapped", "new id", "unresolved at first"} {
		for _, oldAddrBehaviour := range []string{"refuses", "is silent"} {
			t.Run(setup+", the old address "+oldAddrBehaviour, func(t *testing.T) {
				count := 3
				if setup == "only Sentinel" {
					count = 1
				}
				cluster, n := newMockCluster(t, count), newMockNetwork()
				n.dropPackets = oldAddrBehaviour == "is silent"
				moving := cluster.sentinels[count-1]
				cluster.announceAs(moving.Addr(), "pod.test", nil)
				conf, fo := fastConfig(cluster, count-1)
				switch setup {
				case "only Sentinel":
					conf.Timeout = config.Duration(2 * time.Second)
					fallthrough
				case "configured":
					conf.Addresses = append(conf.Addresses, withHost("pod.test", moving.Addr()))
				case "mapped":
					cluster.announceAs(moving.Addr(), "inner.test", nil)
					conf.AddressMap = map[string]string{"inner.test": "pod.test"}
				}
				if setup != "unresolved at first" {
					n.moveHost("pod.test", "127.0.0.2")
				}
				f := n.startGroup(t, conf, fo, config.ClientTLS{})
				if f.awaitServing(cluster.master.Addr()); setup != "unresolved at first" {
					f.awaitSubscribed(count)
				}
				if setup == "new id" {
					moving.Update(func(st *redistest.SentinelState) { st.ID = "new" })
					cluster.announceAs(moving.Addr(), "pod.test", func(p *redistest.PeerState) { p.ID = "new" })
				}
				n.moveHost("pod.test", "127.0.0.3")
				eventually(t, "the Sentinel is polled and subscribed to at the new address", func() bool {
					n.mu.Lock()
					defer n.mu.Unlock()
					return len(n.conns["127.0.0.3"]) >= 2
				})
				f.awaitSubscribed(count)
				eventually(t, "each Sentinel is counted once", func() bool { return f.group.Stats().Masters[0].KnownSentinels == count })
			})
		}
	}
}

func TestMovedNodeIsFoundByItsName(t *testing.T) {
	for _, oldAddrBehaviour := range []string{"refuses", "is silent"} {
		t.Run("the old address "+oldAddrBehaviour, func(t *testing.T) {
			cluster, n := newMockCluster(t, 3), newMockNetwork()
			n.dropPackets = oldAddrBehaviour == "is silent"
			replica := cluster.addReplica(t, nil)
			cluster.announceAs(cluster.master.Addr(), "master.test", nil)
			cluster.announceAs(replica, "replica.test", nil)
			n.moveHost("master.test", "127.0.0.2")
			n.moveHost("replica.test", "127.0.0.3")
			conf, fo := fastConfig(cluster, 3)
			f := n.startGroup(t, conf, fo, config.ClientTLS{})
			f.awaitServing(withHost("127.0.0.2", cluster.master.Addr()))
			n.moveHost("master.test", "127.0.0.4")
			f.awaitServing(withHost("127.0.0.4", cluster.master.Addr()))

			n.moveHost("replica.test", "127.0.0.5")
			cluster.announceAs(replica, "replica.test", func(p *redistest.PeerState) { p.Flags = "slave,disconnected" })
			eventually(t, "the replica has its new address", func() bool {
				all := f.tracker.View().Replicas()
				return len(all) == 1 && all[0].Address == withHost("127.0.0.5", replica)
			})

			// This time only its promotion reveals that it has moved.
			cluster.announceAs(replica, "replica.test", func(p *redistest.PeerState) { p.Flags = "" })
			polls := f.group.Stats().Sentinels[0].Polls
			eventually(t, "the Sentinel is polled again", func() bool { return f.group.Stats().Sentinels[0].Polls > polls+2 })
			n.moveHost("replica.test", "127.0.0.6")
			for _, sentinel := range cluster.sentinels {
				sentinel.SwitchMaster("mymaster", withHost("replica.test", replica), 2)
			}
			f.await("at the new address", func(v *View) bool { return v.Master == withHost("127.0.0.6", replica) })
		})
	}
}

func TestSentinelWithSeveralAddressesCountsOnce(t *testing.T) {
	suite.Slow(t)
	for _, c := range []struct {
		name       string
		configured []string // host names configured for the second and third Sentinels
		announced  string
		silent     bool
		noID       bool // no SENTINEL MYID
		listed     int  // expected length of Stats.Sentinels
	}{
		{name: "silent, configured by name", configured: []string{"a.test"}, announced: "127.0.0.1", silent: true, listed: 3},
		{name: "silent, announced by another name", configured: []string{"a.test"}, announced: "b.test", silent: true, listed: 3},
		{name: "silent, configured twice", configured: []string{"a.test", "b.test"}, announced: "127.0.0.1", silent: true, listed: 3},
		{name: "silent, the same name does not resolve", configured: []string{"gone.test"}, announced: "gone.test", silent: true, listed: 3},
		{name: "silent, only announced, the name does not resolve", announced: "gone.test", silent: true, listed: 3},
		{name: "silent, the configured name does not resolve", configured: []string{"gone.test"}, announced: "127.0.0.1", silent: true, listed: 5},
		{name: "configured twice", configured: []string{"a.test", "127.0.0.1"}, announced: "127.0.0.1", listed: 3},
		{name: "configured at two addresses", configured: []string{"a.test", "other.test"}, announced: "127.0.0.1", listed: 3},
		{name: "without an id, configured twice", configured: []string{"a.test", "b.test"}, announced: "127.0.0.1", noID: true, listed: 3},
	} {
		t.Run(c.name, func(t *testing.T) {
			cluster, n := newMockCluster(t, 3), newMockNetwork()
			n.moveHost("a.test", "127.0.0.1")
			n.moveHost("b.test", "127.0.0.1")
			n.moveHost("other.test", "127.0.0.2")
			conf, fo := fastConfig(cluster, 1)
			fo.RequireQuorum = true
			responsive := 3
			for _, sentinel := range cluster.sentinels[1:] {
				cluster.announceAs(sentinel.Addr(), c.announced, nil)
				for _, host := range c.configured {
					conf.Addresses = append(conf.Addresses, withHost(host, sentinel.Addr()))
				}
				if c.noID {
					sentinel.Handle("SENTINEL MYID", redistest.Error("ERR Unknown sentinel subcommand 'MYID'"))
				}
				if c.silent {
					sentinel.SetSilent(true)
					responsive--
				}
			}
			f := n.startGroup(t, conf, fo, config.ClientTLS{})
			eventually(t, "every Sentinel has been tried", func() bool {
				st := f.group.Stats()
				return st.Masters[0].SightedSentinels >= responsive && st.Masters[0].View.State != Unknown && f.sentinelStats(cluster.sentinels[0].Addr()).Polls > 6
			})
			st := f.group.Stats()
			if m := st.Masters[0]; m.KnownSentinels != 3 || m.NeededSentinels != 2 || len(st.Sentinels) != c.listed {
				t.Errorf("%d of %d Sentinels reachable, %d needed, %d listed", m.SightedSentinels, m.KnownSentinels, m.NeededSentinels, len(st.Sentinels))
			}
			if !c.silent {
				return
			}
			f.await("fenced", func(v *View) bool { return v.State == Fenced })
			cluster.sentinels[1].SetSilent(false) // two of three are a quorum
			if c.announced == "gone.test" {
				n.moveHost("gone.test", "127.0.0.1")
			}
			f.awaitServing(cluster.master.Addr())
		})
	}
}

// The certificate is valid for localhost, and in some cases for 127.0.0.1.
func TestNodeCertificateMustMatchNameOrAddress(t *testing.T) {
	for _, c := range []struct {
		name, announced, mapped, serverName string
		ip, otherCA                         bool
		wantErr                             string
	}{
		{name: "the announced name", announced: "localhost"},
		{name: "the address of the announced name", announced: "db.test", ip: true},
		{name: "the name before address_map", announced: "localhost", mapped: "127.0.0.1"},
		{name: "the name after address_map", announced: "127.0.0.9", mapped: "localhost"},
		{name: "server_name", announced: "db.test", serverName: "localhost"},
		{name: "only server_name", announced: "localhost", serverName: "db.test", ip: true, wantErr: "not db.test"},
		{name: "another name", announced: "db.test", wantErr: "not db.test"},
		{name: "no name is announced", announced: "127.0.0.1", wantErr: "cannot validate certificate for 127.0.0.1"},
		{name: "another authority", announced: "localhost", ip: true, otherCA: true, wantErr: "unknown authority"},
	} {
		t.Run(c.name, func(t *testing.T) {
			must := func(err error) {
				t.Helper()
				if err != nil {
					t.Fatal(err)
				}
			}
			ca, err := pki.New(t.TempDir(), "ca")
			must(err)
			if must(ca.IssueFor("server")); c.ip {
				must(ca.Issue("server"))
			}
			cluster, n := newMockCluster(t, 1), newMockNetwork()
			master := startTLSProxy(t, ca, cluster.master.Addr())
			cluster.sentinels[0].Update(func(st *redistest.SentinelState) { st.Masters["mymaster"].Addr = withHost(c.announced, master) })
			if c.otherCA {
				ca, err = pki.New(t.TempDir(), "ca")
				must(err)
			}
			nodes, err := ca.ClientTLS()
			must(err)
			nodes.ServerName = c.serverName
			n.moveHost("localhost", "127.0.0.1")
			n.moveHost("db.test", "127.0.0.1")
			conf, fo := fastConfig(cluster, 1)
			if c.mapped != "" {
				conf.AddressMap = map[string]string{c.announced: c.mapped}
			}
			f := n.startGroup(t, conf, fo, nodes)
			eventually(t, "the certificate is accepted or rejected", func() bool {
				return f.tracker.View().Serving() || strings.Contains(f.tracker.Reason(), "x509")
			})
			if reason := f.tracker.Reason(); f.tracker.View().Serving() != (c.wantErr == "") || !strings.Contains(reason, c.wantErr) {
				t.Error(reason)
			}
		})
	}
}

// startTLSProxy starts a TLS-terminating proxy for the server at addr, and returns its address.
func startTLSProxy(t *testing.T, ca *pki.Authority, addr string) string {
	pair, err := tls.LoadX509KeyPair(ca.File("server.pem"), ca.File("server.key"))
	if err != nil {
		t.Fatal(err)
	}
	ln, err := tls.Listen("tcp", "127.0.0.1:0", &tls.Config{Certificates: []tls.Certificate{pair}})
	if err != nil {
		t.Fatal(err)
	}
	var running sync.WaitGroup
	t.Cleanup(func() {
		ln.Close()
		running.Wait()
	})
	relay := func(to, from net.Conn) {
		io.Copy(to, from)
		to.Close()
		from.Close()
	}
	running.Go(func() {
		for {
			in, err := ln.Accept()
			if err != nil {
				return
			}
			out, err := net.Dial("tcp", addr)
			if err != nil {
				in.Close()
				continue
			}
			running.Go(func() { relay(in, out) })
			running.Go(func() { relay(out, in) })
		}
	})
	return ln.Addr().String()
}
