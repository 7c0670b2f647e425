//go:build linux

package guide

import (
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"testing"
	"time"
)

// movesWanted is HOLDFAST_TEST_MOVES: how often clients go there and back, or the other node is killed on
// the way; 0: it is not set, and some seconds are enough.
func movesWanted() int {
	n, _ := strconv.Atoi(os.Getenv("HOLDFAST_TEST_MOVES"))
	return n
}

// overIPv6 gives the site an address of the other family, with adverts of that family, too.
func (s *site) overIPv6(owners ...*machine) {
	s.Helper()
	s.address = netip.MustParseAddr("fd00:78::100")
	s.owners = s.lan.Watch(s.T, s.address)
	for _, m := range owners {
		m.holdfast.Stop(s.T)
		m.reconfigure("0.0.0.0:6379", "[::]:6379", "[10.78.0.100]", `["fd00:78::100"]`, "[10.78.0.11, 10.78.0.12]", `["fd00:78::11", "fd00:78::12"]`,
			"router_id:", "version: 3\n    router_id:")
	}
	for _, m := range owners {
		m.startHoldfast()
		s.owners.Await(s.T, owners[0].Name)
		s.until(m.Name+" is ready", m.ready)
	}
}

// All clients go to the other node and back, whether few or many, over IPv4 or IPv6, and whether or not the
// nodes forward packets, as routers do.
func TestClientsGoThereAndBack(t *testing.T) {
	times, sizes, families := 1, []int{50}, []string{"IPv6"} // TestClientsGoAlong has the other
	if n := movesWanted(); n > 0 {
		times, sizes, families = n, []int{1, 200, 2000}, []string{"IPv4", "IPv6"}
	}
	for _, family := range families {
		t.Run(family, func(t *testing.T) {
			s, n1, n2 := companions(t)
			if family == "IPv6" {
				s.overIPv6(n1, n2)
			}
			for _, forwards := range []string{"0", "1"} {
				for _, m := range []*machine{n1, n2} {
					s.must(m.Inside(func() error {
						return os.WriteFile(map[string]string{"IPv4": "/proc/sys/net/ipv4/ip_forward", "IPv6": "/proc/sys/net/ipv6/conf/all/forwarding"}[family], []byte(forwards), 0o644)
					}))
				}
				for _, size := range sizes {
					c, begun, longest := s.gather(size), time.Now(), time.Duration(0)
					c.goesOn()
					for range times {
						for _, from := range []*machine{n1, n2} {
							from.yield(fmt.Sprintf("has the addresses and %d clients", size))
							longest = max(longest, c.goesOn())
						}
					}
					t.Logf("forwarding %s, %d clients, %d times there and back: the longest wait was %v", forwards, size, times, longest)
					if two := s.owners.Two(begun); two > time.Second {
						t.Errorf("two machines owned the address for %v", two)
					}
					c.end()
				}
			}
		})
	}
}

// The other node dies while clients go there, each time a moment later. Either they go on, or their
// connections end, and never is a command executed twice or an answer lost. The address is there again soon.
func TestOtherNodeIsKilledOnTheWay(t *testing.T) {
	const most = 150 * time.Millisecond // for a move
	s, n1, n2 := companions(t)
	times := max(2, 2*movesWanted())
	c := s.gather(50)
	for i := range times {
		c.goesOn()
		at := most * time.Duration(i) / time.Duration(times)
		yields := n1.Start(t, exec.Command(s.program, "yield"))
		time.Sleep(at) // it is a moment that is tried, and not an event
		kill(&n2.holdfast)
		<-yields.Done()
		s.owners.Await(t, "n1")
		if strings.Contains(yields.Said(), "another move") {
			t.Errorf("it has asked itself: %s", yields.Said())
		}
		stay := c.settles()
		t.Logf("killed after %v: %d of %d clients go on; it said %s", at, stay, len(c.counts), strings.TrimSpace(yields.Said()))
		if stay < len(c.counts) {
			c.end()
			c = s.gather(len(c.counts))
		}
		n2.startHoldfast()
		s.until("n2 is ready", n2.ready)
	}
}

// settles waits until each client has counted on, or its connection has ended, and returns how many go on.
func (c *crowd) settles() (on int) {
	c.s.Helper()
	from := make([]int, len(c.counts))
	look := func(i int) (n int, fault error) {
		one := &c.counts[i]
		one.Lock()
		defer one.Unlock()
		if one.fault != nil && strings.Contains(one.fault.Error(), " and not ") {
			c.s.Fatal(one.fault)
		}
		return one.n, one.fault
	}
	for i := range from {
		from[i], _ = look(i)
	}
	c.s.until("every client goes on or has ended", func() error {
		on = 0
		for i := range from {
			switch n, fault := look(i); {
			case fault != nil:
			case n < from[i]+3:
				return fmt.Errorf("client %d stands still", i)
			default:
				on++
			}
		}
		return nil
	})
	return on
}
