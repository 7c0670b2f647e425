package vip

import (
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"syscall"

	"golang.org/x/sys/unix"
)

// helperName is the name under which this program starts itself to become a notify command.
//
// While a Go program starts another one, all of its goroutines may have to wait until the kernel
// has opened the other's file. A busy disk, an unreachable file server or a virus scanner would
// thus stop the loops that serve clients, and the router until it has lost its lease. So
// holdfast starts its own program again, whose file is in use already, and the new process opens
// the command's file.
const helperName = "holdfast-notify"

// helperNameWithCaps is the same for a command that keeps holdfast's capabilities.
const helperNameWithCaps = helperName + "-capable"

// Launched turns this process into a notify command if it was started as one, and returns
// otherwise. A program that runs routers must call it before anything else.
func Launched() {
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
	os.Exit(127) // as a shell does
}

// dropCapabilities removes all capabilities from the program that this thread executes next.
// Holdfast needs them for advertisements and addresses; a command, and any process that it
// leaves running, does not. A command that runs as root loses them only if root may drop them
// (CAP_SETPCAP).
func dropCapabilities() {
	runtime.LockOSThread() // capabilities belong to the thread
	_ = unix.Prctl(unix.PR_CAP_AMBIENT, unix.PR_CAP_AMBIENT_CLEAR_ALL, 0, 0, 0)
	for c := range uintptr(unix.CAP_LAST_CAP + 1) {
		_ = unix.Prctl(unix.PR_CAPBSET_DROP, c, 0, 0, 0)
	}
	var none [2]unix.CapUserData
	_ = unix.Capset(&unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, &none[0])
}
