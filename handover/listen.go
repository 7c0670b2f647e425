package handover

import (
	"context"
	"net"
	"os"
)

// Listen returns a listener for the inherited socket, and closes that file. If inherited is nil,
// Listen binds address with Multipath TCP disabled, because such connections cannot migrate (see
// Freeze).
func Listen(ctx context.Context, inherited *os.File, lc *net.ListenConfig, address string) (*net.TCPListener, error) {
	var ln net.Listener
	var err error
	if inherited != nil {
		defer inherited.Close()
		ln, err = net.FileListener(inherited)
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
