//go:build sim

package sim

import (
	"strings"
	"testing"
	"time"
)

// The rest of a command that has been answered starts no wait, also if it is in the backlog.
func TestRestOfAnsweredCommandInBacklogStartsNoWait(t *testing.T) {
	const maxWait = 3 * time.Second
	runInBothModes(t, func(s *scenario) {
		c := s.dialMany(1)[0]
		s.fenceMaster()
		c.send("SET k " + strings.Repeat("x", 900<<10))
		c.expectNoReply(time.Second)
		s.abortFailover()
		s.killMaster() // the small buffers have let only the first part through
		c.expect("-MASTERDOWN the master was lost ")
		c.expectNoReply(time.Second)
		start := s.net.Now()
		c.doExpect("GET k", "-MASTERDOWN no master ")
		s.expectTimeout(start, maxWait)
	}, withMaxWait(maxWait), func(s *settings) { s.network.LoopBuffer = 4096 })
}
