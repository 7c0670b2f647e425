package durations

import "time"

// Deprecated: use [Counts.Merge].
func (c *Counts) Join(o Counts) { c.Merge(o) }

// Deprecated: use [Counts.Quantile].
func (c Counts) Within(q float64) time.Duration { return c.Quantile(q) }

// Deprecated: use [BucketBounds].
var Edges = BucketBounds
