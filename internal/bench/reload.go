//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strconv"
	"sync/atomic"
	"syscall"
	"time"
)

// What a reload costs clients that are connected and ask now and then: holdfast's, which
// takes them along; HAProxy's, which leaves them with the old process and its old
// configuration; and a restart, after which they connect anew.

// renewal is one way to a new configuration.
type renewal struct {
	name string
	of   string // the endpoint
	// renew returns when the new process serves, and with holdfast has the clients.
	renew func(ctx context.Context, r *rig, i *instance, clients int) (newcomer int, err error)
	cuts  bool
	tls   bool
}

var renewals = []renewal{
	{name: "holdfast, reload", of: shared, renew: handOver},
	{name: "the same, clients with TLS", of: shared, renew: handOver, tls: true},
	{name: "HAProxy, reload", of: haproxy1, renew: succeed},
	{name: "holdfast, restart", of: shared, renew: restart, cuts: true},
}

// renewed is what one cost. tail is the 99.9th percentile of the commands' latency until half a
// window after it, usual that of a window before.
type renewed struct {
	took, longest, tail, usual, cpu time.Duration
	cut                             int
}

// reloadRate is how many commands all clients together send in a second.
const reloadRate = 2000

// mostTLS bounds the clients with TLS: their handshakes would take longer than all the rest.
const mostTLS = 1000

// measureReloads prints a table of all ways and numbers of clients.
func measureReloads(ctx context.Context, r *rig, o options, out io.Writer) error {
	t := table{title: fmt.Sprintf("A new configuration, with clients that send %d commands a second together", reloadRate),
		head:  []string{"clients", "way", "time ms", "longest wait ms", "p99.9 ms", "p99.9 before", "CPU ms", "clients cut"},
		notes: []string{"CPU: of the old and the new process until it is over, less what the commands cost.", "After a restart the longest wait is that of the last client to be answered again."}}
	for _, clients := range []int{100, 1000, 10_000} {
		for _, way := range renewals {
			at := slices.IndexFunc(o.endpoints, func(e endpoint) bool { return e.name == way.of })
			if at < 0 || way.tls && clients > mostTLS {
				continue
			}
			var all []renewed
			for range o.rounds {
				a, err := r.renewal(ctx, o.endpoints[at], way, clients, o.window)
				if err != nil {
					return fmt.Errorf("%s with %d clients: %w", way.name, clients, err)
				}
				all = append(all, a)
			}
			ms := func(of func(renewed) time.Duration) string {
				values := make([]float64, len(all))
				for k, a := range all {
					values[k] = of(a).Seconds() * 1000
				}
				return figure(median(values))
			}
			cut := slices.MaxFunc(all, func(a, b renewed) int { return a.cut - b.cut }).cut
			t.rows = append(t.rows, []string{strconv.Itoa(clients), way.name, ms(func(a renewed) time.Duration { return a.took }),
				ms(func(a renewed) time.Duration { return a.longest }), ms(func(a renewed) time.Duration { return a.tail }), ms(func(a renewed) time.Duration { return a.usual }),
				ms(func(a renewed) time.Duration { return a.cpu }), strconv.Itoa(cut)})
		}
	}
	return t.write(out)
}

// renewal measures one, on an endpoint of its own. The load goes on meanwhile.
func (r *rig) renewal(ctx context.Context, e endpoint, way renewal, clients int, window time.Duration) (a renewed, err error) {
	i, err := r.start(ctx, e)
	if err != nil {
		return a, err
	}
	defer r.stop(i)
	c := get("", "", smallValue, clients, 1)
	c.rate, c.tls = reloadRate, way.tls
	g, err := newGenerator(i.door(c), c)
	if err != nil {
		return a, err
	}
	defer g.close()
	if err := g.warm(ctx, window/2); err != nil {
		return a, err
	}
	g.latency = histogram{}
	idle, err := cpuTime(i.proc.Pid())
	if err == nil {
		err = g.drive(ctx, window)
	}
	a.usual = g.latency.quantile(0.999)
	before, err2 := cpuTime(i.proc.Pid())
	if err = errors.Join(err, err2); err != nil {
		return a, err
	}
	rate := float64(before-idle) / float64(window)

	g.latency = histogram{}
	var over atomic.Bool
	driven := make(chan error, 1)
	go func() {
		var err error
		for !over.Load() && err == nil && g.alive > 0 {
			err = g.drive(ctx, 10*time.Millisecond)
		}
		driven <- err
	}()
	old, began := i.proc.Pid(), time.Now()
	newcomer, err := way.renew(ctx, r, i, clients)
	a.took = time.Since(began)
	if newcomer > 0 {
		defer syscall.Kill(newcomer, syscall.SIGKILL) // it is no child, or one that the rig ends later
	}
	if after, gone := cpuTime(old); gone == nil {
		a.cpu = after - before
	}
	if used, gone := cpuTime(newcomer); gone == nil {
		a.cpu += used
	}
	a.cpu = max(0, a.cpu-time.Duration(rate*float64(a.took)))
	over.Store(true)
	if err = errors.Join(err, <-driven); err != nil {
		return a, err
	}
	if way.cuts {
		a.longest, a.cut = a.took, clients-g.alive
		return a, nil
	}
	err = g.drive(ctx, window/2)
	g.drain(ctx)
	a.longest, a.tail, a.cut = time.Duration(g.latency.max), g.latency.quantile(0.999), clients-g.alive
	return a, err
}

var serves = regexp.MustCompile(`"pid":(\d+),[^\n]*a successor serves`)

// handOver has holdfast start a successor, and waits until that has all clients.
func handOver(ctx context.Context, _ *rig, i *instance, _ int) (newcomer int, err error) {
	if err := syscall.Kill(i.proc.Pid(), syscall.SIGHUP); err != nil {
		return 0, err
	}
	err = i.proc.AwaitLog(ctx, "took over from the previous process")
	if m := serves.FindStringSubmatch(i.proc.Log()); m != nil {
		newcomer, _ = strconv.Atoi(m[1])
	}
	return newcomer, err
}

// succeed starts another HAProxy, which has the old one stop listening.
func succeed(ctx context.Context, r *rig, i *instance, _ int) (newcomer int, err error) {
	next, err := r.run(append(i.proc.Args, "-sf", strconv.Itoa(i.proc.Pid())))
	if err != nil {
		return 0, err
	}
	return next.Pid(), i.proc.AwaitLog(ctx, "stopped")
}

// restart ends the old process as a supervisor does, starts it again, and has all clients
// come anew.
func restart(ctx context.Context, r *rig, i *instance, clients int) (newcomer int, err error) {
	if err := syscall.Kill(i.proc.Pid(), syscall.SIGTERM); err != nil {
		return 0, err
	}
	<-i.proc.Done()
	next, err := r.run(i.proc.Args)
	if err != nil {
		return 0, err
	}
	if err := next.Await(ctx, i.pong); err != nil {
		return 0, err
	}
	fds, err := openIdle(ctx, i.port, clients)
	closeAll(fds)
	return next.Pid(), err
}
