//go:build linux

package main

import (
	"fmt"
	"math"
	"slices"
)

// maxForeignCores is the foreign load at which a run no longer counts for throughput and latency
// targets. CPU per command is measured per process, so it always counts.
const maxForeignCores = 0.2

// target is a performance target: a limit on a metric for one endpoint and class. If baseline is
// set, the limit applies to the ratio to that endpoint in the same round.
type target struct {
	name          string
	class         string
	endpoint      string
	baseline      string // empty for an absolute limit
	metric        func(runRecord) float64
	atLeast       bool // limit is a minimum rather than a maximum
	limit         float64
	stretchGoal   float64 // stricter than limit; 0 if there is none
	loadSensitive bool    // the metric is affected by other load on the machine
}

const cpuPerCommand = "CPU per command"

// targets lists the targets in table order.
var targets = []target{
	{name: cpuPerCommand, class: "c50", endpoint: epShared, baseline: epHAProxy1, metric: proxyCPU, limit: 0.50, stretchGoal: 0.35},
	{name: cpuPerCommand, class: "c500", endpoint: epShared, baseline: epHAProxy1, metric: proxyCPU, limit: 0.50, stretchGoal: 0.35},
	{name: cpuPerCommand, class: "p16", endpoint: epShared, baseline: epHAProxy1, metric: proxyCPU, limit: 0.65, stretchGoal: 0.50},
	{name: cpuPerCommand, class: "p100", endpoint: epShared, baseline: epHAProxy1, metric: proxyCPU, limit: 0.90},
	{name: cpuPerCommand, class: "c1", endpoint: epShared, baseline: epHAProxy1, metric: proxyCPU, limit: 0.95},
	{name: cpuPerCommand, class: "open", endpoint: epShared, baseline: epHAProxy1, metric: proxyCPU, limit: 1.0},
	{name: cpuPerCommand, class: "64k", endpoint: epShared, baseline: epHAProxy1, metric: proxyCPU, limit: 0.8},
	{name: cpuPerCommand, class: "256k", endpoint: epShared, baseline: epHAProxy1, metric: proxyCPU, limit: 0.8},
	{name: cpuPerCommand, class: "1m", endpoint: epShared, baseline: epHAProxy1, metric: proxyCPU, limit: 0.8},
	{name: cpuPerCommand, class: "tls50", endpoint: epShared, baseline: epHAProxy1, metric: proxyCPU, limit: 0.55, stretchGoal: 0.45},
	{name: cpuPerCommand, class: "tls500", endpoint: epShared, baseline: epHAProxy1, metric: proxyCPU, limit: 0.45, stretchGoal: 0.35},
	{name: cpuPerCommand, class: "tls64k", endpoint: epShared, baseline: epHAProxy1, metric: proxyCPU, limit: 0.70, stretchGoal: 0.55},
	{name: "throughput", class: "c50", endpoint: epShared, baseline: epHAProxy1, metric: throughput, atLeast: true, limit: 1.9, loadSensitive: true},
	{name: "throughput", class: "c500", endpoint: epShared, baseline: epHAProxy1, metric: throughput, atLeast: true, limit: 2.2, loadSensitive: true},
	{name: "throughput", class: "p16", endpoint: epShared, baseline: epHAProxy1, metric: throughput, atLeast: true, limit: 1.2, loadSensitive: true},
	{name: cpuPerCommand, class: "c50", endpoint: epShared, baseline: epTwemproxy, metric: proxyCPU, limit: 0.60},
	{name: cpuPerCommand, class: "c500", endpoint: epShared, baseline: epTwemproxy, metric: proxyCPU, limit: 0.60},
	{name: cpuPerCommand, class: "p16", endpoint: epShared, baseline: epTwemproxy, metric: proxyCPU, limit: 0.15},
	{name: "throughput", class: "c50", endpoint: epShared, baseline: epDirect, metric: throughput, atLeast: true, limit: 0.80, stretchGoal: 0.90, loadSensitive: true},
	{name: "throughput", class: "c500", endpoint: epShared, baseline: epDirect, metric: throughput, atLeast: true, limit: 1.0, stretchGoal: 1.3, loadSensitive: true},
	{name: "throughput", class: "p16", endpoint: epShared, baseline: epDirect, metric: throughput, atLeast: true, limit: 0.80, stretchGoal: 1.0, loadSensitive: true},
	{name: "throughput", class: "p100", endpoint: epShared, baseline: epDirect, metric: throughput, atLeast: true, limit: 0.95, stretchGoal: 1.0, loadSensitive: true},
	{name: "p99", class: "c500", endpoint: epShared, baseline: epDirect, metric: p99, limit: 1.0, loadSensitive: true},
	{name: "p99", class: "open", endpoint: epShared, baseline: epHAProxy1, metric: p99, limit: 1.0, loadSensitive: true},
	{name: "p99.9", class: "open", endpoint: epShared, baseline: epHAProxy1, metric: p999, limit: 1.0, loadSensitive: true},
	{name: cpuPerCommand, class: "goredis", endpoint: epShared, baseline: epHAProxy1, metric: proxyCPU, limit: 0.65, stretchGoal: 0.50},
	{name: "throughput", class: "goredis", endpoint: epShared, baseline: epHAProxy1, metric: throughput, atLeast: true, limit: 1.3, loadSensitive: true},
	{name: cpuPerCommand, class: "short", endpoint: epShared, baseline: epHAProxy1, metric: proxyCPU, limit: 0.90, stretchGoal: 0.75},
	{name: cpuPerCommand, class: "script", endpoint: epShared, baseline: epHAProxy1, metric: proxyCPU, limit: 0.60},
	{name: cpuPerCommand, class: "multi", endpoint: epShared, baseline: epHAProxy1, metric: proxyCPU, limit: 0.65},
	{name: cpuPerCommand, class: "app", endpoint: epShared, baseline: epHAProxy1, metric: proxyCPU, limit: 0.65},
	{name: "throughput", class: "far-script", endpoint: epShared, baseline: epHAProxy1, metric: throughput, atLeast: true, limit: 1.5, loadSensitive: true},
	{name: "throughput", class: "far-p5000", endpoint: epShared, baseline: epHAProxy1, metric: throughput, atLeast: true, limit: 0.90, loadSensitive: true},
	{name: "throughput", class: "far-mixscript", endpoint: epShared, baseline: epHAProxy1, metric: throughput, atLeast: true, limit: 0.90, loadSensitive: true},
	{name: "throughput", class: "far-mixmulti", endpoint: epShared, baseline: epHAProxy1, metric: throughput, atLeast: true, limit: 0.90, loadSensitive: true},
	{name: "throughput", class: "far-connect", endpoint: epShared, baseline: epHAProxy1, metric: throughput, atLeast: true, limit: 0.95, loadSensitive: true},
	{name: "p99", class: "beside", endpoint: epShared, baseline: epHAProxy1, metric: p99, limit: 1.0, loadSensitive: true},
	{name: "p99", class: "far-beside", endpoint: epShared, baseline: epHAProxy1, metric: p99, limit: 1.0, loadSensitive: true},
	{name: "Redis' own CPU per command", class: "c500", endpoint: epShared, baseline: epDirect, metric: redisCPU, limit: 0.25},
	{name: cpuPerCommand, class: "c50", endpoint: epShared, baseline: epFloor, metric: proxyCPU, limit: 1.3, stretchGoal: 1.1},
	{name: cpuPerCommand, class: "c500", endpoint: epShared, baseline: epFloor, metric: proxyCPU, limit: 1.3, stretchGoal: 1.1},
	{name: cpuPerCommand, class: "c50", endpoint: epKeys, baseline: epShared, metric: proxyCPU, limit: 1.05, stretchGoal: 1.02},
	{name: cpuPerCommand, class: "p16", endpoint: epKeys, baseline: epShared, metric: proxyCPU, limit: 1.05, stretchGoal: 1.02},
	{name: "throughput", class: "w50", endpoint: epAck1, baseline: epShared, metric: throughput, atLeast: true, limit: 0.60, loadSensitive: true},
	{name: "throughput", class: "w500", endpoint: epAck1, baseline: epShared, metric: throughput, atLeast: true, limit: 0.60, loadSensitive: true},
	{name: "throughput", class: "w50", endpoint: epAck1, baseline: epWait1, metric: throughput, atLeast: true, limit: 3.0, loadSensitive: true},
	{name: "throughput", class: "w500", endpoint: epAck1, baseline: epWait1, metric: throughput, atLeast: true, limit: 3.0, loadSensitive: true},
	{name: cpuPerCommand, class: "r50", endpoint: epReplicas, baseline: epShared, metric: proxyCPU, limit: 1.15},
	{name: cpuPerCommand, class: "r500", endpoint: epReplicas, baseline: epShared, metric: proxyCPU, limit: 1.15},
	{name: cpuPerCommand, class: "rp16", endpoint: epReplicas, baseline: epShared, metric: proxyCPU, limit: 1.1},
	{name: "the master's CPU per command", class: "r50", endpoint: epReplicas, baseline: epShared, metric: redisCPU, limit: 0.05},
	{name: "reads from replicas, %", class: "r100k", endpoint: epReplicas, metric: replicaReads, atLeast: true, limit: 90},
	{name: "the master's CPU per command", class: "r100k", endpoint: epReplicas, baseline: epShared, metric: redisCPU, limit: 0.99},
	{name: "resident KiB per idle client", class: "idle5k", endpoint: epShared, metric: memoryPerIdle, limit: 0.5},
	{name: "resident KiB per idle client", class: "idle15k", endpoint: epShared, metric: memoryPerIdle, limit: 0.5},
	{name: "descriptors per client", class: "idle5k", endpoint: epShared, metric: fdsPerIdle, limit: 1},
	{name: "descriptors per client", class: "idle15k", endpoint: epShared, metric: fdsPerIdle, limit: 1},
	{name: cpuPerCommand, class: "c50", endpoint: epDedicated, baseline: epHAProxy1, metric: proxyCPU, limit: 1.0},
	{name: cpuPerCommand, class: "c500", endpoint: epDedicated, baseline: epHAProxy1, metric: proxyCPU, limit: 1.0},
	{name: "allocations per command", class: "c50", endpoint: epShared, metric: allocations, limit: 0},
	{name: "allocations per command", class: "p16", endpoint: epShared, metric: allocations, limit: 0},
}

