//go:build sim

package sim

import (
	"testing"

	"holdfast/config"
	"holdfast/internal/sim/redismodel"
)

func TestRestartedMasterIsComparedWithHiddenReplica(t *testing.T) {
	runScenario(t, config.Shared, func(s *scenario) {
		s.keepWriting(0)
		s.net.Sleep(recoveryTime)
		s.net.Partition(s.first.Host, s.nodes[2].Host) // so that only the hidden replica keeps the data
		s.killNode(s.second, ms, redismodel.Empty)
		s.killNode(s.first, 100*ms, redismodel.Empty)
		s.net.Sleep(2 * recoveryTime)
		s.require(!s.process().view().Serving(), "the empty master is served")
		s.net.Heal()
		s.awaitServing(s.first)
	}, withRequests, withPreferredHiddenReplica)
}
