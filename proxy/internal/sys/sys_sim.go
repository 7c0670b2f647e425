//go:build sim

package sys

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"os"
	"syscall"
	"time"

	"holdfast/internal/sim/simnet"
)

// The names in this file are documented in the files for Linux.

const (
	EventRead       = simnet.In | simnet.ReadHup | simnet.Hup | simnet.Err
	EventWrite      = simnet.Out | simnet.Hup | simnet.Err
	EventPeerClosed = simnet.ReadHup | simnet.Hup | simnet.Err
	EventHangup     = simnet.Hup | simnet.Err
)

type Event = simnet.Event

type Poller struct{ *simnet.Poller }

func NewPoller() (*Poller, error)         { return &Poller{simnet.NewPoller()}, nil }
func (p *Poller) AddEventFD(fd int) error { return p.Add(fd, 0) }
func (*Poller) Close()                    {}

func NewEventFD() (int, error) { return simnet.NewEventFD(), nil }
func SignalEventFD(fd int)     { simnet.SetEventFD(fd, true) }
func ResetEventFD(fd int)      { simnet.SetEventFD(fd, false) }

func Read(fd int, b []byte) (int, syscall.Errno)  { return simnet.Read(fd, b) }
func Write(fd int, b []byte) (int, syscall.Errno) { return simnet.Write(fd, b) }
func Writable(fd int) bool                        { return simnet.Writable(fd) }
func PeerClosed(fd int) bool                      { return simnet.PeerClosed(fd) }
func Dup(fd int) (int, error)                     { return simnet.Dup(fd), nil }
func Close(fd int)                                { simnet.Close(fd) }
func FileConn(fd int) (net.Conn, error)           { return simnet.FileConn(fd), nil }
func UnreadBytes(fd int) int                      { return simnet.UnreadBytes(fd) }
func UnackedBytes(fd int) int                     { return simnet.UnackedBytes(fd) }
func Retransmits(fd int) int                      { return simnet.Retransmits(fd) }
func ResetOnClose(fd int)                         { simnet.ResetOnClose(fd) }
func ShutdownWrite(fd int)                        { simnet.ShutdownWrite(fd) }
func SetUserTimeout(fd int, d time.Duration)      { simnet.SetUserTimeout(fd, d) }
func GrowSendBuffer(int)                          {}
func SetClientOptions(int)                        {}
func OpenFileLimit() int64                        { return 65536 }

func SocketPair() (localFD, peerFD int, err error) {
	localFD, peerFD = simnet.SocketPair()
	return localFD, peerFD, nil
}

func Established(fd int) bool { return PeerAddress(fd).IsValid() }

func LocalAddress(fd int) netip.AddrPort {
	local, _ := simnet.Addresses(fd)
	return local
}

func PeerAddress(fd int) netip.AddrPort {
	_, remote := simnet.Addresses(fd)
	return remote
}

type Listener struct{ *simnet.Listener }

func Listen(_ context.Context, _ *os.File, address string, _ bool) (*Listener, error) {
	l, err := simnet.Listen(address)
	return &Listener{l}, err
}

func (l *Listener) Accept() (int, netip.Addr, error) {
	fd, err := l.Listener.Accept()
	if err != nil {
		return fd, netip.Addr{}, err
	}
	return fd, PeerAddress(fd).Addr(), nil
}

// File is not needed for a simulated reload, because Listen shares the socket of a bound address.
func (*Listener) File() (*os.File, error) { return nil, errors.ErrUnsupported }
