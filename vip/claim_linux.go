package vip

import (
	"errors"
	"fmt"
	"net/netip"

	"golang.org/x/sys/unix"
)

// instanceLock keeps other processes on this machine from using the same instance or its addresses.
// Otherwise each would remove the other's addresses as leftovers. The claim consists of abstract
// Unix sockets, one for each name. The kernel frees the names however the process ends, and no
// file is involved.
type instanceLock struct {
	sockets []int // empty: nothing is claimed
	ifIndex int   // of the interface
}

// acquire claims the instance and its addresses on the interface. It reports whether the claim is
// new.
func (l *instanceLock) acquire(ifIndex, routerID int, addresses []netip.Addr) (acquired bool, err error) {
	if l.locked() && l.ifIndex == ifIndex {
		return false, nil
	}
	l.release()
	err = l.lockName(fmt.Sprintf("@holdfast-vrrp-%d-%d-%d", ifIndex, familyOf(addresses[0]), routerID),
		fmt.Sprintf("runs router_id %d on the same interface", routerID))
	for _, ip := range addresses {
		if err == nil {
			err = l.lockName(fmt.Sprintf("@holdfast-vip-%d-%v", ifIndex, ip), fmt.Sprintf("has %v among its addresses, with another router_id", ip))
		}
	}
	if err != nil {
		l.release()
		return false, err
	}
	l.ifIndex = ifIndex
	return true, nil
}

// locked reports whether this process has claimed the instance. If not, its addresses may belong
// to another process.
func (l *instanceLock) locked() bool { return len(l.sockets) > 0 }

// lockName claims one name. If another holdfast has claimed it, the error says what that one does,
// in the words of other.
func (l *instanceLock) lockName(name, conflict string) error {
	fd, err := unix.Socket(unix.AF_UNIX, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("socket for the claim: %w", err)
	}
	l.sockets = append(l.sockets, fd)
	switch err := unix.Bind(fd, &unix.SockaddrUnix{Name: name}); {
	case errors.Is(err, unix.EADDRINUSE):
		return errors.New("another holdfast on this machine " + conflict)
	case err != nil:
		return fmt.Errorf("claim %s: %w", name, err)
	}
	return nil
}

func (l *instanceLock) release() {
	for _, fd := range l.sockets {
		unix.Close(fd)
	}
	l.sockets = nil
}
