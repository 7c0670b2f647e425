// Command compare has clients say the same at random to a Redis and through
// holdfast, and shows what differs in the answers. It exits with 1 if anything
// does, and with 2 for wrong usage.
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
	"holdfast/internal/compare"
)

func main() {
	cfg := compare.Config{Out: os.Stdout}
	var mode, file string
	flag.DurationVar(&cfg.Duration, "duration", 10*time.Minute, "how long to look for differences")
	flag.Uint64Var(&cfg.Seed, "seed", uint64(time.Now().Unix()), "of the first talk; the next has the next")
	flag.IntVar(&cfg.MaxScenarios, "talks", 0, "end after so many; 0: none")
	flag.IntVar(&cfg.MaxDifferences, "keep", 10, "end after so many differences")
	flag.StringVar(&cfg.Server, "server", "", "the redis-server or valkey-server to run; \"\": that of PATH")
	flag.StringVar(&mode, "mode", "shared", "holdfast's listener mode: shared or dedicated")
	flag.IntVar(&cfg.Loops, "loops", 1, "of holdfast")
	flag.BoolVar(&cfg.Password, "password", false, "have the listener and the servers want one")
	flag.Func("except", "pass over differences whose text matches this regular expression", func(s string) (err error) {
		cfg.Ignore, err = regexp.Compile(s)
		return err
	})
	flag.StringVar(&file, "talk", "", "compare the talk in this file (-: the input), and nothing else")
	log := flag.Bool("log", false, "show what holdfast logs, too")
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
	fmt.Printf("%d talks, %d turns, %d commands: %d differences, and %d that did not come again\n",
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
	talk, err := compare.ParseScenario(string(text))
	if err != nil {
		fatal(err)
	}
	d, err := compare.RunScenario(ctx, cfg, talk)
	if err != nil {
		fatal(err)
	}
	if d != nil {
		fmt.Println(d)
		os.Exit(1)
	}
	fmt.Println("no difference")
}
