package redistest

import (
	"fmt"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

const tempDirPrefix = "holdfast-redis-"

// tempDir is a temporary directory with a locked file in it. The kernel drops the
// lock when its owner dies, which is how a later run knows what was left behind.
type tempDir struct {
	path string
	lock *os.File
}

// newTempDir makes a directory, after it removed those of owners that are gone.
func newTempDir() (*tempDir, error) {
	removeStaleDirs()
	path, err := os.MkdirTemp("", tempDirPrefix)
	if err != nil {
		return nil, err
	}
	lock, err := lockFile(path, "making", os.O_CREATE)
	if err == nil {
		err = os.Rename(lock.Name(), filepath.Join(path, "lock")) // so it is never there without its lock
	}
	if err != nil {
		os.RemoveAll(path)
		return nil, fmt.Errorf("lock %s: %w", path, err)
	}
	return &tempDir{path: path, lock: lock}, nil
}

func lockFile(path, name string, flag int) (*os.File, error) {
	f, err := os.OpenFile(filepath.Join(path, name), os.O_RDWR|flag, 0o600)
	if err != nil {
		return nil, err
	}
	if err := unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		f.Close()
		return nil, err
	}
	return f, nil
}

// removeStaleDirs removes the directories whose lock nobody holds. One without a lock
// file is being made just now: it is left alone.
func removeStaleDirs() {
	paths, _ := filepath.Glob(filepath.Join(os.TempDir(), tempDirPrefix+"*"))
	for _, path := range paths {
		if lock, err := lockFile(path, "lock", 0); err == nil {
			os.RemoveAll(path)
			lock.Close()
		}
	}
}

func (d *tempDir) remove() error {
	defer d.lock.Close()
	return os.RemoveAll(d.path)
}
