package daemon

import (
	"os"

	"golang.org/x/sys/unix"
)

// newMemoryFile returns a file that needs no writable directory.
func newMemoryFile(name string) (*os.File, error) {
	fd, err := unix.MemfdCreate(name, unix.MFD_CLOEXEC)
	if err != nil {
		return nil, os.NewSyscallError("memfd_create", err)
	}
	return os.NewFile(uintptr(fd), name), nil
}
