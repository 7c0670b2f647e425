package main

import (
	"os"
	"strings"
	"testing"

	"holdfast/internal/testkit/respclient"
	"holdfast/internal/testkit/suite"
)

// startEnvWithout gives holdfast a user that lacks some rights.
func startEnvWithout(t *testing.T, denied ...string) *switchoverEnv {
	user := append([]string{"--user", "holdfast", "on", ">secret", "~*", "&*", "+@all"}, denied...)
	return startEnvWithNodeArgs(t, "redis: {username: holdfast, password: secret}\n", user...)
}

func (env *switchoverEnv) wantResult(args string, wantCode int, texts ...string) {
	env.t.Helper()
	code, output := env.switchover(strings.Fields(args)...)
	for _, text := range texts {
		if code != wantCode || !strings.Contains(output, text) {
			env.t.Errorf("switchover %s: exit code %d, want %d and %q", args, code, wantCode, text)
		}
	}
}

func TestSwitchoverWithoutRightsSaysWhatIsNotProtected(t *testing.T) {
	env := startEnvWithout(t, "-client|pause", "-pubsub", "-config|set")
	defer env.startWriter()()
	env.wantResult("--dry-run --fence-writers", exitFailure, "cannot fence writers", "NOPERM")
	env.wantResult("--dry-run --to "+env.Nodes[1].Addr, exitFailure, "cannot change replica-priority", "NOPERM")
	for _, args := range []string{"--dry-run", ""} {
		env.wantResult(args, exitOK, "+client|pause", "not protected", "could start a second failover")
	}
}

// The subscriptions stand for a holder whose machine has lost power.
func TestSwitchoverRespectsLease(t *testing.T) {
	suite.Slow(t)
	env := startEnvWithNodeArgs(t, "")
	for _, n := range env.Nodes[1:] {
		c, err := respclient.Dial(n.Addr, testTimeout)
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		c.SendRaw("SUBSCRIBE holdfast:failover\r\n")
		if _, err := c.Frame(); err != nil {
			t.Fatal(err)
		}
	}
	for _, args := range []string{"--dry-run", ""} {
		env.wantResult(args, exitFailure, "another switchover or failover request is in progress")
	}
	env.wantMasterUnchanged()
	env.wantResult("--if-local --timeout 10s", exitOK, "waiting for the failover that another holdfast is starting", "serving ")
}

// holdfast may not read masterauth, so only the result shows the mistake.
func TestSwitchoverFailsIfOldMasterDoesNotFollow(t *testing.T) {
	suite.Slow(t)
	env := startEnvWithout(t, "-config|get")
	mustDo(t, env.oldMaster, "CONFIG", "SET", "masterauth", "wrong")
	env.wantResult("", exitFailure, "is the new master, but the old master "+env.oldMaster.Addr+" does not follow")
}

func TestSwitchoverFailsIfWritesDoNotWork(t *testing.T) {
	suite.Slow(t)
	env := startEnvWithNodeArgs(t, "", "--min-replicas-to-write", "2")
	mustDo(t, env.oldMaster, "CONFIG", "SET", "masterauth", "wrong")
	env.wantResult("--force", exitFailure, "is the new master, but it refuses writes")
}

func TestSwitchoverFailsIfWritesCannotBeAcknowledged(t *testing.T) {
	suite.Slow(t)
	env := startEnvWithNodeArgs(t, "")
	env.process = newProcess(t, env.Cluster, "")
	text, err := os.ReadFile(env.file)
	if err != nil {
		t.Fatal(err)
	}
	env.file = writeTempFile(t, strings.Replace(string(text), "master: mymaster", "master: mymaster, acknowledge: 2", 1))
	env.start(t, nil)
	env.awaitReadyz(t, 200, "ready")
	for range 3 {
		env.log.await(t, "Sentinel connected")
	}
	mustDo(t, env.oldMaster, "CONFIG", "SET", "masterauth", "wrong")
	env.wantResult("--force --timeout 15s", exitFailure, "does not have the replicas that must acknowledge")
}
