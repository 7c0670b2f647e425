package main

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"os"
	"strings"

	"holdfast/config"
	"holdfast/doctor"
	"holdfast/vip"
)

const configFlagUsage = "configuration `file`; without it, only environment variables are used (HOLDFAST_SENTINELS, HOLDFAST_MASTER, ...)"

// configInput is the part of the command line that selects a configuration.
type configInput struct {
	file  string
	flags config.Flags
}

// configFlags defines the flags that run, check and doctor share.
func configFlags(flags *flag.FlagSet) *configInput {
	in := &configInput{}
	flags.StringVar(&in.file, "c", "", configFlagUsage)
	flags.StringVar(&in.flags.SentinelListen, "sentinel-listen", "", "add a Sentinel endpoint at this `address`, for clients that are configured for Sentinel (default $HOLDFAST_SENTINEL_LISTEN)")
	return in
}

// load reads the configuration and prints all its errors, one per line.
func (in configInput) load(out streams) (*config.Config, error) {
	cfg, err := config.LoadWithFlags(in.file, in.flags)
	if err != nil {
		printConfigErrors(in.file, err, out)
	}
	return cfg, err
}

func printConfigErrors(file string, err error, out streams) {
	if file == "" {
		fmt.Fprintln(out.err, "holdfast: no configuration file (-c), and the environment variables are incomplete or invalid:")
	} else {
		fmt.Fprintf(out.err, "holdfast: cannot load the configuration from %s:\n", file)
	}
	for problem := range strings.SplitSeq(err.Error(), "\n") {
		fmt.Fprintf(out.err, "  %s\n", problem)
	}
}

// configSource describes where the configuration comes from, for use in messages.
func configSource(file string) string { return cmp.Or(file, "the environment") }

const aboutCheck = `Reads a configuration as "holdfast run" does, and reports all its errors. It also warns
about anything that this machine lacks for it, such as capabilities or a high enough
open file limit. Warnings do not change the exit code.`

const examplesCheck = `holdfast check /etc/holdfast/holdfast.yaml
# Show the configuration with all defaults:
holdfast check /etc/holdfast/holdfast.yaml --print`

// checkCommand implements "holdfast check".
func checkCommand(flags *flag.FlagSet) action {
	in := configFlags(flags)
	printConfig := flags.Bool("print", false, "print the effective configuration, with defaults filled in and passwords masked")
	return func(_ context.Context, file string, out streams) int {
		if file != "" && in.file != "" {
			fmt.Fprintln(out.err, "holdfast: two configuration files given; use either FILE or -c FILE")
			return exitUsage
		}
		in.file = cmp.Or(file, in.file)
		cfg, err := in.load(out)
		if err != nil {
			return exitUsage
		}
		if *printConfig {
			fmt.Fprint(out.out, cfg)
		} else {
			fmt.Fprintf(out.out, "the configuration in %s is valid\n", configSource(in.file))
		}
		for _, warning := range cfg.Warnings() {
			fmt.Fprintf(out.err, "holdfast: warning: %s\n", warning)
		}
		if warning := doctor.CheckFileLimit(cfg.Limits); warning != "" {
			fmt.Fprintf(out.err, "holdfast: on this machine, %s\n", warning)
		}
		if err := vip.Check(cfg.VIP); err != nil {
			for problem := range strings.SplitSeq(err.Error(), "\n") {
				fmt.Fprintf(out.err, "holdfast: on this machine and for this user, %s\n", problem)
			}
		}
		return exitOK
	}
}

// minimalConfig is a placeholder configuration, used when only the health address matters.
const minimalConfig = "sentinel: {addresses: [localhost:26379]}\nlisteners: [{address: 'localhost:0', master: any}]\n"

// configuredHealthAddress returns health.address from file or, without a file, from HOLDFAST_HEALTH
// or the default. Other environment variables are ignored, because the running holdfast may have
// been started with a file.
func configuredHealthAddress(file string, out streams) (address string, ok bool) {
	if file != "" {
		health, err := config.LoadHealth(file)
		if err != nil {
			printConfigErrors(file, err, out)
			return "", false
		}
		return health.Address, true
	}
	cfg, err := config.Parse([]byte(minimalConfig), func(name string) string {
		if name != healthEnvVar {
			return ""
		}
		return os.Getenv(name)
	})
	if err != nil {
		fmt.Fprintf(out.err, "holdfast: %v\n", err)
		return "", false
	}
	return cfg.Health.Address, true
}

const healthEnvVar = "HOLDFAST_HEALTH"
