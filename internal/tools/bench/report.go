//go:build linux

package main

import (
	"encoding/json"
	"os"
	"time"
)

// runRecord is the result for one endpoint, class and round, as written to the JSON file. Latencies
// and CPU times are in microseconds, memory is in KiB. Per-command values are 0 if no command was
// answered.
type runRecord struct {
	Class          string      `json:"class"`
	Endpoint       string      `json:"endpoint"`
	Round          int         `json:"round"`
	Seconds        float64     `json:"seconds"`
	Commands       int64       `json:"commands"`
	PerSecond      float64     `json:"per_second"`
	P50            float64     `json:"p50_us"`
	P99            float64     `json:"p99_us"`
	P999           float64     `json:"p999_us"`
	Max            float64     `json:"max_us"`
	ProxyCPU       float64     `json:"proxy_cpu_us_per_command"`
	RedisCPU       float64     `json:"redis_cpu_us_per_command"`
	GeneratorCPU   float64     `json:"generator_cpu_us_per_command"`
	ProxyCores     float64     `json:"proxy_cores"`
	RedisCores     float64     `json:"redis_cores"`
	GeneratorCores float64     `json:"generator_cores"` // near 1: the generator is the bottleneck
	ForeignCores   float64     `json:"foreign_cores"`
	Allocs         *float64    `json:"proxy_allocations_per_command,omitempty"` // holdfast only
	ReplicaReads   *float64    `json:"replica_reads_percent,omitempty"`
	Errors         int64       `json:"errors"`
	FirstError     string      `json:"first_error,omitempty"`
	Idle           *idleRecord `json:"idle,omitempty"`
}

// idleRecord is the resource usage of a run's idle connections. The proxy fields are zero for a
// direct connection.
type idleRecord struct {
	Connections  int     `json:"connections"`
	Proxied      bool    `json:"proxied"`
	KiBPerClient float64 `json:"proxy_kib_per_client"` // growth of the proxy's resident memory
	FdsPerClient float64 `json:"proxy_fds_per_client"`
	RedisFds     float64 `json:"redis_fds_per_client"`
	RSSBefore    int64   `json:"proxy_rss_before_kib"`
	RSSAfter     int64   `json:"proxy_rss_after_kib"`
	RSSLoaded    int64   `json:"proxy_rss_loaded_kib"` // after the active clients have also run
	IdleCores    float64 `json:"proxy_still_cores"`    // while all connections were idle
}

func newRunRecord(c class, e endpoint, round int, res loadResult) runRecord {
	us := func(d time.Duration) float64 { return float64(d) / 1e3 }
	r := runRecord{
		Class: c.name, Endpoint: e.name, Round: round,
		Seconds: res.usage.wall.Seconds(), Commands: res.commands,
		P50: us(res.p50), P99: us(res.p99), P999: us(res.p999), Max: us(res.max),
		ReplicaReads: res.replicaReads,
		ForeignCores: res.usage.foreignCores, Errors: res.errors, FirstError: res.firstError,
	}
	if wall := float64(res.usage.wall); wall > 0 {
		r.PerSecond = float64(res.commands) / r.Seconds
		r.ProxyCores, r.RedisCores = float64(res.usage.proxy)/wall, float64(res.usage.redis)/wall
		r.GeneratorCores = float64(res.usage.generator) / wall
	}
	if n := float64(res.commands); n > 0 {
		r.ProxyCPU, r.RedisCPU, r.GeneratorCPU = us(res.usage.proxy)/n, us(res.usage.redis)/n, us(res.usage.generator)/n
	}
	if e.isHoldfast && res.totalCommands > 0 {
		perCommand := res.mallocs / float64(res.totalCommands)
		r.Allocs = &perCommand
	}
	return r
}

func newIdleRecord(e endpoint, cost idleCost) *idleRecord {
	n := float64(max(cost.opened, 1))
	growthPerConn := func(after, before int64) float64 { return float64(after-before) / n }
	i := &idleRecord{
		Connections:  cost.opened,
		Proxied:      e.binary != "",
		KiBPerClient: growthPerConn(cost.after.proxy.rss, cost.before.proxy.rss),
		FdsPerClient: growthPerConn(int64(cost.after.proxy.fds), int64(cost.before.proxy.fds)),
		RedisFds:     growthPerConn(int64(cost.after.redis.fds), int64(cost.before.redis.fds)),
		RSSBefore:    cost.before.proxy.rss,
		RSSAfter:     cost.after.proxy.rss,
		RSSLoaded:    cost.loaded.proxy.rss,
	}
	if cost.idleUsage.wall > 0 {
		i.IdleCores = float64(cost.idleUsage.proxy) / float64(cost.idleUsage.wall)
	}
	return i
}

// report collects all results.
type report struct {
	When     time.Time         `json:"when"`
	Kernel   string            `json:"kernel"`
	Cores    int               `json:"cores"`
	Window   float64           `json:"window_seconds"`
	Rounds   int               `json:"rounds"`
	Versions map[string]string `json:"versions"`
	Runs     []runRecord       `json:"runs"`
}

func (r *report) save(path string) error {
	text, err := json.MarshalIndent(r, "", "  ")
	if err != nil {
		return err
	}
	return os.WriteFile(path, append(text, '\n'), 0o644)
}

// errorCount returns the total number of errors in all runs.
func (r *report) errorCount() (n int64) {
	for _, run := range r.Runs {
		n += run.Errors
	}
	return n
}
