//go:build sim

package sim

import (
	"context"
	"fmt"
	"net/netip"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/sim/simnet"
	"holdfast/proxy"
)

// As long as some clients keep getting their replies, a migration waits for the others. It gives up
// on them when none has become ready for 200 ms.
func TestMigrationWaitsWhileRepliesArrive(t *testing.T) {
	for interval, want := range map[time.Duration]int{150 * ms: 4, 250 * ms: 0} {
		t.Run(interval.String(), func(t *testing.T) {
			runScenario(t, config.Dedicated, func(s *scenario) {
				conns, p := s.dialMany(4), s.process()
				for i, c := range conns {
					s.delayNextCommand(c, time.Duration(i+1)*interval)
					c.send(fmt.Sprint("SET k", i, " v"))
				}
				s.net.Sleep(roundTrips)
				addrs := []netip.Addr{conns[0].socket.RemoteAddr().Addr()}
				var detached []proxy.Client
				s.call(func() {
					ctx, cancel := context.WithTimeout(p.ctx, time.Second)
					defer cancel()
					detached = p.proxy.DetachClientsAt(ctx, addrs, len(conns), nil)
					for _, c := range detached {
						if err := p.proxy.Adopt(c); err != nil {
							t.Error(err)
						}
					}
				})
				s.require(len(detached) == want, "%d clients could migrate, want %d", len(detached), want)
				for i, c := range conns {
					c.expect(replyOK)
					c.doExpect(fmt.Sprint("GET k", i), bulkReply("v"))
				}
			})
		})
	}
}

// delayNextCommand keeps the master from reading the upstream of c for d.
func (s *scenario) delayNextCommand(c *scriptedConn, d time.Duration) {
	var onNode *simnet.Socket
	p := s.process().sim
	onWrite := p.OnWrite
	p.OnWrite = func(socket *simnet.Socket, b []byte) {
		if onWrite(socket, b); string(b) == encodeCommands("GET marker") {
			onNode = socket.Peer()
		}
	}
	c.doExpect("GET marker", replyNull)
	p.OnWrite = onWrite
	s.require(onNode != nil, "%s has no upstream", c.name)
	onReady := onNode.OnReady
	onNode.OnReady = func() {}
	s.net.After(d, func() {
		onNode.OnReady = onReady
		onReady()
	})
}
