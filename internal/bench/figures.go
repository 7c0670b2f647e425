//go:build linux

package main

import (
	"fmt"
	"math"
	"slices"
)

// figures of a run; NaN where one does not apply.

func throughput(a runRecord) float64 {
	if a.Seconds == 0 {
		return math.NaN()
	}
	return a.PerSecond
}

// With no command answered there is neither a latency nor a cost of one.

func p50(a runRecord) float64          { return a.ifAnswered(a.P50) }
func p99(a runRecord) float64          { return a.ifAnswered(a.P99) }
func p999(a runRecord) float64         { return a.ifAnswered(a.P999) }
func redisCPU(a runRecord) float64     { return a.ifAnswered(a.RedisCPU) }
func generatorCPU(a runRecord) float64 { return a.ifAnswered(a.GeneratorCPU) }

func proxyCPU(a runRecord) float64 {
	if a.ProxyCPU == 0 {
		return math.NaN()
	}
	return a.ifAnswered(a.ProxyCPU)
}

func (a runRecord) ifAnswered(v float64) float64 {
	if a.Commands == 0 {
		return math.NaN()
	}
	return v
}

func allocations(a runRecord) float64 {
	if a.Allocs == nil {
		return math.NaN()
	}
	return *a.Allocs
}

// idleMetric is a figure of a proxy's idle connections.
func idleMetric(metric func(*idleRecord) float64) func(runRecord) float64 {
	return func(a runRecord) float64 {
		if a.Idle == nil || !a.Idle.Proxied {
			return math.NaN()
		}
		return metric(a.Idle)
	}
}

var (
	memoryPerIdle = idleMetric(func(i *idleRecord) float64 { return i.KiBPerClient })
	fdsPerIdle    = idleMetric(func(i *idleRecord) float64 { return i.FdsPerClient })
)

// sameRoundRun is the run of another endpoint in the same round of the same class.
func (r *report) sameRoundRun(a runRecord, endpoint string) (runRecord, bool) {
	i := slices.IndexFunc(r.Runs, func(b runRecord) bool {
		return b.Class == a.Class && b.Round == a.Round && b.Endpoint == endpoint
	})
	if i < 0 {
		return runRecord{}, false
	}
	return r.Runs[i], true
}

// ratioTo is the ratio to another endpoint in the same round: what disturbs the
// machine for longer than a round disturbs both.
func (r *report) ratioTo(endpoint string, metric func(runRecord) float64) func(runRecord) float64 {
	return func(a runRecord) float64 {
		if b, ok := r.sameRoundRun(a, endpoint); ok && metric(b) > 0 {
			return metric(a) / metric(b)
		}
		return math.NaN()
	}
}

// metricRow is one figure of a class' table, for all endpoints; bare ones are
// figures, the others ratios to an endpoint for which of is one.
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
		{"cores: proxy", func(a runRecord) float64 { return a.ProxyCores }},
		{"cores: Redis", func(a runRecord) float64 { return a.RedisCores }},
		{"cores: generator", func(a runRecord) float64 { return a.GeneratorCores }},
		{"cores: foreign", func(a runRecord) float64 { return a.ForeignCores }},
	}...)
}

// idleMetricRows stand before the others for classes with idle connections.
func idleMetricRows() []metricRow {
	return []metricRow{
		{"idle connections", func(a runRecord) float64 { return float64(a.Idle.Connections) }},
		{"proxy KiB/idle", memoryPerIdle},
		{"proxy descriptors/idle", fdsPerIdle},
		{"Redis descriptors/idle", func(a runRecord) float64 { return a.Idle.RedisFds }},
		{"proxy RSS MiB, idle", idleMetric(func(i *idleRecord) float64 { return float64(i.RSSAfter) / 1024 })},
		{"proxy RSS MiB, loaded", idleMetric(func(i *idleRecord) float64 { return float64(i.RSSLoaded) / 1024 })},
		{"cores: proxy, all idle", idleMetric(func(i *idleRecord) float64 { return i.IdleCores })},
	}
}

// generatorSaturatedCores is the load, in cores, from which on a single-threaded
// generator may be what limits a run.
const generatorSaturatedCores = 0.9

// classTable shows the medians over the rounds of a class, and the errors summed;
// every endpoint that takes the class has a column.
func (r *report) classTable(c class, endpoints []endpoint) table {
	t := table{title: c.name + ": " + c.title, header: []string{""}}
	rows := r.metricRows(c)
	for _, l := range rows {
		t.rows = append(t.rows, []string{l.name})
	}
	t.rows = append(t.rows, []string{"errors"})
	for _, e := range endpoints {
		if !e.supports(c) {
			t.notes = append(t.notes, fmt.Sprintf("%s is left out: %s", e.name, e.skipReason(c)))
			continue
		}
		runs := r.runsFor(c.name, e.name)
		if len(runs) == 0 {
			continue
		}
		t.header = append(t.header, e.name)
		for i, l := range rows {
			t.rows[i] = append(t.rows[i], formatNumber(median(metricValues(runs, l.metric))))
		}
		errCount, first := sumErrors(runs)
		t.rows[len(rows)] = append(t.rows[len(rows)], fmt.Sprint(errCount))
		if errCount > 0 {
			t.notes = append(t.notes, fmt.Sprintf("%s, round %d: %s", e.name, first.Round, first.FirstError))
		}
		if load := median(metricValues(runs, func(a runRecord) float64 { return a.GeneratorCores })); load >= generatorSaturatedCores {
			t.notes = append(t.notes, fmt.Sprintf("%s: the generator used %.2f cores and may be the limit of its throughput", e.name, load))
		}
	}
	t.rows = slices.DeleteFunc(t.rows, isEmptyRow)
	return t
}

// isEmptyRow reports whether a row applies to no endpoint.
func isEmptyRow(row []string) bool {
	return !slices.ContainsFunc(row[1:], func(cell string) bool { return cell != noValue })
}

func (r *report) runsFor(class, endpoint string) []runRecord {
	var runs []runRecord
	for _, a := range r.Runs {
		if a.Class == class && a.Endpoint == endpoint {
			runs = append(runs, a)
		}
	}
	return runs
}

func metricValues(runs []runRecord, metric func(runRecord) float64) []float64 {
	v := make([]float64, len(runs))
	for i, a := range runs {
		v[i] = metric(a)
	}
	return v
}

// sumErrors adds up the errors of runs and gives the first run that has any.
func sumErrors(runs []runRecord) (n int64, first runRecord) {
	for _, a := range runs {
		if n == 0 && a.Errors > 0 {
			first = a
		}
		n += a.Errors
	}
	return n, first
}
