//go:build sim

package sim

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"holdfast/internal/sim/redismodel"
)

// The stop hook of Bitnami's chart pauses writes, asks for a failover, and then stops the node.
func TestWritesPausedBeforeFailoverAreResent(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		writers := s.dialMany(20)
		s.onNode(s.first, "CLIENT PAUSE 22000 WRITE")
		for _, c := range writers {
			c.send("INCR n")
			c.expectNoReply(10 * ms) // so that they use several shared upstreams
		}
		s.fenceMaster()
		s.finishFailover()
		s.first.Kill()
		for _, c := range writers {
			c.expect(":")
		}
		writers[0].doExpect("GET n", bulkReply("20"))
	})
}

// The pause ends at each step of holdfast's exchange with the node, and the failover is aborted.
func TestPausedWriteNeverRunsTwice(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		writers := s.dialMany(3)
		newestConn := func() *redismodel.Conn { conns := s.first.Conns(); return conns[len(conns)-1] }
		const steps = 16
		for step := range steps {
			key := fmt.Sprint("n", step)
			admin := s.dialAddress(s.first.Addr())
			admin.doExpect("CLIENT PAUSE 22000 WRITE", replyOK)
			for _, c := range writers {
				c.send("INCR " + key)
			}
			s.net.Sleep(roundTrips)
			s.fenceMaster()
			before := newestConn().ID
			s.await("holdfast's connection", func() bool { return newestConn().ID > before && newestConn().Name == "holdfast-own" })
			s.net.Sleep(time.Duration(step) * 40 * time.Microsecond)
			admin.doExpect("CLIENT UNPAUSE", replyOK)
			s.net.Sleep(tick)
			s.abortFailover()
			for _, c := range writers {
				reply := c.read()
				s.require(reply[0] == ':' || strings.HasPrefix(reply, "-UNCERTAIN "), "got %q", reply)
			}
			admin.doExpect("GET "+key, bulkReply("3"))
		}
		resent := int(s.counters().Resent)
		s.require(0 < resent && resent < steps*len(writers), "%d writes were resent, want the steps to cover both outcomes", resent)
	})
}
