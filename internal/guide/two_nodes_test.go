//go:build linux

package guide

import (
	"fmt"
	"net/netip"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"holdfast/internal/lan"
	"holdfast/vip"
)

// twoNodes are n1, which is master and owner, and n2. n3 is the witness.
func twoNodes(t *testing.T) (s *site, n1, n2 *machine) {
	t.Helper()
	s = deploy(t, "two-nodes.yaml", 2)
	s.work(0)
	return s, s.machines[0], s.machines[1]
}

// Case 1: proxy and Redis of the first node die. The second node has the address
// and the master; the first one comes back as a replica, and takes nothing away.
func TestProxyDiesWithRedis(t *testing.T) {
	s, n1, n2 := twoNodes(t)
	begun := time.Now()
	kill(&n1.redis)
	kill(&n1.holdfast)

	s.owners.Await(t, "n2")
	s.awaitMaster(n2)
	s.app.goesOn()
	t.Logf("the application waited for %v", s.app.outage(begun))

	n1.startRedis()
	n1.startHoldfast()
	s.until("n1 is a replica", func() error { return n1.follows(n2) })
	s.until("n1 is ready", n1.ready)
	s.app.goesOn()
	s.moved(begun, 1)
	s.nothingLost(n2)
}

// Case 2: the proxy of the first node dies, its Redis lives. The address goes to
// the second node, which serves the master on the first.
func TestProxyDiesRedisLives(t *testing.T) {
	s, n1, _ := twoNodes(t)
	begun := time.Now()
	kill(&n1.holdfast)

	s.owners.Await(t, "n2")
	s.app.goesOn()
	t.Logf("the application waited for %v", s.app.outage(begun))
	s.awaitMaster(n1)

	n1.startHoldfast()
	s.until("n1 is ready", n1.ready)
	s.app.goesOn()
	s.moved(begun, 1)
	s.nothingLost(n1)
}

// A machine has another address from one moment to the next: its connections to the master are dead, and
// nobody tells it. Who uses one learns that within seconds.
func TestConnectionsThatAreForgotten(t *testing.T) {
	s, _, n2 := twoNodes(t)
	c := redis.NewClient(&redis.Options{
		Addr: "127.0.0.1:6379", Dialer: n2.DialContext, Password: password, Protocol: 2, PoolSize: 2, MaxRetries: -1, ReadTimeout: patience,
	})
	defer c.Close()
	own := c.Conn() // has its own connection to the master
	defer own.Close()
	s.must(own.Do(t.Context(), "WATCH", "elsewhere").Err())
	s.must(c.Set(t.Context(), "elsewhere", "1", 0).Err())
	s.must(n2.IP("addr del "+n2.Addr.String()+"/24 dev "+lan.Interface, "addr add 10.78.0.77/24 dev "+lan.Interface))
	begun := time.Now()
	for _, who := range []redis.Cmdable{c, own} {
		if err := who.Set(t.Context(), "elsewhere", "2", 0).Err(); err == nil || !strings.HasPrefix(err.Error(), "UNCERTAIN ") {
			t.Errorf("who writes on a dead connection is told %v", err)
		}
		t.Logf("after %v", time.Since(begun))
	}
	s.must(c.Set(t.Context(), "elsewhere", "3", 0).Err())
	s.must(c.Get(t.Context(), "elsewhere").Err())
	t.Logf("after %v", time.Since(begun))
}

// Case 3: Redis of the first node dies, its proxy lives. The address stays, the
// master moves, and the application keeps its connection.
func TestRedisDiesProxyLives(t *testing.T) {
	s, n1, n2 := twoNodes(t)
	begun, connections := time.Now(), s.app.connections()
	kill(&n1.redis)

	s.awaitMaster(n2)
	s.app.goesOn()
	t.Logf("the application waited for %v", s.app.outage(begun))
	n1.startRedis()
	s.until("n1 is a replica", func() error { return n1.follows(n2) })
	s.app.goesOn()

	s.moved(begun, 0)
	s.owners.Await(t, "n1")
	if n := s.app.connections(); n != connections {
		t.Errorf("the application had to connect %d times", n-connections)
	}
	s.nothingLost(n2)
}

// Case 4: nothing dies. The operator moves the master, which no application
// notices, and then takes the first node out of service, which costs each one new
// connection.
func TestNothingDies(t *testing.T) {
	s, n1, n2 := twoNodes(t)
	begun, connections := time.Now(), s.app.connections()
	n1.Start(t, exec.Command(s.program, "switchover", "mymaster")).Await(t, "clients: ")
	s.awaitMaster(n2)
	s.app.goesOn()
	t.Logf("the application waited for %v while the master moved", s.app.outage(begun))
	s.moved(begun, 0)
	if n := s.app.connections(); n != connections {
		t.Errorf("the application had to connect %d times", n-connections)
	}

	stopped := time.Now()
	n1.holdfast.Stop(t)
	s.owners.Await(t, "n2")
	s.app.goesOn()
	t.Logf("the application waited for %v while the address moved", s.app.outage(stopped))
	if st, err := n2.status(); err != nil || !strings.Contains(st.Routers[0].Why, "resigned") {
		t.Errorf("n2 has waited as for a node that died: %+v, %v", st.Routers, err)
	}
	if n := s.app.connections(); n != connections+1 {
		t.Errorf("the application had to connect %d times", n-connections)
	}
	s.moved(stopped, 1)
	s.nothingLost(n2)
}

