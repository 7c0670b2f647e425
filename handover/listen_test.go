package handover

import (
	"net"
	"sync"
	"testing"

	"golang.org/x/sys/unix"
)

// The previous owner may still accept on the socket, with a system call that must not block.
func TestInheritedSocketStaysNonBlocking(t *testing.T) {
	old, err := Listen(t.Context(), nil, new(net.ListenConfig), "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer old.Close()
	raw, err := old.SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan struct{})
	var observer sync.WaitGroup
	defer observer.Wait()
	defer close(done)
	observer.Go(func() {
		raw.Control(func(fd uintptr) {
			for {
				if flags, err := unix.FcntlInt(fd, unix.F_GETFL, 0); err != nil || flags&unix.O_NONBLOCK == 0 {
					t.Errorf("the socket is in blocking mode: flags %#x, error %v", flags, err)
					return
				}
				select {
				case <-done:
					return
				default:
				}
			}
		})
	})
	for range 2000 {
		next, err := Listen(t.Context(), DupListener(old), nil, "")
		if err != nil {
			t.Fatal(err)
		}
		next.Close()
	}
}
