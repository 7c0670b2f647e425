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

const aboutDoctor = `Queries the Sentinels and Redis nodes of a configuration from this machine, and reports
problems that would stop holdfast from serving clients, now or after the next failure.
It changes nothing and does not need a running holdfast. For some problems it prints a
command that fixes them or shows their cause.

Exit codes:
  0  no action needed
  1  clients would not be served
  4  clients would be served, but the next failure would cause an outage or data
     loss, or anyone on the network could use Redis`

const examplesDoctor = `holdfast doctor -c /etc/holdfast/holdfast.yaml`

// doctorCommand implements "holdfast doctor".
func doctorCommand(flags *flag.FlagSet) action {
	in := configFlags(flags)
	asJSON := flags.Bool("json", false, "print the problems as JSON")
	return func(ctx context.Context, _ string, out streams) int {
		cfg, err := in.load(out)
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
