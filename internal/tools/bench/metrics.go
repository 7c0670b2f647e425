//go:build linux

package main

import (
	"fmt"
	"math"
	"slices"
)

// The functions below extract one metric from a run. They return NaN if the metric does not apply.

func throughput(run runRecord) float64 {
	if run.Seconds == 0 {
		return math.NaN()
	}
	return run.PerSecond
}

// Latency and per-command cost are undefined if no command was answered.

func p50(run runRecord) float64          { return run.ifAnswered(run.P50) }
func p99(run runRecord) float64          { return run.ifAnswered(run.P99) }
func p999(run runRecord) float64         { return run.ifAnswered(run.P999) }
func redisCPU(run runRecord) float64     { return run.ifAnswered(run.RedisCPU) }
func generatorCPU(run runRecord) float64 { return run.ifAnswered(run.GeneratorCPU) }

func proxyCPU(run runRecord) float64 {
	if run.ProxyCPU == 0 {
		return math.NaN()
	}
	return run.ifAnswered(run.ProxyCPU)
}

func (run runRecord) ifAnswered(v float64) float64 {
	if run.Commands == 0 {
		return math.NaN()
	}
	return v
}

func allocations(run runRecord) float64 {
	if run.Allocs == nil {
		return math.NaN()
	}
	return *run.Allocs
}

func replicaReads(run runRecord) float64 {
	if run.ReplicaReads == nil {
		return math.NaN()
	}
	return *run.ReplicaReads
}

// idleMetric wraps a metric that only applies to a proxy with idle connections.
func idleMetric(metric func(*idleRecord) float64) func(runRecord) float64 {
	return func(run runRecord) float64 {
		if run.Idle == nil || !run.Idle.Proxied {
			return math.NaN()
		}
		return metric(run.Idle)
	}
}

var (
	memoryPerIdle = idleMetric(func(i *idleRecord) float64 { return i.KiBPerClient })
	fdsPerIdle    = idleMetric(func(i *idleRecord) float64 { return i.FdsPerClient })
)

// sameRoundRun returns the run of another endpoint in the same class and round as run.
func (r *report) sameRoundRun(run runRecord, endpoint string) (runRecord, bool) {
	i := slices.IndexFunc(r.Runs, func(other runRecord) bool {
		return other.Class == run.Class && other.Round == run.Round && other.Endpoint == endpoint
	})
	if i < 0 {
		return runRecord{}, false
	}
	return r.Runs[i], true
}

// ratioTo returns metric as a ratio to another endpoint in the same round, so that noise lasting
// longer than a round affects both sides equally.
func (r *report) ratioTo(endpoint string, metric func(runRecord) float64) func(runRecord) float64 {
	return func(run runRecord) float64 {
		if baseline, ok := r.sameRoundRun(run, endpoint); ok && metric(baseline) > 0 {
			return metric(run) / metric(baseline)
		}
		return math.NaN()
	}
}

// metricRow is a row of a class's table: either a metric or its ratio to one endpoint.
type metricRow struct {
	name   string
	metric func(runRecord) float64
}

func (r *report) metricRows(c class) []metricRow {
	var rows []metricRow
	if c.idleConns > 0 {
		rows = idleMetricRows()
	}
	ratio := func(endpoint string, metric func(runRecord) float64) metricRow {
		return metricRow{"  x " + endpoint, r.ratioTo(endpoint, metric)}
	}
	if c.withReplicas {
		rows = append(rows, []metricRow{
			{"reads from replicas, %", replicaReads},
			{"proxy CPU x " + epShared, r.ratioTo(epShared, proxyCPU)},
			{"master CPU x " + epShared, r.ratioTo(epShared, redisCPU)},
		}...)
	}
	return append(rows, []metricRow{
		{"commands/s", throughput},
		ratio(epDirect, throughput),
		ratio(epHAProxy1, throughput),
		{"p50 us", p50},
		ratio(epDirect, p50),
		{"p99 us", p99},
		ratio(epDirect, p99),
		ratio(epHAProxy1, p99),
		{"p99.9 us", p999},
		ratio(epHAProxy1, p999),
		{"proxy CPU us/command", proxyCPU},
		ratio(epBefore, proxyCPU),
		ratio(epHAProxy1, proxyCPU),
		ratio(epTwemproxy, proxyCPU),
		ratio(epFloor, proxyCPU),
		{"proxy allocations/command", allocations},
		{"Redis CPU us/command", redisCPU},
		ratio(epDirect, redisCPU),
		{"generator CPU us/command", generatorCPU},
		{"cores: proxy", func(run runRecord) float64 { return run.ProxyCores }},
		{"cores: Redis", func(run runRecord) float64 { return run.RedisCores }},
		{"cores: generator", func(run runRecord) float64 { return run.GeneratorCores }},
		{"cores: foreign", func(run runRecord) float64 { return run.ForeignCores }},
	}...)
}

