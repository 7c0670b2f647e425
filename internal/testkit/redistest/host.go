package redistest

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"runtime"
)

// Host is a network namespace with one address. A nil *Host is the network of this process. The
// namespace is unnamed and kept alive by a file descriptor, so the kernel removes it and its links
// however this process exits.
type Host struct {
	name string
	addr string // IPv4 address; "" for the router
	ns   *os.File
}

// NewHost creates an empty network namespace. The caller must Close it.
func NewHost(name string) (*Host, error) {
	restore, err := saveNamespace()
	if err != nil {
		return nil, err
	}
	var ns *os.File
	if err = newNamespace(); err == nil {
		ns, err = os.Open("/proc/thread-self/ns/net")
	}
	if err = errors.Join(err, restore()); err != nil {
		return nil, fmt.Errorf("namespace for %s: %w", name, err)
	}
	return &Host{name: name, ns: ns}, nil
}

// saveNamespace locks the goroutine to its thread and records the thread's network namespace.
// restore switches back to it and unlocks the thread. If that fails, the thread stays locked and
// exits with the goroutine, so no other goroutine runs in the wrong namespace.
func saveNamespace() (restore func() error, err error) {
	runtime.LockOSThread()
	original, err := os.Open("/proc/thread-self/ns/net")
	if err != nil {
		runtime.UnlockOSThread()
		return nil, err
	}
	return func() error {
		defer original.Close()
		if err := enterNamespace(original); err != nil {
			return fmt.Errorf("restore network namespace: %w", err)
		}
		runtime.UnlockOSThread()
		return nil
	}, nil
}

// InNamespace runs f on a thread inside the namespace. Sockets and processes that f creates stay in
// the namespace, but goroutines that f starts run outside it.
func (h *Host) InNamespace(f func() error) error {
	if h == nil {
		return f()
	}
	restore, err := saveNamespace()
	if err != nil {
		return err
	}
	if err := enterNamespace(h.ns); err != nil {
		return errors.Join(fmt.Errorf("enter %s: %w", h.name, err), restore())
	}
	return errors.Join(f(), restore())
}

// Addr returns the host's IP address, or 127.0.0.1 for a nil Host.
func (h *Host) Addr() string {
	if h == nil {
		return "127.0.0.1"
	}
	return h.addr
}

// String returns the host's name and the path of its namespace, as `nsenter --net=` expects it.
func (h *Host) String() string {
	if h == nil {
		return "this host"
	}
	return fmt.Sprintf("%s (/proc/%d/fd/%d)", h.name, os.Getpid(), h.ns.Fd())
}

// DialContext dials from inside the host. addr must contain a literal IP address. The method can be
// used as a go-redis Dialer.
func (h *Host) DialContext(ctx context.Context, network, addr string) (conn net.Conn, err error) {
	err = h.InNamespace(func() error {
		var d net.Dialer
		conn, err = d.DialContext(ctx, network, addr)
		return err
	})
	return conn, err
}

// Listen listens inside the host.
func (h *Host) Listen(network, addr string) (l net.Listener, err error) {
	err = h.InNamespace(func() error {
		l, err = net.Listen(network, addr)
		return err
	})
	return l, err
}

// Namespace returns the open file of the network namespace.
func (h *Host) Namespace() *os.File { return h.ns }

// Close releases the namespace. The kernel removes it when the last process in it exits.
func (h *Host) Close() {
	if h != nil {
		h.ns.Close()
	}
}
