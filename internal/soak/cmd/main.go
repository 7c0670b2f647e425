// Command soak has many clients check every reply that comes through holdfast, in
// front of a real cluster whose master changes. It exits with 1 if one byte of
// one reply was not what that client alone could expect, and with 2 for wrong
// usage. With -failovers a few clients keep account of what was acknowledged to
// them through hundreds of planned failovers, and it exits with 1 if one write is
// missing.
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
	"holdfast/internal/chaos"
	"holdfast/internal/redistest"
	"holdfast/internal/soak"
)

func main() {
	cfg := soak.Config{Out: os.Stdout}
	mode, reads := "", ""
	flag.DurationVar(&cfg.Duration, "duration", 10*time.Minute, "how long the clients go on")
	flag.IntVar(&cfg.Clients, "clients", 200, "clients at a time")
	flag.Uint64Var(&cfg.Seed, "seed", uint64(time.Now().UnixNano()), "of everything random")
	flag.DurationVar(&cfg.FaultInterval, "fault", 20*time.Second, "between two faults; 0: none")
	flag.Var((*optionalDuration)(&cfg.ReloadInterval), "reload", "between two reloads; without a time a second; 0: none")
	flag.StringVar(&mode, "mode", "shared", "holdfast's listener mode: shared or dedicated")
	flag.StringVar(&reads, "reads", "master", "whom the clients read from: master or replicas")
	flag.IntVar(&cfg.Loops, "loops", 0, "holdfast's loops; 0: its own choice")
	flag.StringVar(&cfg.Server, "server", "", redistest.ServerUsage)
	flag.BoolVar(&cfg.TLS, "tls", false, "the nodes and Sentinels speak TLS and nothing else; a quarter of the clients does always")
	failovers := optionalCount{defaultN: 300}
	flag.Var(&failovers, "failovers", "instead, so many planned failovers, 1 to 30 s apart; without a number 300, which take 80 minutes")
	crashes := optionalCount{defaultN: 50}
	flag.Var(&crashes, "crashes", "instead, so many masters killed or frozen while the replicas lag, with each setting of acknowledge; without a number 50, which take some minutes")
	release := flag.String("release", "promoted,confirmed", "with -failovers: holdfast's failover.release, or both, at the same time")
	binary := flag.String("holdfast", "bin/holdfast", "with -failovers and -processes: the holdfast binary")
	processes := flag.Bool("processes", false, "soak the holdfast binary, whose reloads are processes that follow each other, and not the data path in this process")
	other := flag.String("other", "", "with -processes: another version of the binary; every other reload goes to it")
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

// optionalDuration is a flag that needs no time.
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

// optionalCount is a flag that needs no number.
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
