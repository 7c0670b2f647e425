package daemon

import "syscall"

// becomeSubreaper makes this process the parent of its orphaned descendants. See
// PR_SET_CHILD_SUBREAPER in prctl(2).
func becomeSubreaper() { syscall.RawSyscall(syscall.SYS_PRCTL, 36, 1, 0) }
