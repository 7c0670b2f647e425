//go:build linux

package main

// maxRegression is how much worse than the binary of -before holdfast may be.
const maxRegression = 0.03

// beforeTargets returns the targets for each class and mode in which both binaries were measured.
func (r *report) beforeTargets() (all []target) {
	for _, c := range classes {
		for _, pair := range [][2]string{{epShared, epBefore}, {epDedicated, epBeforeDedicated}} {
			if len(r.runsFor(c.name, pair[0])) == 0 || len(r.runsFor(c.name, pair[1])) == 0 {
				continue
			}
			add := func(tgt target) {
				tgt.class, tgt.endpoint, tgt.baseline, tgt.loadSensitive = c.name, pair[0], pair[1], true
				all = append(all, tgt)
			}
			if c.rate == 0 || c.deepPipeline > 0 { // otherwise the generator sets it
				add(target{name: "throughput", metric: throughput, atLeast: true, limit: 1 - maxRegression})
			}
			add(target{name: "p50", metric: p50, limit: 1 + maxRegression})
		}
	}
	return all
}
