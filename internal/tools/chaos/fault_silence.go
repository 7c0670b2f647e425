package chaos

import (
	"context"
	"fmt"

	"holdfast/internal/testkit/redistest"
)

const (
	maxMeanErrors       = 3  // for each run of a silence
	minErrorFreePercent = 80 // of the runs with check_master: idle
)

// silence is a master that stops without closing its connections, while it gets 200 writes a second.
type silence struct {
	dead        bool // its machine is gone; otherwise the process is frozen
	multiplexed bool // one connection has all writes; otherwise a pool
	idle        bool // check_master: idle
}

func (s silence) fault() Fault {
	f := Fault{Name: "silent-frozen", Title: "master frozen", HoldfastOnly: true, OnRequest: true, MaxMeanErrors: maxMeanErrors, inject: s.inject}
	if s.dead {
		f.Name, f.Title, f.NeedsNamespaces = "silent-dead", "master's machine dead", true
	}
	if s.multiplexed {
		f.Name, f.Title, f.addClients = f.Name+"-mux", f.Title+", one multiplexed client", (*workload).addMultiplexer
	} else {
		f.Name, f.Title, f.addClients = f.Name+"-pool", f.Title+", a pool", (*workload).addPool
	}
	if s.idle {
		f.Name, f.Title = f.Name+"-idle", f.Title+", check_master: idle"
		f.holdfast.checkMaster, f.MinErrorFreePercent = "idle", minErrorFreePercent
	}
	return f
}

func (s silence) inject(ctx context.Context, inj *injector) error {
	old, err := inj.awaitVerifiedMaster(ctx)
	if err != nil {
		return err
	}
	defer old.Kill()
	if s.dead {
		err = inj.Partition(redistest.Hosts(old), nil)
	} else {
		err = old.Freeze()
	}
	if err != nil {
		return err
	}
	inj.recordEvent("silenced %s", old.Name)
	_, err = inj.awaitNewMaster(ctx, old)
	return err
}

// checkErrorRate describes the errors of all runs, and compares them with the fault's limits. summary
// is empty if it has none.
func (r Result) checkErrorRate() (summary string, ok bool) {
	f, runs := r.Fault, len(r.Reports)
	if f.MaxMeanErrors == 0 || runs == 0 {
		return "", true
	}
	errors, errorFree := 0, 0
	for _, rep := range r.Reports {
		if errors += rep.Uncertain; rep.Uncertain == 0 { // any other error fails its run
			errorFree++
		}
	}
	summary = fmt.Sprintf("%s: %.1f errors on average (limit %d), none in %d of %d runs", f.Name, float64(errors)/float64(runs), f.MaxMeanErrors, errorFree, runs)
	if f.MinErrorFreePercent > 0 {
		summary += fmt.Sprintf(" (at least %d%%)", f.MinErrorFreePercent)
	}
	return summary + "\n", errors <= f.MaxMeanErrors*runs && 100*errorFree >= f.MinErrorFreePercent*runs
}