// The owner loses the way to the master, and to nothing else: every Sentinel is in
// sight, and all is well for the other node. That one takes the address.
func TestOwnerCutOffFromMaster(t *testing.T) {
	s, n1, n2 := twoNodes(t)
	n1.Start(t, exec.Command(s.program, "switchover", "mymaster")).Await(t, "clients: ")
	s.awaitMaster(n2)
	s.app.goesOn()

	cut := time.Now()
	s.must(n1.IP("rule add to " + n2.Addr.String() + " ipproto tcp dport 6380 blackhole"))
	s.owners.Await(t, "n2")
	s.app.goesOn()
	t.Logf("the application waited for %v", s.app.outage(cut))
	s.until("n1 says why", func() error {
		st, err := n1.status()
		if r := st.Routers; err == nil && (r[0].State != vip.Backup || !strings.Contains(r[0].Shortcoming, "master mymaster is not ")) {
			err = fmt.Errorf("it is %s: %s", r[0].State, r[0].Shortcoming)
		}
		return err
	})
	s.nothingLost(n2)
}

// All of Redis dies, and clients are not to wait for it for long. No node can serve,
// so the address stays where it is, and who comes there is told what is wrong.
func TestNobodyTakesWhatNobodyServes(t *testing.T) {
	s := deploy(t, "two-nodes.yaml", 2, "hold: {max_wait: 2s}", "failover: {fence_timeout: 1s}")
	n1, n2 := s.machines[0], s.machines[1]
	s.work(0)
	begun := time.Now()
	kill(&n2.redis)
	kill(&n1.redis)

	for _, m := range []*machine{n1, n2} {
		s.until(m.Name+" says why", func() error {
			st, err := m.status()
			if r := st.Routers; err == nil && (r[0].Standing != vip.Helpless || !strings.Contains(r[0].Shortcoming, "master mymaster is not served")) {
				err = fmt.Errorf("it is %s: %s", r[0].Standing, r[0].Shortcoming)
			}
			return err
		})
	}
	s.until("the application is told, too", func() error {
		if last := s.app.trouble(); !strings.Contains(last, "MASTERDOWN") {
			return fmt.Errorf("it was last told %q", last)
		}
		return nil
	})
	n1.startRedis()
	s.app.goesOn()
	s.moved(begun, 0)
	s.nothingLost(n1)
}

// The owner is upgraded, again and again, without root. The application keeps its
// connection, and the other node its peace.
func TestOwnerIsUpgraded(t *testing.T) {
	s, n1, _ := twoNodes(t)
	begun, connections := time.Now(), s.app.connections()
	for range 3 {
		before, err := n1.status()
		s.must(err)
		n1.holdfast.Signal(syscall.SIGHUP)
		s.until("a successor has taken over", func() error {
			if now, err := n1.status(); err != nil || now.PID == before.PID || now.Reload.TookOver.IsZero() {
				return fmt.Errorf("process %d serves after %d: %v", now.PID, before.PID, err)
			}
			return nil
		})
		s.app.goesOn()
	}
	t.Logf("the application waited for %v", s.app.outage(begun))
	s.until("n1 is ready", n1.ready)
	s.moved(begun, 0)
	s.owners.Await(t, "n1")
	if n := s.app.connections(); n != connections {
		t.Errorf("the application had to connect %d times", n-connections)
	}
	s.nothingLost(n1)
}

// Faults of a virtual address are told by the node that has them.
func TestTroublesOfAnAddress(t *testing.T) {
	s, n1, n2 := twoNodes(t)
	s.must(n2.IP("addr add 10.78.0.100/32 dev lo"))
	n2.tells("vip-alarm", "stray_address")
	s.must(n2.IP("addr del 10.78.0.100/32 dev lo"))
	n2.Down(t)
	n2.tells("vip-fault", "eth0")
	n2.Up(t)

	// The witness has an old keepalived that nobody has thought of.
	witness := s.machines[2]
	witness.Keepalived(t, lan.Keepalived{
		RouterID: 51, Priority: 50, Advert: time.Second, Version: 2, Source: witness.Addr,
		Peers: []netip.Addr{n1.Addr, n2.Addr}, Addresses: []netip.Addr{address},
	})
	n1.tells("vip-rejected", "since the start")

	s.must(n1.IP("xfrm policy add dst " + n2.Addr.String() + " proto 112 dir out action block")) // as a firewall does
	n1.tells("vip-failure", "send")
	kill(&n1.redis)
	kill(&n2.redis)
	n2.tells("vip-unfit", "master mymaster is not served")
}
