// Command compare sends the same random commands to Redis directly and through holdfast, and prints
// the differences between the replies. It exits with 1 if there are any, and with 2 on a usage
// error.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"regexp"
	"syscall"
	"time"

	"holdfast/config"
	"holdfast/internal/tools/compare"
)

func main() {
	cfg := compare.Config{Out: os.Stdout}
	var mode, file string
	flag.DurationVar(&cfg.Duration, "duration", 10*time.Minute, "how long to look for differences")
	flag.Uint64Var(&cfg.Seed, "seed", uint64(time.Now().Unix()), "seed of the first scenario; incremented for each one")
	flag.IntVar(&cfg.MaxScenarios, "talks", 0, "stop after this many scenarios; 0 means no limit")
	flag.IntVar(&cfg.MaxDifferences, "keep", 10, "stop after this many differences")
	flag.StringVar(&cfg.Server, "server", "", "redis-server or valkey-server binary; looked up in PATH by default")
	flag.StringVar(&mode, "mode", "shared", "holdfast's listener mode: shared or dedicated")
	flag.IntVar(&cfg.Loops, "loops", 1, "number of holdfast event loops")
	flag.BoolVar(&cfg.Password, "password", false, "require a password on the listener and the servers")
	flag.Func("except", "ignore differences whose text matches this regular expression", func(s string) (err error) {
		cfg.Ignore, err = regexp.Compile(s)
		return err
	})
	flag.StringVar(&file, "talk", "", "run only the scenario in this file (- for standard input)")
	log := flag.Bool("log", false, "also print holdfast's log")
	flag.Parse()
	if *log {
		cfg.Log = os.Stderr
	}
	if cfg.Mode = config.Mode(mode); flag.NArg() > 0 || cfg.Mode != config.Shared && cfg.Mode != config.Dedicated {
		flag.Usage()
		os.Exit(2)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if file != "" {
		runScenarioFile(ctx, cfg, file)
		return
	}
	rep, err := compare.Run(ctx, cfg)
	if err != nil {
		fatal(err)
	}
	fmt.Printf("%d scenarios, %d steps, %d commands: %d differences, plus %d that were not reproducible\n",
		rep.Scenarios, rep.Steps, rep.Commands, len(rep.Differences), rep.Unreproduced)
	if len(rep.Differences) > 0 {
		os.Exit(1)
	}
}

func fatal(err error) {
	fmt.Fprintln(os.Stderr, "compare:", err)
	os.Exit(1)
}

func runScenarioFile(ctx context.Context, cfg compare.Config, file string) {
	if file == "-" {
		file = "/dev/stdin"
	}
	text, err := os.ReadFile(file)
	if err != nil {
		fatal(err)
	}
	scenario, err := compare.ParseScenario(string(text))
	if err != nil {
		fatal(err)
	}
	d, err := compare.RunScenario(ctx, cfg, scenario)
	if err != nil {
		fatal(err)
	}
	if d != nil {
		fmt.Println(d)
		os.Exit(1)
	}
	fmt.Println("no difference")
}
