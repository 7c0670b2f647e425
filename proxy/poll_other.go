//go:build !linux

package proxy

import (
	"errors"
	"net/netip"
	"syscall"
)

// The data path needs epoll. These stubs allow the rest of the program to be built and tested on
// other systems. New returns errNotLinux before any of them is used.
var errNotLinux = errors.New("holdfast's data path needs Linux (epoll)")

const (
	evRead       = 1
	evWrite      = 2
	evPeerClosed = 4
	evHangup     = 8
)

type event struct {
	Events  uint32
	Fd, Pad int32
}

type poller struct{}

func newPoller() (*poller, error)                          { return nil, errNotLinux }
func (*poller) wait(bool) []event                          { return nil }
func (*poller) add(int, uint32) error                      { return errNotLinux }
func (*poller) rearm(int, uint32)                          {}
func (*poller) remove(int)                                 {}
func (*poller) addEventFD(int) error                       { return errNotLinux }
func (*poller) close()                                     {}
func newEventFD() (int, error)                             { return -1, errNotLinux }
func signalEventFD(int)                                    {}
func resetEventFD(int)                                     {}
func rawAccept(int) (int, error)                           { return -1, errNotLinux }
func dupCloexec(int) (int, error)                          { return -1, errNotLinux }
func rawRead(int, []byte) (int, syscall.Errno)             { return 0, syscall.ENOSYS }
func rawWrite(int, []byte) (int, syscall.Errno)            { return 0, syscall.ENOSYS }
func closeFD(int)                                          {}
func unackedBytes(int) int                                 { return 0 }
func resetOnClose(int)                                     {}
func writable(int) bool                                    { return false }
func growSendBuffer(int)                                   {}
func setTCPUserTimeout(int)                                {}
func tcpRetransmits(int) int                               { return 0 }
func shutdownWrite(int)                                    {}
func enableFreeBind(string, string, syscall.RawConn) error { return errNotLinux }
func localAddress(int) netip.AddrPort                      { return netip.AddrPort{} }
func peerAddress(int) netip.AddrPort                       { return netip.AddrPort{} }
func socketPair() (int, int, error)                        { return -1, -1, errNotLinux }
func setClientSocketOptions(int)                           {}
