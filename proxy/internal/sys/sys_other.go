//go:build !linux && !sim

package sys

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"os"
	"syscall"
	"time"
)

// The data path needs epoll. These stubs allow the rest of the program to be built and tested on
// other systems. NewPoller returns errNotLinux before any of them is used.
var errNotLinux = errors.New("holdfast's data path needs Linux (epoll)")

const (
	EventRead       = 1
	EventWrite      = 2
	EventPeerClosed = 4
	EventHangup     = 8
)

type Event struct {
	Events  uint32
	Fd, Pad int32
}

type Poller struct{}

func NewPoller() (*Poller, error)            { return nil, errNotLinux }
func (*Poller) Wait(bool) []Event            { return nil }
func (*Poller) Add(int, uint32) error        { return errNotLinux }
func (*Poller) Rearm(int, uint32)            {}
func (*Poller) Remove(int)                   {}
func (*Poller) AddEventFD(int) error         { return errNotLinux }
func (*Poller) Close()                       {}
func NewEventFD() (int, error)               { return -1, errNotLinux }
func SignalEventFD(int)                      {}
func ResetEventFD(int)                       {}
func Dup(int) (int, error)                   { return -1, errNotLinux }
func Read(int, []byte) (int, syscall.Errno)  { return 0, syscall.ENOSYS }
func Write(int, []byte) (int, syscall.Errno) { return 0, syscall.ENOSYS }
func Close(int)                              {}
func UnreadBytes(int) int                    { return 0 }
func UnackedBytes(int) int                   { return 0 }
func ResetOnClose(int)                       {}
func Writable(int) bool                      { return false }
func PeerClosed(int) bool                    { return false }
func GrowSendBuffer(int)                     {}
func SetUserTimeout(int, time.Duration)      {}
func Retransmits(int) int                    { return 0 }
func ShutdownWrite(int)                      {}
func LocalAddress(int) netip.AddrPort        { return netip.AddrPort{} }
func PeerAddress(int) netip.AddrPort         { return netip.AddrPort{} }
func SocketPair() (int, int, error)          { return -1, -1, errNotLinux }
func SetClientOptions(int)                   {}
func FileConn(int) (net.Conn, error)         { return nil, errNotLinux }
func OpenFileLimit() int64                   { return 0 }

func Established(int) bool { return false }

type Listener struct{}

func Listen(context.Context, *os.File, string, bool) (*Listener, error) { return nil, errNotLinux }
func (*Listener) Addr() string                                          { return "" }
func (*Listener) File() (*os.File, error)                               { return nil, errNotLinux }
func (*Listener) Accept() (int, netip.Addr, error)                      { return -1, netip.Addr{}, errNotLinux }
func (*Listener) Close()                                                {}
