//go:build linux

package main

import (
	"math/bits"
	"time"
)

// Each power of two is divided into 128 buckets, so the error of a quantile is below 0.8%.
// Latencies are capped at about 68 s.
const (
	subBucketBits = 7
	maxValueBits  = 36
	numBuckets    = (maxValueBits-subBucketBits-1)<<subBucketBits + 2<<subBucketBits
)

// histogram counts latencies in fixed buckets. It never allocates, so recording a value takes only
// a few nanoseconds. The zero value is an empty histogram.
type histogram struct {
	counts [numBuckets]uint64
	total  uint64
	max    int64 // exact
}

// bucketIndex returns the bucket for a latency in nanoseconds. Values below 256 have one bucket
// each; above that, each power of two has 128.
func bucketIndex(ns int64) int {
	v := uint64(min(max(ns, 0), 1<<maxValueBits-1))
	shift := max(bits.Len64(v)-subBucketBits-1, 0)
	return shift<<subBucketBits + int(v>>shift)
}

// bucketMidpoint returns the value that represents a bucket.
func bucketMidpoint(bucket int) int64 {
	if bucket < 2<<subBucketBits {
		return int64(bucket)
	}
	shift := bucket>>subBucketBits - 1
	low := int64(bucket-shift<<subBucketBits) << shift
	return low + int64(1)<<shift/2
}

func (h *histogram) add(ns int64) {
	h.counts[bucketIndex(ns)]++
	h.total++
	h.max = max(h.max, ns)
}

// quantile returns the q-quantile (0 to 1) of the latencies, or 0 if the histogram is empty.
func (h *histogram) quantile(q float64) time.Duration {
	if h.total == 0 {
		return 0
	}
	rank := max(uint64(q*float64(h.total)+0.5), 1)
	var seen uint64
	for i, n := range h.counts {
		seen += n
		if seen >= rank {
			return time.Duration(min(bucketMidpoint(i), h.max))
		}
	}
	return time.Duration(h.max)
}
