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
but the next fault would cost clients or data.`

// diagnose is the command doctor.
func diagnose(set *flag.FlagSet) action {
	file := set.String("c", "", fileFlag)
	raw := set.Bool("json", false, "print the troubles as JSON")
	return func(ctx context.Context, _ string, out streams) int {
		cfg, err := load(*file, out)
		if err != nil {
			return misusage
		}
		all := doctor.Examine(ctx, cfg, runsHere(ctx, cfg))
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

// runsHere reports whether a holdfast with this configuration is already running here, so that
// its addresses are rightly in use.
func runsHere(ctx context.Context, cfg *config.Config) bool {
	at, err := reachable(cfg.Health.Address)
	if err != nil {
		return false
	}
	code, _, err := get(ctx, "http://"+at+"/healthz")
	return err == nil && code == http.StatusOK
}