// idleMetricRows returns the extra rows at the top of the table of a class with idle connections.
func idleMetricRows() []metricRow {
	return []metricRow{
		{"idle connections", func(run runRecord) float64 { return float64(run.Idle.Connections) }},
		{"proxy KiB/idle", memoryPerIdle},
		{"proxy descriptors/idle", fdsPerIdle},
		{"Redis descriptors/idle", func(run runRecord) float64 { return run.Idle.RedisFds }},
		{"proxy RSS MiB, idle", idleMetric(func(i *idleRecord) float64 { return float64(i.RSSAfter) / 1024 })},
		{"proxy RSS MiB, loaded", idleMetric(func(i *idleRecord) float64 { return float64(i.RSSLoaded) / 1024 })},
		{"cores: proxy, all idle", idleMetric(func(i *idleRecord) float64 { return i.IdleCores })},
	}
}

// generatorSaturatedCores is the CPU usage, in cores, at which the single-threaded generator may be
// the bottleneck.
const generatorSaturatedCores = 0.9

// classTable returns a table of the median of each metric over all rounds, and the total errors. It
// has a column for each endpoint that supports the class.
func (r *report) classTable(c class, endpoints []endpoint) table {
	t := table{title: c.name + ": " + c.title, header: []string{""}}
	if c.distance > 0 {
		t.title += fmt.Sprintf("; master %v away", c.distance)
	}
	rows := r.metricRows(c)
	for _, row := range rows {
		t.rows = append(t.rows, []string{row.name})
	}
	t.rows = append(t.rows, []string{"errors"})
	for _, e := range endpoints {
		if !e.supports(c) {
			t.notes = append(t.notes, fmt.Sprintf("%s skipped: %s", e.name, e.skipReason(c)))
			continue
		}
		runs := r.runsFor(c.name, e.name)
		if len(runs) == 0 {
			continue
		}
		t.header = append(t.header, e.name)
		for i, row := range rows {
			t.rows[i] = append(t.rows[i], formatNumber(median(metricValues(runs, row.metric))))
		}
		errCount, first := sumErrors(runs)
		t.rows[len(rows)] = append(t.rows[len(rows)], fmt.Sprint(errCount))
		if errCount > 0 {
			t.notes = append(t.notes, fmt.Sprintf("%s, round %d: %s", e.name, first.Round, first.FirstError))
		}
		if load := median(metricValues(runs, func(run runRecord) float64 { return run.GeneratorCores })); load >= generatorSaturatedCores {
			t.notes = append(t.notes, fmt.Sprintf("%s: the generator used %.2f cores and may be the bottleneck", e.name, load))
		}
	}
	t.rows = slices.DeleteFunc(t.rows, isEmptyRow)
	return t
}

// isEmptyRow reports whether no endpoint has a value in the row.
func isEmptyRow(row []string) bool {
	return !slices.ContainsFunc(row[1:], func(cell string) bool { return cell != noValue })
}

func (r *report) runsFor(class, endpoint string) []runRecord {
	var runs []runRecord
	for _, run := range r.Runs {
		if run.Class == class && run.Endpoint == endpoint {
			runs = append(runs, run)
		}
	}
	return runs
}

func metricValues(runs []runRecord, metric func(runRecord) float64) []float64 {
	v := make([]float64, len(runs))
	for i, run := range runs {
		v[i] = metric(run)
	}
	return v
}

// sumErrors returns the total number of errors and the first run that had one.
func sumErrors(runs []runRecord) (n int64, first runRecord) {
	for _, run := range runs {
		if n == 0 && run.Errors > 0 {
			first = run
		}
		n += run.Errors
	}
	return n, first
}
