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

// This file measures how a configuration change affects connected clients under light load. A
// holdfast reload hands them over to the new process. A HAProxy reload leaves them on the old
// process, with the old configuration. After a restart they have to reconnect.

// reloadMethod is a way to apply a new configuration.
type reloadMethod struct {
	name     string
	endpoint string
	// reload returns when the new process is serving and, for holdfast, has taken over the clients.
	reload      func(ctx context.Context, r *testbed, i *instance, clients int) (newPID int, err error)
	disconnects bool
	tls         bool
}

var reloadMethods = []reloadMethod{
	{name: "holdfast, reload", endpoint: epShared, reload: reloadHoldfast},
	{name: "the same, clients with TLS", endpoint: epShared, reload: reloadHoldfast, tls: true},
	{name: "HAProxy, reload", endpoint: epHAProxy1, reload: reloadHAProxy},
	{name: "holdfast, restart", endpoint: epShared, reload: restart, disconnects: true},
}

// reloadResult is the cost of one reload. p999 is the 99.9th percentile of latency from the start
// of the reload until half a window after its end. p999Before covers the window before the reload.
type reloadResult struct {
	elapsed, maxLatency, p999, p999Before, cpu time.Duration
	disconnected                               int
}

// reloadRate is the total number of commands per second from all clients.
const reloadRate = 2000

// maxTLSClients limits the number of TLS clients, whose handshakes would otherwise dominate the run
// time.
const maxTLSClients = 1000

// measureReloads prints a table with a row for each reload method and client count.
func measureReloads(ctx context.Context, bed *testbed, o options, out io.Writer) error {
	t := table{title: fmt.Sprintf("Configuration change while clients send a total of %d commands per second", reloadRate),
		header: []string{"clients", "method", "time ms", "longest wait ms", "p99.9 ms", "p99.9 before", "CPU ms", "disconnected"},
		notes:  []string{"CPU: used by the old and the new process during the change, minus the normal cost of the commands.", "For a restart, the longest wait is the time until the last client gets a reply again."}}
	for _, clients := range []int{100, 1000, 10_000} {
		for _, method := range reloadMethods {
			index := slices.IndexFunc(o.endpoints, func(e endpoint) bool { return e.name == method.endpoint })
			if index < 0 || method.tls && clients > maxTLSClients {
				continue
			}
			var all []reloadResult
			for range o.rounds {
				res, err := bed.measureReload(ctx, o.endpoints[index], method, clients, o.window)
				if err != nil {
					return fmt.Errorf("%s with %d clients: %w", method.name, clients, err)
				}
				all = append(all, res)
			}
			ms := func(field func(reloadResult) time.Duration) string {
				values := make([]float64, len(all))
				for k, res := range all {
					values[k] = field(res).Seconds() * 1000
				}
				return formatNumber(median(values))
			}
			disconnected := slices.MaxFunc(all, func(res, b reloadResult) int { return res.disconnected - b.disconnected }).disconnected
			t.rows = append(t.rows, []string{strconv.Itoa(clients), method.name, ms(func(res reloadResult) time.Duration { return res.elapsed }),
				ms(func(res reloadResult) time.Duration { return res.maxLatency }), ms(func(res reloadResult) time.Duration { return res.p999 }), ms(func(res reloadResult) time.Duration { return res.p999Before }),
				ms(func(res reloadResult) time.Duration { return res.cpu }), strconv.Itoa(disconnected)})
		}
	}
	return t.write(out)
}

