package main

import (
	"strings"
	"testing"

	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/suite"
)

func TestMasterThatReturnsAfterRequestIsDemoted(t *testing.T) {
	suite.Slow(t)
	for name, test := range map[string]struct{ right, logged string }{
		"paused":    {"+client|pause", "pausing its writes"},
		"forbidden": {"-client|pause", "writes that bypass holdfast are lost"},
	} {
		t.Run(name, func(t *testing.T) {
			env := startEnvWithNodeArgs(t, onCrashRequest+"redis: {username: holdfast, password: secret}\n",
				"--appendonly", "yes", "--user", "holdfast", "on", ">secret", "~*", "&*", "+@all", test.right)
			c := env.dial(t)
			env.writeReplicated(c, "1", "2")
			env.oldMaster.Kill()
			env.log.await(t, "master is available", `"epoch":1`)
			if code, stdout, stderr := runCLI(t, "reload", "-a", env.health); code != exitOK {
				t.Fatalf("reload: %s%s", stdout, stderr)
			}
			if err := env.oldMaster.Restart(t.Context(), redistest.KeepData); err != nil {
				t.Fatal(err)
			}
			env.log.await(t, test.logged)
			env.log.await(t, "holdfast made it a replica")
			_, err := env.oldMaster.Do(t.Context(), "SET", "direct", "1")
			if err != nil && !strings.Contains(err.Error(), "READONLY") { // the process before the reload may disconnect clients too
				_, err = env.oldMaster.Do(t.Context(), "SET", "direct", "1")
			}
			if err == nil || !strings.Contains(err.Error(), "READONLY") {
				t.Errorf("a direct write: %v, want READONLY", err)
			}
		})
	}
}
