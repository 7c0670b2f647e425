package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"

	"holdfast/cmd/holdfast/internal/daemon"
	"holdfast/config"
	"holdfast/doctor"
	"holdfast/internal/configkey"
	"holdfast/vip"
)

// defaultConfigFile is the file that the package installs. It is a variable for tests.
var defaultConfigFile = "/etc/holdfast/holdfast.yaml"

// configInput is the part of the command line that selects a configuration.
type configInput struct {
	file  string
	flags config.Flags
}

// configAction defines the flags of the commands that read a configuration. It returns an action that
// passes them, and the file operand, to next.
func configAction(flags *flag.FlagSet, next func(context.Context, configInput, streams) int) action {
	var in configInput
	flags.StringVar(&in.file, "c", "", "configuration `file`; "+defaultConfigFile+" is used if no flag or variable names the Sentinels or the master")
	addAlias(flags, "config", "c")
	flags.Func("sentinel", "`address` of a Sentinel, or several separated by commas; may be repeated (default $HOLDFAST_SENTINELS)", func(value string) error {
		in.flags.Sentinels = strings.TrimPrefix(in.flags.Sentinels+","+value, ",")
		return checkNotAFlag(value)
	})
	addAlias(flags, "sentinels", "sentinel")
	singleFlag(flags, &in.flags.Master, "master", "the master's `name` in Sentinel (default $HOLDFAST_MASTER)")
	singleFlag(flags, &in.flags.Listen, "listen", "`address` that clients connect to (default $HOLDFAST_LISTEN, or 0.0.0.0:6379)")
	singleFlag(flags, &in.flags.Health, "health", "`address` for probes, metrics and the status page, or off (default $HOLDFAST_HEALTH, or "+config.Default().Health.Address+")")
	singleFlag(flags, &in.flags.SentinelListen, "sentinel-listen", "add a Sentinel endpoint at this `address`, for clients that are configured for Sentinel (default $HOLDFAST_SENTINEL_LISTEN)")
	flags.Func("set", "set any key, as `KEY=VALUE`, such as failover.on_crash=request or acknowledge=1; may be repeated. Other users can see flags, so put a password into a variable, such as HOLDFAST_REDIS_PASSWORD", func(setting string) error {
		key, value, ok := strings.Cut(setting, "=")
		if !ok || key == "" || strings.HasPrefix(key, "--") {
			return errors.New("write KEY=VALUE without spaces, as in --set failover.on_crash=request")
		}
		if value == "" { // as from an unset shell variable
			return errors.New("the value after the = is missing")
		}
		in.flags.Set = in.flags.Set.With(key, value)
		return nil
	})
	return func(ctx context.Context, file string, out streams) int {
		if file != "" && in.file != "" {
			fmt.Fprintln(out.err, "holdfast: two configuration files given; use either FILE or -c FILE")
			return exitUsage
		}
		if _, err := os.Stat(file); file != "" && err != nil && in.hasFlag("sentinel.addresses") {
			fmt.Fprintf(out.err, "holdfast: unexpected argument %q, which is not a configuration file; separate several Sentinels with commas and no spaces\n", file)
			return exitUsage
		}
		if in.file = cmp.Or(file, in.file); in.file == "" && !in.namesCluster() {
			in.file = implicitConfigFile()
		}
		return next(ctx, in, out)
	}
}

// isSet reports whether a flag or variable sets key, such as failover.on_crash or
// listeners[0].acknowledge. It does not look into the file or a Sentinel's URL.
func (in configInput) isSet(key string) bool {
	return in.hasFlag(key) || slices.ContainsFunc(configkey.Variables(key), func(name string) bool { return os.Getenv(name) != "" })
}

// hasFlag reports whether a flag sets key.
func (in configInput) hasFlag(key string) bool {
	return in.flags.Set.Has(key) || map[string]string{
		"sentinel.addresses": in.flags.Sentinels, "health.address": in.flags.Health,
		configkey.Listener + "master": in.flags.Master, configkey.Listener + "address": in.flags.Listen,
	}[key] != ""
}

// namesCluster reports whether a flag names the Sentinels or the master.
func (in configInput) namesCluster() bool {
	return in.hasFlag("sentinel.addresses") || in.hasFlag(configkey.Listener+"master")
}

// singleFlag defines a string flag that may be given only once.
func singleFlag(flags *flag.FlagSet, value *string, name, usage string) {
	flags.Func(name, usage, func(text string) error {
		if *value != "" {
			return errors.New("the flag is given twice; for several listeners or masters, use a configuration file")
		}
		*value = text
		return checkNotAFlag(text)
	})
}

// checkNotAFlag rejects a value that is the next flag, as in --master $UNSET --print.
func checkNotAFlag(value string) error {
	if strings.HasPrefix(value, "--") {
		return errors.New("the value is missing, and this is the next flag")
	}
	return nil
}

// implicitConfigFile returns the default file if it exists and the environment does not replace it.
func implicitConfigFile() string {
	if _, err := os.Stat(defaultConfigFile); errors.Is(err, fs.ErrNotExist) || os.Getenv("HOLDFAST_SENTINELS") != "" || os.Getenv("HOLDFAST_MASTER") != "" {
		return ""
	}
	return defaultConfigFile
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
		fmt.Fprintln(out.err, "holdfast: no configuration file (-c), and the flags and environment variables are incomplete or invalid:")
	} else {
		fmt.Fprintf(out.err, "holdfast: cannot load the configuration from %s:\n", file)
	}
	for problem := range strings.SplitSeq(err.Error(), "\n") {
		fmt.Fprintf(out.err, "  %s\n", problem)
	}
}

// source describes where the configuration comes from, for use in messages.
func (in configInput) source() string {
	if in.file == "" && in.namesCluster() {
		return "the command line"
	}
	return cmp.Or(in.file, "the environment")
}

const aboutCheck = `Reads a configuration as "holdfast run" does, and reports all its errors. It also warns
about anything that this machine lacks for it, such as capabilities or a high enough
open file limit. Run as root on a file in /etc/holdfast, it also warns about files that
the user holdfast cannot read. Warnings do not change the exit code.`

const examplesCheck = `holdfast check /etc/holdfast/holdfast.yaml
# Show the configuration with all defaults:
holdfast check /etc/holdfast/holdfast.yaml --print`

// checkCommand implements "holdfast check".
func checkCommand(flags *flag.FlagSet) action {
	printConfig := flags.Bool("print", false, "print the effective configuration, with defaults filled in and passwords masked")
	return configAction(flags, func(ctx context.Context, in configInput, out streams) int {
		cfg, err := in.load(out)
		if err != nil {
			return exitUsage
		}
		if *printConfig {
			fmt.Fprint(out.out, cfg)
		} else {
			fmt.Fprintf(out.out, "the configuration in %s is valid\n", in.source())
		}
		for _, warning := range cfg.Warnings() {
			fmt.Fprintf(out.err, "holdfast: warning: %s\n", warning)
		}
		if warning := doctor.CheckFileLimit(cfg.Limits); warning != "" {
			fmt.Fprintf(out.err, "holdfast: on this machine, %s\n", warning)
		}
		for _, warning := range daemon.ServiceUserWarnings(ctx, in.file, defaultConfigFile, cfg) {
			fmt.Fprintf(out.err, "holdfast: on this machine, %s\n", warning)
		}
		if err := vip.Check(cfg.VIP); err != nil {
			for problem := range strings.SplitSeq(err.Error(), "\n") {
				fmt.Fprintf(out.err, "holdfast: on this machine and for this user, %s\n", problem)
			}
		}
		return exitOK
	})
}
