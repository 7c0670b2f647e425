package main

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"

	"holdfast/cmd/holdfast/internal/control"
	"holdfast/config"
	"holdfast/doctor"
	"holdfast/legible"
)

const aboutDoctor = `Queries the Sentinels and Redis nodes of a configuration from this machine, and reports
problems that would stop holdfast from serving clients, now or after the next failure.
It changes nothing and does not need a running holdfast. For some problems it prints a
command that fixes them or shows their cause.

If a holdfast responds at health.address, doctor also connects to each of its listeners,
announce addresses and Sentinel endpoints as an application would, and sends only reads.

With --announced, doctor only reads a key through each announce address, from any machine.
It then exits with 0 if all reply, and with 1 otherwise.

Exit codes:
  0  no action needed
  1  clients would not be served
  4  clients would be served, but the next failure would cause an outage or data
     loss, or anyone on the network could use Redis`

const examplesDoctor = `holdfast doctor -c /etc/holdfast/holdfast.yaml`

// doctorCommand implements "holdfast doctor".
func doctorCommand(flags *flag.FlagSet) action {
	asJSON := flags.Bool("json", false, "print the problems as JSON")
	announced := flags.Bool("announced", false, "only try the listeners' announce addresses")
	return configAction(flags, func(ctx context.Context, in configInput, out streams) int {
		cfg, err := in.load(out)
		if err != nil {
			return exitUsage
		}
		if *announced {
			return tryAnnounced(ctx, cfg, *asJSON, out)
		}
		var report doctor.Report
		if st, running := control.FindRunning(ctx, cfg); running {
			report = doctor.ExamineRunning(ctx, cfg, &st.Instance)
		} else {
			report.Troubles = doctor.Examine(ctx, cfg, false)
		}
		if *asJSON {
			body, err := json.MarshalIndent(append([]doctor.Trouble{}, report.Troubles...), "", "  ")
			if err != nil {
				return out.report(err)
			}
			_, _ = out.out.Write(legible.JSON(append(body, '\n')))
		} else {
			fmt.Fprint(out.out, report)
		}
		code := exitOK
		for _, t := range report.Troubles {
			switch t.Severity {
			case doctor.Critical:
				return exitFailure
			case doctor.Warning:
				code = exitAtRisk
			}
		}
		return code
	})
}

// tryAnnounced implements "holdfast doctor --announced".
func tryAnnounced(ctx context.Context, cfg *config.Config, asJSON bool, out streams) int {
	if asJSON {
		fmt.Fprintln(out.err, "holdfast: --announced cannot be combined with --json")
		return exitUsage
	}
	attempts, ok := doctor.TryAnnounced(ctx, cfg)
	for _, a := range attempts {
		fmt.Fprintf(out.out, "%-8s  %s\n", a.Outcome, a.Text)
	}
	if !ok {
		return exitFailure
	}
	return exitOK
}