// measureReload measures one reload of a new instance under continuous load.
func (bed *testbed) measureReload(ctx context.Context, e endpoint, method reloadMethod, clients int, window time.Duration) (res reloadResult, err error) {
	i, err := bed.startEndpoint(ctx, e)
	if err != nil {
		return res, err
	}
	defer bed.stopEndpoint(i)
	c := getClass("", "", smallValueSize, clients, 1)
	c.rate, c.tls = reloadRate, method.tls
	g, err := newGenerator(i.dialTarget(c), c)
	if err != nil {
		return res, err
	}
	defer g.close()
	if err := g.warmUp(ctx, window/2); err != nil {
		return res, err
	}
	g.latency = histogram{}
	cpuAtStart, err := cpuTime(i.proc.Pid())
	if err == nil {
		err = g.runFor(ctx, window)
	}
	res.p999Before = g.latency.quantile(0.999)
	before, err2 := cpuTime(i.proc.Pid())
	if err = errors.Join(err, err2); err != nil {
		return res, err
	}
	baselineCores := float64(before-cpuAtStart) / float64(window)

	g.latency = histogram{}
	var reloadDone atomic.Bool
	loadErr := make(chan error, 1)
	go func() {
		var err error
		for !reloadDone.Load() && err == nil && g.liveConns > 0 {
			err = g.runFor(ctx, 10*time.Millisecond)
		}
		loadErr <- err
	}()
	oldPID, start := i.proc.Pid(), time.Now()
	newPID, err := method.reload(ctx, bed, i, clients)
	res.elapsed = time.Since(start)
	if newPID > 0 {
		defer syscall.Kill(newPID, syscall.SIGKILL) // either not our child, or one that the testbed reaps later
	}
	if after, cpuErr := cpuTime(oldPID); cpuErr == nil {
		res.cpu = after - before
	}
	if used, cpuErr := cpuTime(newPID); cpuErr == nil {
		res.cpu += used
	}
	res.cpu = max(0, res.cpu-time.Duration(baselineCores*float64(res.elapsed)))
	reloadDone.Store(true)
	if err = errors.Join(err, <-loadErr); err != nil {
		return res, err
	}
	if method.disconnects {
		res.maxLatency, res.disconnected = res.elapsed, clients-g.liveConns
		return res, nil
	}
	err = g.runFor(ctx, window/2)
	g.drain(ctx)
	res.maxLatency, res.p999, res.disconnected = time.Duration(g.latency.max), g.latency.quantile(0.999), clients-g.liveConns
	return res, err
}

var successorPIDPattern = regexp.MustCompile(`"pid":(\d+),[^\n]*the new process is serving`)

// reloadHoldfast sends SIGHUP and waits until the new process has taken over all clients.
func reloadHoldfast(ctx context.Context, _ *testbed, i *instance, _ int) (newPID int, err error) {
	if err := syscall.Kill(i.proc.Pid(), syscall.SIGHUP); err != nil {
		return 0, err
	}
	err = i.proc.AwaitLog(ctx, "took over from the old process")
	if m := successorPIDPattern.FindStringSubmatch(i.proc.Log()); m != nil {
		newPID, _ = strconv.Atoi(m[1])
	}
	return newPID, err
}

// reloadHAProxy starts a second HAProxy, which tells the old one to stop listening.
func reloadHAProxy(ctx context.Context, bed *testbed, i *instance, _ int) (newPID int, err error) {
	next, err := bed.startProcess(append(i.proc.Args, "-sf", strconv.Itoa(i.proc.Pid())))
	if err != nil {
		return 0, err
	}
	return next.Pid(), i.proc.AwaitLog(ctx, "stopped")
}

// restart stops the old process as a supervisor would, starts a new one, and reconnects all
// clients.
func restart(ctx context.Context, bed *testbed, i *instance, clients int) (newPID int, err error) {
	if err := syscall.Kill(i.proc.Pid(), syscall.SIGTERM); err != nil {
		return 0, err
	}
	<-i.proc.Done()
	next, err := bed.startProcess(i.proc.Args)
	if err != nil {
		return 0, err
	}
	if err := next.Await(ctx, i.ping); err != nil {
		return 0, err
	}
	fds, err := openIdle(ctx, i.port, clients)
	closeAll(fds)
	return next.Pid(), err
}
