//go:build linux

package main

import (
	"math"
	"math/rand/v2"
	"slices"
	"testing"
)

func TestBucketsAreOrderedAndContiguous(t *testing.T) {
	last := -1
	for _, ns := range []int64{0, 1, 127, 128, 255, 256, 257, 258, 511, 512, 1023, 1024, 1 << 20, 1<<36 - 1} {
		b := bucketIndex(ns)
		if b < last || b >= numBuckets {
			t.Errorf("bucketIndex(%d) = %d, want at least %d and less than %d", ns, b, last, numBuckets)
		}
		last = b
	}
	if last != numBuckets-1 {
		t.Errorf("the largest value is in bucket %d, want the last of %d", last, numBuckets)
	}
	for b := range numBuckets {
		if got := bucketIndex(bucketMidpoint(b)); got != b {
			t.Fatalf("midpoint %d of bucket %d maps to bucket %d", bucketMidpoint(b), b, got)
		}
	}
}

func TestBucketsOfValuesOutOfRange(t *testing.T) {
	if got := bucketIndex(-5); got != 0 {
		t.Errorf("bucketIndex(-5) = %d, want 0", got)
	}
	if got := bucketIndex(math.MaxInt64); got != numBuckets-1 {
		t.Errorf("bucketIndex(MaxInt64) = %d, want the last bucket", got)
	}
}

func TestQuantilesAgreeWithSortedValues(t *testing.T) {
	random := rand.New(rand.NewPCG(3, 4))
	var h histogram
	values := make([]int64, 20_001)
	for i := range values {
		values[i] = int64(math.Exp(random.Float64() * 20)) // 1 ns to 0.5 s
		h.add(values[i])
	}
	slices.Sort(values)
	for _, q := range []float64{0, 0.01, 0.5, 0.99, 0.999, 1} {
		want := float64(values[int(q*float64(len(values)-1))])
		got := float64(h.quantile(q))
		if math.Abs(got-want) > 0.01*want+1 {
			t.Errorf("quantile(%v) = %v, want about %v", q, got, want)
		}
	}
	if h.max != values[len(values)-1] {
		t.Errorf("max = %d, want %d", h.max, values[len(values)-1])
	}
}

func TestQuantileOfFewValues(t *testing.T) {
	var h histogram
	if got := h.quantile(0.5); got != 0 {
		t.Errorf("quantile of an empty histogram = %v, want 0", got)
	}
	h.add(1000)
	for _, q := range []float64{0, 0.5, 1} {
		if got := h.quantile(q); got < 992 || got > 1000 {
			t.Errorf("quantile(%v) = %d, want about 1000", q, got)
		}
	}
}

func BenchmarkHistogramAdd(b *testing.B) {
	var h histogram
	for i := range b.N {
		h.add(int64(i) * 17 % 5_000_000)
	}
}
