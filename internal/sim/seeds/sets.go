package seeds

import "iter"

// Range returns the seeds from first to last, inclusive. Every range has the same mix of settings.
func Range(first, last uint64) iter.Seq[uint64] {
	return func(yield func(uint64) bool) {
		for seed := first; yield(seed) && seed < last; seed++ {
		}
	}
}

// Quick returns the seeds of "make test".
func Quick() iter.Seq[uint64] { return Range(1, 40) }

// Full returns the seeds of "make test-full", to which the floors apply.
func Full() iter.Seq[uint64] { return Range(1, 1600) }
