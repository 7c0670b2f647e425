package proxy

import "time"

// instant is a reading of the monotonic clock. Loops use it in place of time.Time, which is three
// times as large and slower to compare. The zero value is in the distant past, and means "never" or
// "not set".
type instant int64

// clockStart is the time at which the clock reads clockOffset.
var clockStart = time.Now()

const clockOffset = instant(100 * 365 * 24 * time.Hour)

func readClock() instant { return clockOffset.Add(time.Since(clockStart)) }
func instantOf(t time.Time) instant {
	return clockOffset.Add(max(t.Sub(clockStart), -time.Duration(clockOffset)))
}

// Time converts i for other packages. Use time.Now for a time that is displayed.
func (i instant) Time() time.Time { return clockStart.Add(i.Sub(clockOffset)) }

func (i instant) Add(d time.Duration) instant     { return i + instant(d) }
func (i instant) Sub(other instant) time.Duration { return time.Duration(i - other) }

const (
	minBackoff = 10 * time.Millisecond
	maxBackoff = 500 * time.Millisecond
)

// backoff delays the next attempt after a failure. The zero value allows one now.
type backoff struct {
	until    instant
	failures int32 // in a row
	refusals int32 // how many of them were refusals; fail lowers it after a reset of failures
}

func (b *backoff) isActive(now instant) bool { return now < b.until }

// fail counts a failure. Each doubles the delay, from minBackoff to maxBackoff.
func (b *backoff) fail(now instant) {
	b.delay(now, min(minBackoff<<min(b.failures, 10), maxBackoff))
	b.refusals = min(b.refusals, b.failures)
	b.failures++
}

// refuse is fail for an attempt that the node has answered.
func (b *backoff) refuse(now instant) {
	b.fail(now)
	b.refusals++
}

// unanswered returns how many of the failures were not refusals.
func (b *backoff) unanswered() int32 { return max(0, b.failures-b.refusals) }

// delay sets a fixed delay without counting a failure.
func (b *backoff) delay(now instant, d time.Duration) { b.until = now.Add(d) }
