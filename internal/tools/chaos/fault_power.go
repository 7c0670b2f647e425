package chaos

import (
	"context"
	"math/rand/v2"
	"time"
)

// powerFailure returns a crash in which the replication data in flight is dropped, as when the master's
// machine loses power. Only "acknowledge: master" may lose writes.
func powerFailure(name, acknowledge string) Fault {
	return Fault{Name: name, Title: "master killed or frozen, replicas 20 to 50 ms behind, acknowledge: " + acknowledge,
		HoldfastOnly: true, OnRequest: true, NeedsTwoReplicas: true, MustLose: acknowledge == "master", Confirmed: acknowledge != "master",
		lag: randomLag, writersOnly: true, holdfast: holdfastSettings{acknowledge: acknowledge}, inject: injectPowerFailure}
}

func randomLag() time.Duration { return 20*time.Millisecond + rand.N(30*time.Millisecond) }

// injectPowerFailure kills the master in odd runs. In the others it freezes the master, whose connections
// then stay open until after the failover.
func injectPowerFailure(ctx context.Context, inj *injector) error {
	old, err := inj.awaitVerifiedMaster(ctx)
	if err != nil {
		return err
	}
	old.CutReplication()
	if inj.run%2 == 1 {
		old.Kill()
		inj.recordEvent("killed %s", old.Name)
	} else {
		if err := old.Freeze(); err != nil {
			return err
		}
		defer old.Kill()
		inj.recordEvent("froze %s", old.Name)
	}
	_, err = inj.awaitNewMaster(ctx, old)
	return err
}
