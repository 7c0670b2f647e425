package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"net"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"holdfast/cmd/holdfast/internal/recipe"
	"holdfast/config"
	"holdfast/legible"
)

const aboutInit = `Looks at a cluster and prints a short configuration for it, with the reason for each key.
It finds the other Sentinels, the master's name and a free port, and chooses the settings
for one use that this cluster can support:

  cache     commands fail at once in an outage, so that pages do not hang
  sessions  a replica confirms each write, and writes go on if none is left
  queue     a replica confirms each job; a second listener serves Celery's and rq's workers

Settings from flags, variables and -c are kept. Passwords are not printed: the result
refers to their variables or files. init changes nothing in the cluster.`

const examplesInit = `holdfast init --sentinel 10.0.0.1 --for cache
# For a service, with Redis' password in a file:
holdfast init --sentinel 10.0.0.1 --for queue --set redis.password_file=/etc/holdfast/redis-password -o holdfast.yaml`

// initCommand implements "holdfast init".
func initCommand(flags *flag.FlagSet) action {
	var use recipe.Use
	flags.Func("for", "what applications keep in Redis; this `use` is cache, sessions or queue", func(value string) error {
		if use = recipe.Use(value); !slices.Contains([]recipe.Use{recipe.Cache, recipe.Sessions, recipe.Queue}, use) {
			return errors.New("must be cache, sessions or queue")
		}
		return nil
	})
	var output string
	flags.Func("o", "write the configuration to this `file`, which must not exist", func(value string) error {
		if output = value; value == "" || value == "-" {
			return errors.New("name a file, or leave out -o to print the configuration")
		}
		return checkNotAFlag(value)
	})
	return configAction(flags, func(ctx context.Context, in configInput, out streams) int {
		if use == "" {
			fmt.Fprintln(out.err, "holdfast: say what applications keep in Redis: --for cache, --for sessions or --for queue")
			return exitUsage
		}
		if _, err := os.Lstat(output); err == nil { // before the cluster is queried
			return out.report(existsError(output))
		}
		_, notAPort := strconv.Atoi(cmp.Or(in.flags.Listen, os.Getenv("HOLDFAST_LISTEN")))
		input := recipe.Input{Use: use, OnlyPort: notAPort == nil, IsSet: in.isSet}
		var err error
		if input.Config, input.FindMaster, err = in.loadWithoutMaster(); err != nil {
			printConfigErrors(in.file, err, out)
			return exitUsage
		}
		result, err := recipe.Make(ctx, input)
		if err != nil {
			for line := range strings.SplitSeq(err.Error(), "\n") {
				fmt.Fprintln(out.err, "holdfast:", legible.Line(line))
			}
			if errors.Is(err, recipe.ErrSettings) {
				return exitUsage
			}
			return exitFailure
		}
		for _, warning := range slices.Concat(input.Config.Warnings(), result.Warnings) {
			fmt.Fprintln(out.err, "holdfast: warning:", legible.Line(warning))
		}
		return printRecipe(out, result, output)
	})
}

// loadWithoutMaster is like load, but accepts a configuration that names no master.
func (in configInput) loadWithoutMaster() (cfg *config.Config, isMissing bool, err error) {
	cfg, err = config.LoadWithFlags(in.file, in.flags)
	if err == nil || !missingMaster.MatchString(err.Error()) {
		return cfg, false, err
	}
	in.flags.Master = "unknown"
	cfg, err = config.LoadWithFlags(in.file, in.flags)
	return cfg, true, err
}

var missingMaster = regexp.MustCompile(`(?m)^listeners(\[0\]\.master: is missing|: at least one is required)`)

// printRecipe writes the configuration to file, or to standard output if file is empty.
func printRecipe(out streams, r *recipe.Result, file string) int {
	timeout := fmt.Sprintf("Give applications a Redis timeout of %.0f s or more, so that it outlasts holdfast's wait.", r.Timeout.Seconds())
	text := r.YAML + "\n# " + timeout + "\n"
	if file == "" {
		fmt.Fprint(out.out, text, "# Save this as holdfast.yaml, or run init with -o holdfast.yaml. Then:\n")
		for _, line := range nextCommands(r, "holdfast.yaml") {
			fmt.Fprintf(out.out, "#   %s\n", line)
		}
		return exitOK
	}
	if err := createFile(file, text); err != nil {
		return out.report(err)
	}
	fmt.Fprintf(out.out, "Wrote %s. Next:\n\n  %s\n\n%s\n", file, strings.Join(nextCommands(r, file), "\n  "), timeout)
	return exitOK
}

func nextCommands(r *recipe.Result, file string) (lines []string) {
	if len(r.Conflicts) > 0 {
		lines = append(lines, "unset "+strings.Join(r.Conflicts, " "))
	}
	for _, name := range r.Exports {
		lines = append(lines, "export "+name+"='THE-PASSWORD'")
	}
	if !plainFileName.MatchString(file) {
		file = "'" + strings.ReplaceAll(file, "'", `'\''`) + "'"
	}
	lines = append(lines, "holdfast doctor -c "+file, "holdfast run -c "+file)
	l := r.Config.Listeners[0]
	host, port, _ := net.SplitHostPort(l.Address)
	if port == "0" || l.TLS.On() { // only the log has the port; only the user has the certificates
		return lines
	}
	ping := "redis-cli -p " + port
	if ip := net.ParseIP(cmp.Or(host, "::")); !ip.IsUnspecified() && host != "127.0.0.1" {
		ping += " -h " + host
	}
	if r.NeedsPassword {
		ping += " --askpass"
	}
	return append(lines, ping+" PING    # in another terminal")
}

var plainFileName = regexp.MustCompile(`^[\w./-]+$`)

// createFile writes a new file, and leaves none behind if that fails.
func createFile(name, text string) error {
	f, err := os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o644)
	if errors.Is(err, fs.ErrExist) {
		return existsError(name)
	} else if err != nil {
		return err
	}
	_, err = f.WriteString(text)
	if err = errors.Join(err, f.Close()); err != nil {
		return errors.Join(err, os.Remove(name))
	}
	return nil
}

func existsError(name string) error {
	return fmt.Errorf("%s exists, and init overwrites nothing; remove it, or choose another name", name)
}
