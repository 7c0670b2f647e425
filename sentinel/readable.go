//go:build !sim

package sentinel

import (
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// isReadable reports whether a read would return immediately. It uses RawSyscall because writers
// call it 200 times a second, and each system call that the scheduler knows about keeps the
// runtime's sysmon thread awake for a millisecond, which costs about 5% of total CPU.
func isReadable(fd uintptr) bool {
	var b [1]byte
	_, _, errno := syscall.RawSyscall6(syscall.SYS_RECVFROM, fd, uintptr(unsafe.Pointer(&b[0])), 1, unix.MSG_PEEK|unix.MSG_DONTWAIT, 0, 0)
	return errno != syscall.EAGAIN
}
