package redistest

import (
	"fmt"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

const tempDirPrefix = "holdfast-redis-"

// tempDir is a temporary directory that contains a locked file. The kernel releases the lock when
// the owning process dies, which lets a later run detect stale directories.
type tempDir struct {
	path string
	lock *os.File
}

// newTempDir removes stale directories and creates a new one.
func newTempDir() (*tempDir, error) {
	removeStaleDirs()
	path, err := os.MkdirTemp("", tempDirPrefix)
	if err != nil {
		return nil, err
	}
	lock, err := lockFile(path, "making", os.O_CREATE)
	if err == nil {
		err = os.Rename(lock.Name(), filepath.Join(path, "lock")) // so that "lock" never exists unlocked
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

// removeStaleDirs removes the directories whose lock is free. It skips those without a lock file,
// which are still being created.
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
