package redistest

import (
	"context"
	"errors"
	"fmt"
	"time"
)

const (
	// awaitTimeout bounds whatever waits under a context without a deadline.
	awaitTimeout = 60 * time.Second
	// The pause between two looks at a condition grows by a quarter each time,
	// within these bounds: quick for what is quick, light for what takes long.
	minPollInterval = 5 * time.Millisecond
	maxPollInterval = 100 * time.Millisecond
)

// withDefaultTimeout gives a context a deadline if it has none.
func withDefaultTimeout(ctx context.Context, d time.Duration) (context.Context, context.CancelFunc) {
	if _, ok := ctx.Deadline(); ok {
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, d)
}

// permanentError marks an error that no further waiting will cure.
type permanentError struct{ error }

func (f permanentError) Unwrap() error { return f.error }

// poll calls check until it returns nil, a final error, or until ctx ends: then
// poll returns the last thing that was not right yet.
func poll(ctx context.Context, check func() error) error {
	ctx, cancel := withDefaultTimeout(ctx, awaitTimeout)
	defer cancel()
	interval := minPollInterval
	timer := time.NewTimer(interval)
	defer timer.Stop()
	for {
		err := check()
		if err == nil || errors.As(err, new(permanentError)) {
			return err
		}
		timer.Reset(interval)
		select {
		case <-ctx.Done():
			return fmt.Errorf("%w, and waiting ended: %w", err, context.Cause(ctx))
		case <-timer.C:
		}
		interval = min(interval*5/4, maxPollInterval)
	}
}
