package doctor

import (
	"testing"

	"holdfast/internal/testkit/redistest"
)

func TestRDBOnlyPersistenceIsReported(t *testing.T) {
	t.Parallel()
	d := deploy(t, redistest.Options{Sentinels: 1, Args: []string{"--save", "3600 1"}})
	d.waitForTroubles("restart-loses " + d.Nodes[0].Addr)
}
