package main

import (
	"errors"
	"fmt"
	"os/exec"
	"strings"
	"testing"

	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/rig"
)

// The wildcard address is bound inside the test's own network namespace.
func TestOpenListenerIsReported(t *testing.T) {
	t.Parallel()
	c := startCluster(t, redistest.Options{Namespaces: true})
	h := rig.New(t, rig.Options{Host: c.Endpoint(),
		Config: fmt.Sprintf("sentinel: {addresses: [%q]}\nlisteners: [{address: '0.0.0.0:6379', master: %s}]", c.SentinelAddrs()[0], c.MasterName())})
	const want = "0.0.0.0:6379 is reachable from the network (all addresses, IPv4 and IPv6) and requires no login"
	if err := h.Await(t.Context(), func() error {
		out, err := h.RunCommand(t.Context(), "status") // fails unless holdfast is ready
		if err == nil && !strings.Contains(out, want) {
			err = fmt.Errorf("the status is:\n%s", out)
		}
		return err
	}); err != nil {
		t.Fatal(err)
	}
	doctor, err := rig.StartProcess(c.Endpoint(), exec.Command(rig.Binary(t), "doctor", "-c", h.ConfigFile))
	if err != nil {
		t.Fatal(err)
	}
	var exit *exec.ExitError
	if err := doctor.Wait(); !errors.As(err, &exit) || exit.ExitCode() != exitAtRisk || !strings.Contains(doctor.Log(), want) {
		t.Errorf("doctor exited with %v:\n%s", err, doctor.Log())
	}
}
