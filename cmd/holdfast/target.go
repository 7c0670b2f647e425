package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"os"

	"holdfast/cmd/holdfast/internal/control"
	"holdfast/config"
	"holdfast/health"
)

const healthEnvVar = "HOLDFAST_HEALTH"

// request is the action of a command that talks to the holdfast at the health address target.
type request func(ctx context.Context, target, operand string, out streams) int

// targetAction defines the flags of targetFlags, and returns an action that passes the target to next.
func targetAction(flags *flag.FlagSet, next request) action {
	resolveTarget := targetFlags(flags)
	return func(ctx context.Context, operand string, out streams) int {
		target, ok := resolveTarget(out)
		if !ok {
			return exitUsage
		}
		return next(ctx, target, operand, out)
	}
}

// targetFlags defines the flags -a and -c, which select a running holdfast. The returned function
// evaluates them and returns the health address of that instance.
func targetFlags(flags *flag.FlagSet) func(out streams) (target string, ok bool) {
	address := flags.String("a", "", "health `address` of the running holdfast, as host:port, host, port or URL")
	addAlias(flags, "health", "a")
	file := flags.String("c", "", "read the health address from this configuration `file`; without -a and -c, it comes from "+healthEnvVar+" or "+defaultConfigFile+", or is the default")
	addAlias(flags, "config", "c")
	return func(out streams) (target string, ok bool) {
		var err error
		switch {
		case *address != "" && *file != "":
			err = errors.New("-a and -c both set the health address; use only one of them")
		case *file != "":
			health, err := config.LoadHealth(*file)
			if err != nil {
				printConfigErrors(*file, err, out)
				return "", false
			}
			target = health.Address
		case *address != "":
			target, err = parseHealthAddress("-a", *address)
		case os.Getenv(healthEnvVar) != "":
			target, err = parseHealthAddress(healthEnvVar, os.Getenv(healthEnvVar))
		default:
			target = implicitHealthAddress()
		}
		if err == nil {
			target, err = control.DialAddress(target)
		}
		return target, out.report(err) == exitOK
	}
}

func parseHealthAddress(source, text string) (string, error) {
	address, err := config.ParseHealthAddress(text)
	if err != nil {
		return "", fmt.Errorf("health.address: %w (%s)", err, source)
	}
	return address, nil
}

// implicitHealthAddress returns the health address in the default file, or else the default one.
// Errors in the file are ignored: the user has not named it, and may not be allowed to read it.
func implicitHealthAddress() string {
	var health config.Health
	if file := implicitConfigFile(); file != "" {
		health, _ = config.LoadHealth(file)
	}
	return cmp.Or(health.Address, config.Default().Health.Address)
}

// postAndStream runs an action on the holdfast at target, prints its progress, and returns the exit
// code. The caller must have fetched the status.
func postAndStream(ctx context.Context, target, path string, out streams) int {
	outcome, err := control.Post(ctx, target, path, out.out)
	return out.reportOutcome(target, outcome, err)
}

// reportOutcome is like report, for the results of control.Post.
func (out streams) reportOutcome(target, outcome string, err error) int {
	switch {
	case err != nil:
		return out.report(err)
	case outcome == health.OutcomeDone:
		return exitOK
	case outcome != health.OutcomeFailed: // otherwise the last line of the response was the error
		fmt.Fprintf(out.err, "holdfast: %s did not report whether the request succeeded\n", target)
	}
	return exitFailure
}
