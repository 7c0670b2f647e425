package main

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"regexp"
	"strconv"
	"strings"
	"time"

	"holdfast/internal/sim/seeds"
)

type options struct {
	seeds.Options
	seed     *uint64
	seeds    *seedRange
	duration time.Duration
	limit    time.Duration
	faults   bool
	names    []string // of faults
	try      string   // a directory
	run      *regexp.Regexp
	verbose  bool
}

type seedRange struct{ first, last uint64 }

func parseOptions(args []string, help io.Writer) (o options, err error) {
	flags := flag.NewFlagSet("sim", flag.ContinueOnError)
	flags.SetOutput(io.Discard)
	flags.Func("seed", "print the trace of seed `n`", func(s string) error {
		seed, err := strconv.ParseUint(s, 10, 64)
		if err != nil {
			return errors.New("expected a number from 0 to 2^64-1")
		}
		o.seed = &seed
		return nil
	})
	flags.Func("seeds", "run the seeds `first-last` (default: new seeds)", func(s string) error {
		a, b, _ := strings.Cut(s, "-")
		first, errFirst := strconv.ParseUint(a, 10, 64)
		last, errLast := strconv.ParseUint(b, 10, 64)
		if errFirst != nil || errLast != nil || first > last {
			return errors.New("expected an ascending range such as 1000-2000")
		}
		o.seeds = &seedRange{first, last}
		return nil
	})
	flags.IntVar(&o.Failovers, "failovers", 0, "stop after `n` failovers")
	flags.DurationVar(&o.duration, "duration", 0, "stop after this time (default 1m without -seeds and -failovers)")
	flags.BoolVar(&o.KeepGoing, "keep-going", false, "run all seeds, and list or count those that fail; with -faults, the default is the fixed seeds")
	flags.BoolVar(&o.Hashes, "hashes", false, "print a hash of each seed's trace")
	flags.DurationVar(&o.limit, "limit", seeds.DefaultLimit, "real time after which a seed or a test counts as a hang")
	flags.BoolVar(&o.faults, "faults", false, "plant each fault that the arguments name, or all, and run its test")
	flags.StringVar(&o.try, "try", "", "with -faults, list the tests of the package in `directory` that find each fault")
	flags.Func("run", "with -try, run only the tests that match `regexp`", func(s string) (err error) {
		o.run, err = regexp.Compile(s)
		return err
	})
	flags.BoolVar(&o.verbose, "v", false, "with -faults, print how each test fails")

	// Flags may follow the names of faults.
	for err = flags.Parse(args); err == nil && flags.NArg() > 0; err = flags.Parse(flags.Args()[1:]) {
		o.names = append(o.names, flags.Arg(0))
	}
	if errors.Is(err, flag.ErrHelp) {
		flags.SetOutput(help)
		flags.PrintDefaults()
	}
	if err != nil {
		return o, err
	}
	return o, o.validate()
}

func (o options) validate() error {
	switch {
	case o.Failovers < 0 || o.duration < 0 || o.limit <= 0:
		return errors.New("-failovers, -duration and -limit must be positive")
	case len(o.names) > 0 && !o.faults:
		return fmt.Errorf("unexpected argument %q; -h lists the options", o.names[0])
	case o.seed != nil && (o.seeds != nil || o.duration != 0 || o.Options != seeds.Options{}):
		return errors.New("-seed cannot be combined with -seeds, -failovers, -duration, -keep-going or -hashes")
	case o.faults && (o.Failovers != 0 || o.duration != 0 || o.Hashes):
		return errors.New("-faults cannot be combined with -failovers, -duration or -hashes")
	case o.faults && o.seed != nil && len(o.names) != 1:
		return errors.New("name exactly one fault to replay a seed with it")
	case (o.try != "" || o.verbose) && (!o.faults || o.seed != nil || o.seeds != nil || o.KeepGoing):
		return errors.New("-try and -v need -faults, and cannot be combined with -seed, -seeds or -keep-going")
	case o.run != nil && o.try == "":
		return errors.New("-run needs -try")
	}
	return nil
}
