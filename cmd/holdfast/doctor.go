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

// doctorCommand implements "holdfast doctor".
func doctorCommand(flags *flag.FlagSet) action {
	file := flags.String("c", "", configFlagUsage)
	asJSON := flags.Bool("json", false, "print the troubles as JSON")
	return func(ctx context.Context, _ string, out streams) int {
		cfg, err := loadConfig(*file, out)
		if err != nil {
			return exitUsage
		}
		_, running := findRunningHoldfast(ctx, cfg)
		troubles := doctor.Examine(ctx, cfg, running)
		if *asJSON {
			body, err := json.MarshalIndent(append([]doctor.Trouble{}, troubles...), "", "  ")
			if err != nil {
				fmt.Fprintln(out.err, "holdfast:", err)
				return exitFailure
			}
			_, _ = out.out.Write(legible.JSON(append(body, '\n')))
		} else {
			fmt.Fprint(out.out, doctor.Format(troubles))
		}
		code := exitOK
		for _, t := range troubles {
			switch t.Severity {
			case doctor.Critical:
				return exitFailure
			case doctor.Warning:
				code = exitAtRisk
			}
		}
		return code
	}
}

// runningHoldfastPID returns the PID of the holdfast at the configured health address, or 0 if
// there is none or its PID is unknown.
func runningHoldfastPID(ctx context.Context, cfg *config.Config) (pid int) {
	pid, _ = findRunningHoldfast(ctx, cfg)
	return pid
}

// findRunningHoldfast reports whether the server at the configured health address is a holdfast.
// pid is 0 for release 18176ed, whose status has no PID.
func findRunningHoldfast(ctx context.Context, cfg *config.Config) (pid int, ok bool) {
	addr, err := dialAddress(cfg.Health.Address)
	if err != nil {
		return 0, false
	}
	var st struct { // only these fields, because the server may be another version
		PID                int
		Masters, Sentinels []struct{}
	}
	code, body, err := httpGet(ctx, "http://"+addr+"/status")
	if err != nil || code != http.StatusOK || json.Unmarshal(body, &st) != nil || st.Masters == nil {
		return 0, false
	}
	return st.PID, st.PID != 0 || st.Sentinels != nil
}
