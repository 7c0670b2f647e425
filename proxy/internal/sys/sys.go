// Package sys contains the system calls of the data path. With the build tag sim, they work on the
// simulator's network instead. A build tag keeps interface calls off the hot path.
package sys

import (
	"net"
	"syscall"
)

// DupConn duplicates c's descriptor for use outside the Go runtime. Closing c afterwards removes
// the original from the runtime's poller and leaves the duplicate open.
func DupConn(c net.Conn) (fd int, err error) {
	raw, err := c.(syscall.Conn).SyscallConn()
	if err != nil {
		return -1, err
	}
	fd = -1
	if cerr := raw.Control(func(f uintptr) { fd, err = Dup(int(f)) }); cerr != nil {
		return -1, cerr
	}
	return fd, err
}
