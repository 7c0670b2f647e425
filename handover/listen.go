package handover

import (
	"cmp"
	"context"
	"net"
	"os"

	"golang.org/x/sys/unix"
)

// Listen returns a listener for the inherited socket, and closes that file. If inherited is nil,
// Listen binds address with Multipath TCP disabled, because such connections cannot migrate (see
// Freeze).
func Listen(ctx context.Context, inherited *os.File, lc *net.ListenConfig, address string) (*net.TCPListener, error) {
	var ln net.Listener
	var err error
	if inherited != nil {
		defer inherited.Close()
		ln, err = fileListener(inherited)
	} else {
		plain := *lc
		plain.SetMultipathTCP(false)
		ln, err = plain.Listen(ctx, "tcp", address)
	}
	if err != nil {
		return nil, err
	}
	return ln.(*net.TCPListener), nil
}

// fileListener is like net.FileListener, but never puts the socket into blocking mode. That would
// happen briefly with a file from DupListener, while the previous owner still accepts clients: its
// accept4 would block without the scheduler's knowledge, and the next garbage collection would hang.
func fileListener(f *os.File) (net.Listener, error) {
	raw, err := f.SyscallConn()
	if err != nil {
		return nil, err
	}
	var dup int
	var dupErr error
	err = raw.Control(func(fd uintptr) { dup, dupErr = unix.FcntlInt(fd, unix.F_DUPFD_CLOEXEC, 0) })
	if err = cmp.Or(err, os.NewSyscallError("fcntl", dupErr)); err != nil {
		return nil, err
	}
	plain := os.NewFile(uintptr(dup), f.Name()) // its Fd method leaves the mode alone
	defer plain.Close()
	return net.FileListener(plain)
}

// DupListener returns a duplicate of a listening socket, which the caller must close. It returns nil if ln
// is nil or cannot be duplicated.
func DupListener(ln *net.TCPListener) *os.File {
	if ln == nil {
		return nil
	}
	f, err := ln.File()
	if err != nil {
		return nil
	}
	return f
}
