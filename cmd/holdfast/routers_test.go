//go:build linux

package main

import (
	"strings"
	"testing"

	"holdfast/internal/redistest"
)

// elsewhere is a virtual address on an interface that this machine has not.
const elsewhere = good + "vip: [{name: redis, interface: nowhere7, addresses: [192.0.2.100], router_id: 51}]\n"

const noInterface = "vip redis: interface nowhere7 does not exist; there are lo"

// A configuration may be checked on another machine than it is for, so that what
// this one lacks is a warning.
func TestCheckLooksAtTheMachine(t *testing.T) {
	code, out, errOut := call(t, "check", "-c", write(t, elsewhere))
	if code != fine || !strings.Contains(out, "is fine") || !strings.Contains(errOut, "holdfast: on this machine and for this user, "+noInterface) {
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
	p := start(t, c, strings.TrimPrefix(elsewhere, good))
	p.awaitProbe(t, 200, "ready")
	p.log.await(t, "interface nowhere7 does not exist")
	p.dial(t).do(t, "SET k v", "+OK")
}
