package main

import "syscall"

// becomeSubreaper makes this process the parent of orphaned descendants (prctl(2),
// PR_SET_CHILD_SUBREAPER).
func becomeSubreaper() { syscall.RawSyscall(syscall.SYS_PRCTL, 36, 1, 0) }
