// Command soak runs many clients through holdfast, in front of a real cluster whose master changes,
// and checks every reply. It exits with status 1 if any reply differs from what its client
// expected, and with 2 on a usage error.
//
// With -failovers, a few clients track their acknowledged writes through hundreds of planned
// failovers, and the command exits with status 1 if one is missing.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"syscall"
	"time"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
	"holdfast/internal/tools/chaos"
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
	failovers := optionalCount{defaultN: 300}
	flag.Var(&failovers, "failovers", "run planned failovers 1 to 30 s apart instead of the soak test: -failovers runs 300 (about 80 minutes), -failovers=N runs N")
	crashes := optionalCount{defaultN: 50}
	flag.Var(&crashes, "crashes", "instead of the soak test, kill or freeze masters while the replicas lag, with each acknowledge setting: -crashes runs 50 (a few minutes), -crashes=N runs N")
	release := flag.String("release", "promoted,confirmed", "with -failovers: comma-separated values of failover.release to test concurrently")
	binary := flag.String("holdfast", "bin/holdfast", "with -failovers or -processes: path of the holdfast binary")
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
	if failovers.n > 0 {
		f := soak.Failovers{Count: failovers.n, Releases: strings.Split(*release, ","), MinInterval: time.Second, MaxInterval: 30 * time.Second,
			Seed: cfg.Seed, Server: cfg.Server, Out: os.Stdout,
			Endpoint: func(release string) chaos.Endpoint { return chaos.Holdfast(*binary, release, mode) }}
		fmt.Printf("seed %d, %d failovers\n", f.Seed, f.Count)
		if !f.Run(ctx) {
			os.Exit(1)
		}
		return
	}
	if crashes.n > 0 {
		c := soak.Crashes{Count: crashes.n, Seed: cfg.Seed, Server: cfg.Server, Out: os.Stdout}
		if !c.Run(ctx) {
			os.Exit(1)
		}
		return
	}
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

// optionalCount is an integer flag whose value may be omitted, which means defaultN.
type optionalCount struct{ n, defaultN int }

func (c *optionalCount) String() string   { return strconv.Itoa(c.n) }
func (c *optionalCount) IsBoolFlag() bool { return true }

func (c *optionalCount) Set(s string) (err error) {
	if s == "true" {
		c.n = c.defaultN
		return nil
	}
	c.n, err = strconv.Atoi(s)
	return err
}