// targetTable compares the results with the targets.
func (r *report) targetTable() table {
	t := table{title: "Targets", header: []string{"target", "result", "met?"}}
	for _, tgt := range slices.Concat(targets, r.beforeTargets()) {
		result, met := r.evaluate(tgt)
		t.rows = append(t.rows, []string{tgt.String(), result, met})
	}
	t.notes = append(t.notes,
		"A result is the median over all rounds, with the range in parentheses. It is rounded to two decimals before the comparison.",
		fmt.Sprintf("not comparable: no round had foreign load below %.1f cores in both runs, so throughput and latency are unreliable.", maxForeignCores))
	return t
}

// String describes the target's endpoint, class, metric and limit.
func (tgt target) String() string {
	text := fmt.Sprintf("%s, %s: %s", tgt.endpoint, tgt.class, tgt.name)
	sign, unit := "<=", ""
	if tgt.atLeast {
		sign = ">="
	}
	if tgt.baseline != "" {
		unit = " x " + tgt.baseline
	}
	text += fmt.Sprintf(" %s %s%s", sign, formatNumber(tgt.limit), unit)
	if tgt.stretchGoal != 0 {
		text += fmt.Sprintf(" (stretch goal %s)", formatNumber(tgt.stretchGoal))
	}
	return text
}

