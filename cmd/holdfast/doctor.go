package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"os"

	"holdfast/cmd/holdfast/internal/control"
	"holdfast/config"
	"holdfast/doctor"
	"holdfast/internal/configkey"
	"holdfast/legible"
)

const aboutDoctor = `Queries the Sentinels and Redis nodes of a configuration from this machine, and reports
problems that would stop holdfast from serving clients, now or after the next failure.
It changes nothing and does not need a running holdfast. For some problems it prints a
command that fixes them or shows their cause. It names each check that it could not make.

If a holdfast responds at health.address, doctor also connects to each of its listeners,
announce addresses and Sentinel endpoints as an application would, and sends only reads.
It adds the problems that this holdfast reports. Without a configuration, doctor lets
the running holdfast do the examination, with its own configuration and passwords.

With --announced, doctor only reads a key through each announce address, from any machine.
It then exits with 0 if all reply, and with 1 otherwise.

Exit codes:
  0  no action needed
  1  clients would not be served
  4  clients would be served, but the next failure would cause an outage or data
     loss, or anyone on the network could use Redis, or a check could not be made`

const examplesDoctor = `holdfast doctor
# Before the first start:
holdfast doctor -c /etc/holdfast/holdfast.yaml`

// doctorCommand implements "holdfast doctor".
func doctorCommand(flags *flag.FlagSet) action {
	asJSON := flags.Bool("json", false, "print the problems as JSON")
	announced := flags.Bool("announced", false, "only try the listeners' announce addresses")
	var bare bool // the command line says nothing about a configuration
	examine := configAction(flags, func(ctx context.Context, in configInput, out streams) int {
		if bare && !*announced && lacksConfiguration(in) {
			return examineRunning(ctx, in, *asJSON, out)
		}
		cfg, err := in.load(out)
		if err != nil {
			return exitUsage
		}
		if *announced {
			return tryAnnounced(ctx, cfg, *asJSON, out)
		}
		return printReport(control.Examine(ctx, cfg), *asJSON, out)
	})
	return func(ctx context.Context, file string, out streams) int {
		bare = file == ""
		flags.Visit(func(f *flag.Flag) { bare = bare && (f.Name == "json" || f.Name == "health") })
		return examine(ctx, file, out)
	}
}

// lacksConfiguration reports whether no variable names a cluster, and the default file is missing or
// needs the permissions or variables of the service. Any other error in the file must be shown.
func lacksConfiguration(in configInput) bool {
	if in.isSet("sentinel.addresses") || in.isSet(configkey.Listener+"master") {
		return false
	}
	_, err := config.LoadWithFlags(in.file, in.flags)
	if err == nil {
		return false
	}
	if in.file == "" || errors.Is(err, fs.ErrPermission) {
		return true
	}
	_, err = config.LoadHealth(in.file)
	return err == nil
}

// examineRunning implements "holdfast doctor" without a configuration.
func examineRunning(ctx context.Context, in configInput, asJSON bool, out streams) int {
	target, err := implicitHealthAddress(), error(nil)
	if in.flags.Health != "" {
		target, err = parseHealthAddress("--health", in.flags.Health)
	} else if text := os.Getenv(healthEnvVar); text != "" {
		target, err = parseHealthAddress(healthEnvVar, text)
	}
	if err == nil {
		target, err = control.DialAddress(target)
	}
	if err != nil {
		fmt.Fprintf(out.err, "holdfast: doctor needs a configuration or a running holdfast: %v\n", err)
		return exitUsage
	}
	report, err := control.ExamineThrough(ctx, target)
	absent, isAbsent := errors.AsType[control.NoHoldfastError](err)
	switch {
	case isAbsent && in.file != "":
		_, _ = in.load(out) // says why the file cannot be used
		return exitUsage
	case isAbsent:
		fmt.Fprintf(out.err, "holdfast: doctor has no configuration, and no holdfast responds at %s: %v; give -c FILE, or --sentinel and --master, or the running holdfast's --health ADDRESS\n", target, absent.Unwrap())
		return exitUsage
	case err != nil:
		return out.report(err)
	}
	return printReport(report, asJSON, out)
}

// printReport prints report and returns the exit code.
func printReport(report doctor.Report, asJSON bool, out streams) int {
	if asJSON {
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
