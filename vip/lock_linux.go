package vip

import (
	"errors"
	"fmt"
	"net/netip"

	"golang.org/x/sys/unix"
)

// instanceLock keeps other processes on this machine from using the same VRRP instance or its
// addresses. Without it, each would remove the other's addresses as leftovers. The lock consists of
// one abstract Unix socket per name, so it needs no file and the kernel releases it however the
// process exits.
type instanceLock struct {
	sockets []int // empty if not locked
	ifIndex int
}

// acquire locks the instance and its addresses on the interface. It reports whether the lock was
// newly acquired.
func (l *instanceLock) acquire(ifIndex, routerID int, addresses []netip.Addr) (acquired bool, err error) {
	if l.locked() && l.ifIndex == ifIndex {
		return false, nil
	}
	l.release()
	err = l.lockName(fmt.Sprintf("@holdfast-vrrp-%d-%d-%d", ifIndex, familyOf(addresses[0]), routerID),
		fmt.Sprintf("uses router_id %d on the same interface", routerID))
	for _, ip := range addresses {
		if err == nil {
			err = l.lockName(fmt.Sprintf("@holdfast-vip-%d-%v", ifIndex, ip), fmt.Sprintf("uses the address %v with a different router_id", ip))
		}
	}
	if err != nil {
		l.release()
		return false, err
	}
	l.ifIndex = ifIndex
	return true, nil
}

// locked reports whether this process has the lock. If not, the addresses may belong to another
// process.
func (l *instanceLock) locked() bool { return len(l.sockets) > 0 }

// lockName locks one name. If another holdfast process has it, the error ends with conflict, which
// describes that process.
func (l *instanceLock) lockName(name, conflict string) error {
	fd, err := unix.Socket(unix.AF_UNIX, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("open socket for the instance lock: %w", err)
	}
	l.sockets = append(l.sockets, fd)
	switch err := unix.Bind(fd, &unix.SockaddrUnix{Name: name}); {
	case errors.Is(err, unix.EADDRINUSE):
		return errors.New("another holdfast process on this machine " + conflict)
	case err != nil:
		return fmt.Errorf("acquire instance lock %s: %w", name, err)
	}
	return nil
}

func (l *instanceLock) release() {
	for _, fd := range l.sockets {
		unix.Close(fd)
	}
	l.sockets = nil
}
