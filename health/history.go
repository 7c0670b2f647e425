package health

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"holdfast/durations"
	"holdfast/internal/peak"
	"holdfast/proxy"
)

// The plots on the status page cover five minutes, with one sample per second.
const (
	sampleInterval = time.Second
	maxSamples     = 300
)

// latencySamples is the number of samples (one minute) over which latency is computed.
const latencySamples = 60

// sample is the traffic of one sampleInterval.
type sample struct {
	answered, bytes uint64
	waiting         int             // clients waiting at the end of the interval
	p99             time.Duration   // latency across all masters; 0 if no command was timed
	latencies       []latencyCounts // by master; nil in samples older than latencySamples
}

// latencyCounts is the latency distribution of one master's commands, end to end and at the node.
type latencyCounts struct {
	total, node distribution
	peaks       []peak.Latency // only in a cumulative sample
}

// distribution is a histogram and, except in a cumulative sample, its largest duration.
type distribution struct {
	durations.Counts
	largest peak.Largest
}

func (d *distribution) merge(other distribution) {
	d.Counts.Merge(other.Counts)
	d.largest = max(d.largest, other.largest)
}

func (d distribution) percentile(q float64) time.Duration { return d.largest.Cap(d.Quantile(q)) }

// sub returns the difference between two cumulative counts.
func (c latencyCounts) sub(earlier latencyCounts) (d latencyCounts) {
	d.total.Counts, d.node.Counts = c.total.Since(earlier.total.Counts), c.node.Since(earlier.node.Counts)
	for loop, peaks := range c.peaks {
		d.total.largest = max(d.total.largest, peaks.Total.Since(earlier.peaks[loop].Total))
		d.node.largest = max(d.node.largest, peaks.Node.Since(earlier.peaks[loop].Node))
	}
	return d
}

// sub returns the difference between two cumulative samples.
func (s sample) sub(earlier sample) sample {
	d := sample{answered: s.answered - earlier.answered, bytes: s.bytes - earlier.bytes, waiting: s.waiting}
	var total distribution
	for i, counts := range s.latencies {
		counts = counts.sub(earlier.latencies[i])
		d.latencies = append(d.latencies, counts)
		total.merge(counts.total)
	}
	d.p99 = total.percentile(0.99)
	return d
}

// history stores the last maxSamples samples.
type history struct {
	mu      sync.Mutex // guards the fields below
	samples []sample   // oldest first
}

// run adds a sample every second until ctx is done.
func (h *history) run(ctx context.Context, stats func() proxy.Stats) {
	ticker := time.NewTicker(sampleInterval)
	defer ticker.Stop()
	prev := cumulativeSample(stats())
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
		cur := cumulativeSample(stats())
		h.add(cur.sub(prev))
		prev = cur
	}
}

// cumulativeSample returns the totals over all masters since startup.
func cumulativeSample(st proxy.Stats) (total sample) {
	for _, s := range st.Masters {
		total.answered += s.Answered
		total.bytes += s.BytesIn + s.BytesOut
		total.waiting += s.Waiting
		total.latencies = append(total.latencies, latencyCounts{distribution{Counts: s.Whole}, distribution{Counts: s.Node}, s.Peaks})
	}
	return total
}

func (h *history) add(s sample) {
	h.mu.Lock()
	defer h.mu.Unlock()
	// The event loops publish their timings later than their counts, so a sample can miss them.
	if n := len(h.samples); n > 0 && s.p99 == 0 && s.answered > 0 {
		s.p99 = h.samples[n-1].p99
	}
	if len(h.samples) == maxSamples {
		h.samples = slices.Delete(h.samples, 0, 1)
	}
	if h.samples = append(h.samples, s); len(h.samples) > latencySamples {
		h.samples[len(h.samples)-1-latencySamples].latencies = nil
	}
}

// Latency is the command latency over the last minute, in seconds.
type Latency struct {
	Commands uint64  `json:"commands"` // number of commands timed; each client has at most one timed at a time
	Half     float64 `json:"p50"`      // median, from receiving a command to sending its reply
	Most     float64 `json:"p99"`      // 99th percentile of the same time
	NodeHalf float64 `json:"node_p50"` // median time spent at the master or a replica
	NodeMost float64 `json:"node_p99"` // 99th percentile of the time spent at the master or a replica
}

// latency returns the latency of the master with the given index.
func (h *history) latency(master int) Latency {
	h.mu.Lock()
	defer h.mu.Unlock()
	var sum latencyCounts
	for _, s := range h.samples {
		if s.latencies != nil {
			sum.total.merge(s.latencies[master].total)
			sum.node.merge(s.latencies[master].node)
		}
	}
	return Latency{
		Commands: sum.total.Count, Half: sum.total.percentile(0.5).Seconds(), Most: sum.total.percentile(0.99).Seconds(),
		NodeHalf: sum.node.percentile(0.5).Seconds(), NodeMost: sum.node.percentile(0.99).Seconds(),
	}
}

// Plot is one graph on the status page.
type Plot struct {
	Title     string
	Now, Most string // the latest and the highest value, formatted; "" if there is no measurement
	Points    string // SVG polyline points, maxSamples wide and plotHeight high
	Path      string // the same points as SVG path data, with gaps where nothing was measured
}

const plotHeight = 40

// plots returns the graphs for the status page.
func (h *history) plots() []Plot {
	h.mu.Lock()
	samples := slices.Clone(h.samples)
	h.mu.Unlock()
	if len(samples) < 2 {
		return nil
	}
	formatNanos := func(n uint64) string { return formatSeconds(time.Duration(n).Seconds()) }
	return []Plot{
		newPlot("commands per second", samples, func(s sample) (uint64, bool) { return s.answered, true }, formatCount),
		newPlot("p99 latency", samples, func(s sample) (uint64, bool) { return uint64(s.p99), s.p99 > 0 }, formatNanos),
		newPlot("traffic per second", samples, func(s sample) (uint64, bool) { return s.bytes, true }, formatBytes),
		newPlot("clients waiting", samples, func(s sample) (uint64, bool) { return uint64(s.waiting), true }, formatCount),
	}
}

// newPlot plots the samples. Those for which value reports no measurement leave a gap.
func newPlot(title string, samples []sample, value func(sample) (n uint64, measured bool), format func(uint64) string) Plot {
	peak := uint64(0)
	for _, s := range samples {
		n, _ := value(s)
		peak = max(peak, n)
	}
	plot := Plot{Title: title}
	var points []string
	var path strings.Builder
	for i, s := range samples {
		n, measured := value(s)
		if !measured {
			plot.Now = ""
			continue
		}
		height := float64(n) / float64(max(peak, 1)) * (plotHeight - 2)
		point := fmt.Sprintf("%d,%.1f", maxSamples-len(samples)+i, plotHeight-1-height)
		if plot.Now == "" {
			path.WriteString("M" + point) // and a line to itself, so that a single point is visible
		}
		path.WriteString("L" + point)
		points = append(points, point)
		plot.Now, plot.Most = format(n), format(peak)
	}
	plot.Points, plot.Path = strings.Join(points, " "), path.String()
	return plot
}
