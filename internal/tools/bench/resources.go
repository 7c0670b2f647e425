//go:build linux

package main

import (
	"bytes"
	"fmt"
	"os"
	"strconv"
	"time"

	"golang.org/x/sys/unix"
)

// cpuTime returns the CPU time that a process has used so far. It reads the process's CPU clock
// (clock_getcpuclockid(3)), which has nanosecond resolution, includes exited threads and is up to
// date for running ones. /proc/PID/stat only counts 10 ms ticks, and /proc/PID/task/*/schedstat
// omits exited threads and lags by up to a tick for running ones.
func cpuTime(pid int) (time.Duration, error) {
	const cpuClockSched = 2 // CPUCLOCK_SCHED in the kernel's posix-timers.h
	var ts unix.Timespec
	if err := unix.ClockGettime(int32(^pid<<3|cpuClockSched), &ts); err != nil {
		return 0, fmt.Errorf("CPU clock of process %d: %w", pid, err)
	}
	return time.Duration(ts.Nano()), nil
}

// busyTime returns the total busy time of all cores from /proc/stat, with a resolution of 10 ms.
// Time stolen by the hypervisor counts as busy, because it was not available to the benchmark
// either.
func busyTime() (time.Duration, error) {
	text, err := os.ReadFile("/proc/stat")
	if err != nil {
		return 0, err
	}
	return parseBusyTime(text)
}

// parseBusyTime sums the user, nice, system, irq, softirq and steal columns of the first line of
// /proc/stat. Guest time is already included in user (proc_stat(5)).
func parseBusyTime(text []byte) (time.Duration, error) {
	const tick = 10 * time.Millisecond // USER_HZ is 100 on every Linux that Go runs on
	line, _, _ := bytes.Cut(text, []byte("\n"))
	fields := bytes.Fields(line)
	if len(fields) < 9 || string(fields[0]) != "cpu" {
		return 0, fmt.Errorf("/proc/stat begins with %q", line)
	}
	var ticks int64
	for _, i := range []int{1, 2, 3, 6, 7, 8} {
		n, err := strconv.ParseInt(string(fields[i]), 10, 64)
		if err != nil {
			return 0, fmt.Errorf("/proc/stat: %w", err)
		}
		ticks += n
	}
	return time.Duration(ticks) * tick, nil
}

// cpuMeter reads the CPU clocks of all processes involved in a run.
type cpuMeter struct {
	proxyPID  int   // process under test; 0 if the generator connects directly to Redis
	redisPID  int   // the Redis master
	clientPID int   // a process that counts as part of the generator; 0 if there is none
	otherPIDs []int // other processes that the benchmark started
}

// cpuSample is a snapshot of all CPU clocks.
type cpuSample struct {
	at                      time.Time
	proxy, redis, generator time.Duration
	others, busy            time.Duration
}

func (m *cpuMeter) read() (cpuSample, error) {
	s := cpuSample{at: time.Now()}
	var err error
	clock := func(pid int, dst *time.Duration) {
		if pid == 0 || err != nil {
			return
		}
		var t time.Duration
		t, err = cpuTime(pid)
		*dst += t
	}
	clock(m.proxyPID, &s.proxy)
	clock(m.redisPID, &s.redis)
	clock(os.Getpid(), &s.generator)
	clock(m.clientPID, &s.generator)
	for _, pid := range m.otherPIDs {
		clock(pid, &s.others)
	}
	if err == nil {
		s.busy, err = busyTime()
	}
	return s, err
}

// cpuUsage is the difference between two samples.
type cpuUsage struct {
	wall                    time.Duration
	proxy, redis, generator time.Duration
	foreignCores            float64 // cores used by processes outside the benchmark
}

func (s cpuSample) since(start cpuSample) cpuUsage {
	u := cpuUsage{
		wall:      s.at.Sub(start.at),
		proxy:     s.proxy - start.proxy,
		redis:     s.redis - start.redis,
		generator: s.generator - start.generator,
	}
	benchmarkCPU := u.proxy + u.redis + u.generator + s.others - start.others
	if u.wall > 0 {
		u.foreignCores = max(float64(s.busy-start.busy-benchmarkCPU)/float64(u.wall), 0)
	}
	return u
}

// footprint is the memory and file descriptor usage of a process.
type footprint struct {
	rss, anon int64 // KiB; anon excludes mapped files such as the binary
	fds       int   // open descriptors
}

// approxEqual reports whether f and g have the same number of descriptors and differ by at most a
// few pages of anonymous memory.
func (f footprint) approxEqual(g footprint) bool {
	const slack = 64 // KiB
	return f.fds == g.fds && max(f.anon-g.anon, g.anon-f.anon) <= slack
}

// readFootprint returns the footprint of a process. It uses smaps_rollup, which walks the page
// tables, because the counters in /proc/PID/status are approximate on machines with many cores.
func readFootprint(pid int) (footprint, error) {
	dir := "/proc/" + strconv.Itoa(pid)
	text, err := os.ReadFile(dir + "/smaps_rollup")
	if err != nil {
		return footprint{}, err
	}
	f, err := parseSmapsRollup(text)
	if err != nil {
		return footprint{}, err
	}
	fds, err := os.Open(dir + "/fd")
	if err != nil {
		return footprint{}, err
	}
	defer fds.Close()
	names, err := fds.Readdirnames(-1)
	f.fds = len(names)
	return f, err
}

// parseSmapsRollup extracts Rss and Anonymous from smaps_rollup (proc_pid_smaps(5)).
func parseSmapsRollup(text []byte) (footprint, error) {
	var f footprint
	found := 0
	for line := range bytes.Lines(text) {
		fields := bytes.Fields(line)
		if len(fields) != 3 || string(fields[2]) != "kB" {
			continue
		}
		var dst *int64
		switch string(fields[0]) {
		case "Rss:":
			dst = &f.rss
		case "Anonymous:":
			dst = &f.anon
		default:
			continue
		}
		n, err := strconv.ParseInt(string(fields[1]), 10, 64)
		if err != nil {
			return f, fmt.Errorf("smaps_rollup: %w", err)
		}
		*dst = n
		found++
	}
	if found != 2 {
		return f, fmt.Errorf("smaps_rollup: missing Rss or Anonymous")
	}
	return f, nil
}
