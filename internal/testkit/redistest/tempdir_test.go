package redistest

import (
	"sync"
	"testing"
)

// A directory that is still being created must not be removed as stale.
func TestConcurrentTempDirs(t *testing.T) {
	t.Setenv("TMPDIR", t.TempDir())
	var wg sync.WaitGroup
	for range 8 {
		wg.Go(func() {
			for range 200 {
				d, err := newTempDir()
				if err == nil {
					err = d.remove()
				}
				if err != nil {
					t.Error(err)
				}
			}
		})
	}
	wg.Wait()
}
