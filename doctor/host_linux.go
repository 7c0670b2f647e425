package doctor

import (
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// enableFreeBind lets a socket bind an address that this machine does not have, as a listener on a
// virtual address does. The option applies to IPv6 sockets too, and needs no capability.
func enableFreeBind(_, _ string, c syscall.RawConn) (err error) {
	if controlErr := c.Control(func(fd uintptr) { err = unix.SetsockoptInt(int(fd), unix.SOL_IP, unix.IP_FREEBIND, 1) }); controlErr != nil {
		return controlErr
	}
	return os.NewSyscallError("setsockopt", err)
}
