// Package handover connects an old and a new process on the same machine (Line), and two nodes that
// migrate clients between them (Channel, Socket). It transports messages and file descriptors;
// packages daemon, peer and proxy define their meaning.
//
// A Line is a Unix socket pair. The new process inherits one end, so no other process can connect
// to it.
package handover

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"syscall"
	"time"
)

// Frame is one message on a Line.
type Frame struct {
	Kind    byte
	Payload []byte
	Files   []int // descriptors; the receiver owns its copies, the sender keeps its own
}

const (
	headerSize = 8 // kind, number of descriptors, two unused bytes, payload size
	// maxFiles is the maximum number of descriptors in a frame. No client needs that many.
	maxFiles = 8
	// maxPayload is the maximum size of a payload in bytes.
	maxPayload = 1 << 30
)

// Line is one end of the socket pair between two processes. One goroutine may send while another
// receives.
type Line struct{ conn *net.UnixConn }

// Pair returns this process's end of a new Line, and the other end as a file for the new process to
// inherit. The caller must close both.
func Pair() (*Line, *os.File, error) {
	syscall.ForkLock.RLock()
	fds, err := syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_STREAM, 0)
	if err == nil {
		syscall.CloseOnExec(fds[0])
		syscall.CloseOnExec(fds[1])
	}
	syscall.ForkLock.RUnlock()
	if err != nil {
		return nil, nil, os.NewSyscallError("socketpair", err)
	}
	peerFile := os.NewFile(uintptr(fds[1]), "successor")
	l, err := Open(os.NewFile(uintptr(fds[0]), "predecessor"))
	if err != nil {
		peerFile.Close()
		return nil, nil, err
	}
	return l, peerFile, nil
}

// Open returns the Line for an inherited file, and closes the file.
func Open(f *os.File) (*Line, error) {
	defer f.Close()
	c, err := net.FileConn(f)
	if err != nil {
		return nil, err
	}
	u, ok := c.(*net.UnixConn)
	if !ok {
		c.Close()
		return nil, errors.New("the inherited descriptor is not a Unix socket")
	}
	return &Line{u}, nil
}

// Close closes the line. The other end then receives io.EOF.
func (l *Line) Close() error { return l.conn.Close() }

// SetTimeout sets one deadline, d from now, for all further messages. Zero removes the deadline.
func (l *Line) SetTimeout(d time.Duration) {
	var deadline time.Time
	if d > 0 {
		deadline = time.Now().Add(d)
	}
	l.conn.SetDeadline(deadline)
}

// Send writes a frame. It does not wait for the other end to receive it.
func (l *Line) Send(f Frame) error {
	if len(f.Files) > maxFiles || len(f.Payload) > maxPayload {
		return fmt.Errorf("handover frame too large (descriptors: %d, bytes: %d)", len(f.Files), len(f.Payload))
	}
	buf := make([]byte, headerSize, headerSize+len(f.Payload))
	buf[0], buf[1] = f.Kind, byte(len(f.Files))
	binary.BigEndian.PutUint32(buf[4:], uint32(len(f.Payload)))
	buf = append(buf, f.Payload...) // a single write wakes the other end only once
	var rights []byte
	if len(f.Files) > 0 {
		rights = syscall.UnixRights(f.Files...)
	}
	n, _, err := l.conn.WriteMsgUnix(buf, rights, nil)
	if err == nil && n < len(buf) {
		_, err = l.conn.Write(buf[n:])
	}
	return err
}

// Receive waits for a frame. The error is io.EOF if the other end is closed.
func (l *Line) Receive() (Frame, error) {
	head := make([]byte, headerSize)
	oob := make([]byte, syscall.CmsgSpace(4*maxFiles))
	n, oobLen, flags, _, err := l.conn.ReadMsgUnix(head, oob)
	switch {
	case errors.Is(err, io.EOF) || err == nil && n == 0:
		return Frame{}, io.EOF
	case err != nil:
		return Frame{}, err
	}
	f := Frame{Kind: head[0], Files: parseDescriptors(oob[:oobLen])}
	if n < headerSize {
		if _, err = io.ReadFull(l.conn, head[n:]); err != nil {
			return f.dropWithError(err)
		}
	}
	size := binary.BigEndian.Uint32(head[4:])
	if flags&syscall.MSG_CTRUNC != 0 || len(f.Files) != int(head[1]) || size > maxPayload {
		return f.dropWithError(fmt.Errorf("invalid handover frame: received %d of %d descriptors, payload of %d bytes; the limit of open files may have been reached", len(f.Files), head[1], size))
	}
	f.Payload = make([]byte, size)
	if _, err = io.ReadFull(l.conn, f.Payload); err != nil {
		return f.dropWithError(err)
	}
	return f, nil
}

// Drop closes the descriptors of an unwanted frame.
func (f Frame) Drop() {
	for _, fd := range f.Files {
		syscall.Close(fd)
	}
}

func (f Frame) dropWithError(err error) (Frame, error) {
	f.Drop()
	return Frame{}, err
}

func parseDescriptors(control []byte) (descriptors []int) {
	messages, err := syscall.ParseSocketControlMessage(control)
	if err != nil {
		return nil
	}
	for i := range messages {
		if fds, err := syscall.ParseUnixRights(&messages[i]); err == nil {
			descriptors = append(descriptors, fds...)
		}
	}
	return descriptors
}
