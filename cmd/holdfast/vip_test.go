//go:build linux

package main

import (
	"strings"
	"testing"

	"holdfast/internal/testkit/redistest"
)

// missingInterfaceConfig has a virtual address on an interface that does not exist.
const missingInterfaceConfig = validConfig + "vip: [{name: redis, interface: nowhere7, addresses: [192.0.2.100], router_id: 51}]\n"

const missingInterfaceError = "vip redis: interface nowhere7 does not exist; available interfaces: lo"

// A configuration may be checked on a different machine from the one it is for, so a missing
// interface is only a warning.
func TestCheckWarnsAboutMissingInterface(t *testing.T) {
	code, out, errOut := runCLI(t, "check", "-c", writeTempFile(t, missingInterfaceConfig))
	if code != exitOK || !strings.Contains(out, "is valid") || !strings.Contains(errOut, "holdfast: on this machine and for this user, "+missingInterfaceError) {
		t.Errorf("exit code %d\nstdout: %s\nstderr: %s", code, out, errOut)
	}
}

// A missing interface does not prevent serving clients on other interfaces.
func TestClientsAreServedIfVIPInterfaceIsMissing(t *testing.T) {
	redistest.RequireRoot(t) // for CAP_NET_ADMIN
	if testing.Short() {
		t.Skip("starts processes")
	}
	c := redistest.New(t, redistest.Options{Sentinels: 1})
	p := startProcess(t, c, strings.TrimPrefix(missingInterfaceConfig, validConfig))
	p.awaitReadyz(t, 200, "ready")
	p.log.await(t, "interface nowhere7 does not exist")
	p.dial(t).expect(t, "SET k v", "+OK")
}
