package vip

import (
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"syscall"

	"golang.org/x/sys/unix"
)

// helperName is the argv[0] with which holdfast re-executes itself to run a notify command.
//
// While a Go program starts a child, all of its goroutines may block until the kernel has opened
// the child's binary. A busy disk, an unreachable file server or a virus scanner could thus stall
// the event loops, and stall the router until its lease expires. So holdfast starts its own binary,
// which is already in use, and that helper process execs the command.
const helperName = "holdfast-notify"

// helperNameWithCaps is like helperName, for a command that keeps holdfast's capabilities.
const helperNameWithCaps = helperName + "-capable"

// ExecIfNotifyHelper execs the notify command if this process was started as a notify helper, and
// returns otherwise. A program that runs routers must call it before anything else.
func ExecIfNotifyHelper() {
	if len(os.Args) < 2 || os.Args[0] != helperName && os.Args[0] != helperNameWithCaps {
		return
	}
	if os.Args[0] == helperName {
		dropCapabilities()
	}
	path, err := exec.LookPath(os.Args[1])
	if err == nil {
		err = syscall.Exec(path, os.Args[1:], os.Environ())
	}
	fmt.Fprintf(os.Stderr, "%s: %v\n", os.Args[1], err)
	os.Exit(127) // the shell's exit code for a command that is not found
}

// dropCapabilities removes all capabilities from the program that this thread executes next.
// Holdfast needs them for adverts and addresses; a notify command and its children do not. A
// command that runs as root loses them only if the process has CAP_SETPCAP.
func dropCapabilities() {
	runtime.LockOSThread() // capabilities belong to the thread
	_ = unix.Prctl(unix.PR_CAP_AMBIENT, unix.PR_CAP_AMBIENT_CLEAR_ALL, 0, 0, 0)
	for c := range uintptr(unix.CAP_LAST_CAP + 1) {
		_ = unix.Prctl(unix.PR_CAPBSET_DROP, c, 0, 0, 0)
	}
	var none [2]unix.CapUserData
	_ = unix.Capset(&unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, &none[0])
}
