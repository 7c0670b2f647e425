package main

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"net/http"

	"holdfast/config"
	"holdfast/doctor"
	"holdfast/legible"
)

const aboutDoctor = `Asks the Sentinels and nodes of a configuration from this machine, and reports why
holdfast would fail here, now or with the next fault. It changes nothing, and works
without a running holdfast. Some troubles come with a command that solves them, or shows
their cause.

Exit code 0: nothing needs to be done; 1: clients would not be served; 4: they would,
but the next fault would cost clients or data, or anyone on the network could use Redis.`

// diagnose is the command doctor.
func diagnose(set *flag.FlagSet) action {
	file := set.String("c", "", fileFlag)
	raw := set.Bool("json", false, "print the troubles as JSON")
	return func(ctx context.Context, _ string, out streams) int {
		cfg, err := load(*file, out)
		if err != nil {
			return misusage
		}
		_, running := runningHoldfast(ctx, cfg)
		all := doctor.Examine(ctx, cfg, running)
		if *raw {
			body, err := json.MarshalIndent(append([]doctor.Trouble{}, all...), "", "  ")
			if err != nil {
				fmt.Fprintln(out.err, "holdfast:", err)
				return failed
			}
			_, _ = out.out.Write(legible.JSON(append(body, '\n')))
		} else {
			fmt.Fprint(out.out, doctor.Write(all))
		}
		code := fine
		for _, t := range all {
			switch t.Severity {
			case doctor.Critical:
				return failed
			case doctor.Warning:
				code = doomed
			}
		}
		return code
	}
}

// occupant returns the process of the holdfast that answers at the health address of a
// configuration; 0 if there is none or it is unknown.
func occupant(ctx context.Context, cfg *config.Config) (pid int) {
	pid, _ = runningHoldfast(ctx, cfg)
	return pid
}

// runningHoldfast reports whether a holdfast, and not another program, answers at the health
// address of a configuration. pid is 0 for release 18176ed, whose status has none.
func runningHoldfast(ctx context.Context, cfg *config.Config) (pid int, ok bool) {
	at, err := reachable(cfg.Health.Address)
	if err != nil {
		return 0, false
	}
	var st struct { // no more, because it may be of another version
		PID                int
		Masters, Sentinels []struct{}
	}
	code, body, err := get(ctx, "http://"+at+"/status")
	if err != nil || code != http.StatusOK || json.Unmarshal(body, &st) != nil || st.Masters == nil {
		return 0, false
	}
	return st.PID, st.PID != 0 || st.Sentinels != nil
}
