package redistest

import (
	"sync"
	"testing"
)

// TestConcurrentTempDirs: who makes a directory is not taken for one that is gone.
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
