// Command soak runs many clients through holdfast, in front of a real cluster whose master changes,
// and checks every reply. It exits with status 1 if any reply differs from what its client
// expected, and with 2 on a usage error.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"syscall"
	"time"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
	"holdfast/internal/tools/soak"
)

func main() {
	cfg := soak.Config{Out: os.Stdout}
	mode, reads := "", ""
	flag.DurationVar(&cfg.Duration, "duration", 10*time.Minute, "how long the clients run")
	flag.IntVar(&cfg.Clients, "clients", 200, "number of concurrent clients")
	flag.Uint64Var(&cfg.Seed, "seed", uint64(time.Now().UnixNano()), "random seed")
	flag.DurationVar(&cfg.FaultInterval, "fault", 20*time.Second, "interval between faults; 0 disables them")
	flag.Var((*optionalDuration)(&cfg.ReloadInterval), "reload", "interval between reloads: -reload means 1s, -reload=5s sets another, 0 disables them")
	flag.StringVar(&mode, "mode", "shared", "holdfast's listener mode: shared or dedicated")
	flag.StringVar(&reads, "reads", "master", "where reads go: master or replicas")
	flag.IntVar(&cfg.Loops, "loops", 0, "number of holdfast event loops; 0 uses its default")
	flag.StringVar(&cfg.Server, "server", "", redistest.ServerUsage)
	flag.BoolVar(&cfg.TLS, "tls", false, "use TLS for all nodes and Sentinels (a quarter of the clients always use TLS)")
	binary := flag.String("holdfast", "bin/holdfast", "with -processes: path of the holdfast binary")
	processes := flag.Bool("processes", false, "test the holdfast binary, with a new process for each reload, instead of an in-process proxy")
	other := flag.String("other", "", "with -processes: a second holdfast binary; reloads alternate between the two")
	flag.Parse()
	cfg.Reads = config.Reads(reads)
	if cfg.Mode = config.Mode(mode); flag.NArg() > 0 || cfg.Clients < 1 || cfg.Mode != config.Shared && cfg.Mode != config.Dedicated {
		flag.Usage()
		os.Exit(2)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	fmt.Printf("seed %d, %d clients, %v\n", cfg.Seed, cfg.Clients, cfg.Duration)
	var rep *soak.Report
	var err error
	if *processes {
		versions := []string{*binary}
		if *other != "" {
			versions = append(versions, *other)
		}
		rep, err = soak.RunBinary(ctx, cfg, versions...)
	} else {
		rep, err = soak.Run(ctx, cfg)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "soak:", err)
		os.Exit(1)
	}
	rep.Print(os.Stdout)
	if !rep.OK() {
		os.Exit(1)
	}
}

// optionalDuration is a duration flag whose value may be omitted, which means one second.
type optionalDuration time.Duration

func (p *optionalDuration) String() string   { return time.Duration(*p).String() }
func (p *optionalDuration) IsBoolFlag() bool { return true }

func (p *optionalDuration) Set(s string) error {
	if s == "true" {
		s = "1s"
	}
	d, err := time.ParseDuration(s)
	*p = optionalDuration(d)
	return err
}