// evaluate returns the formatted result for a target and whether the target was met.
func (r *report) evaluate(tgt target) (result, met string) {
	samples, noisy := r.validSamples(tgt)
	if len(samples) == 0 && noisy {
		return noValue, "not comparable"
	}
	if len(samples) == 0 {
		return noValue, "not measured"
	}
	v := roundToHundredths(median(samples))
	result = formatNumber(v)
	if len(samples) > 1 {
		low, high := math.Inf(1), math.Inf(-1)
		for _, sample := range samples {
			low, high = min(low, sample), max(high, sample)
		}
		result += fmt.Sprintf(" (%s to %s)", formatNumber(low), formatNumber(high))
	}
	switch {
	case !tgt.meets(v, tgt.limit):
		return result, "no"
	case tgt.stretchGoal != 0 && tgt.meets(v, tgt.stretchGoal):
		return result, "yes, stretch goal too"
	}
	return result, "yes"
}

func (tgt target) meets(v, limit float64) bool {
	if tgt.atLeast {
		return v >= limit
	}
	return v <= limit
}

// roundToHundredths rounds to the precision of the limits, so that a result that prints the same as
// its limit meets it.
func roundToHundredths(v float64) float64 { return math.Round(v*100) / 100 }

// validSamples returns the target's metric for each round that had no errors and, if the target is
// load-sensitive, little foreign load. noisy reports whether a round was excluded only because of
// foreign load.
func (r *report) validSamples(tgt target) (samples []float64, noisy bool) {
	metric := tgt.metric
	if tgt.baseline != "" {
		metric = r.ratioTo(tgt.baseline, tgt.metric)
	}
	for _, run := range r.runsFor(tgt.class, tgt.endpoint) {
		baseline, found := run, true
		if tgt.baseline != "" {
			baseline, found = r.sameRoundRun(run, tgt.baseline)
		}
		if !found || run.Errors+baseline.Errors > 0 || math.IsNaN(metric(run)) {
			continue
		}
		if tgt.loadSensitive && max(run.ForeignCores, baseline.ForeignCores) >= maxForeignCores {
			noisy = true
			continue
		}
		samples = append(samples, metric(run))
	}
	return samples, noisy
}
