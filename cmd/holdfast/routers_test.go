//go:build linux

package main

import (
	"strings"
	"testing"

	"holdfast/internal/redistest"
)

// missingInterfaceConfig is a virtual address on an interface that this machine has not.
const missingInterfaceConfig = validConfig + "vip: [{name: redis, interface: nowhere7, addresses: [192.0.2.100], router_id: 51}]\n"

const missingInterfaceError = "vip redis: interface nowhere7 does not exist; there are lo"

// A configuration may be checked on another machine than it is for, so that what
// this one lacks is a warning.
func TestCheckWarnsAboutMissingInterface(t *testing.T) {
	code, out, errOut := runCLI(t, "check", "-c", writeTempFile(t, missingInterfaceConfig))
	if code != exitOK || !strings.Contains(out, "is fine") || !strings.Contains(errOut, "holdfast: on this machine and for this user, "+missingInterfaceError) {
		t.Errorf("%d\n%s\n%s", code, out, errOut)
	}
}

// An interface that is not there yet keeps nobody from being served on the others.
func TestRunWithoutTheInterface(t *testing.T) {
	redistest.NeedRoot(t) // for CAP_NET_ADMIN
	if testing.Short() {
		t.Skip("starts processes")
	}
	c := redistest.New(t, redistest.Options{Sentinels: 1})
	p := startProcess(t, c, strings.TrimPrefix(missingInterfaceConfig, validConfig))
	p.awaitReadyz(t, 200, "ready")
	p.log.await(t, "interface nowhere7 does not exist")
	p.dial(t).expect(t, "SET k v", "+OK")
}
