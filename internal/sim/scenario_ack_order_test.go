//go:build sim

package sim

import (
	"testing"
	"time"
)

// The second write is answered while the replica's acknowledgement of the first is on its way.
func TestEachWriteWaitsForItsOwnConfirmation(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		a, b := s.dialChecked(0, 0), s.dialChecked(0, 0)
		a.do(a.overwrite)
		s.setLag(s.second, 200*ms, time.Second)
		a.send(a.overwrite)
		s.net.Sleep(300 * ms)
		run := b.do(b.overwrite)[0].answeredBy
		s.require(run != nil, "the write is not acknowledged")
		s.require(s.second.Has(run.Entry), "the replica lacks an acknowledged write")
	}, withListener("acknowledge: 1"))
}
