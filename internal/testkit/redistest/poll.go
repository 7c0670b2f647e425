package redistest

import (
	"context"
	"errors"
	"fmt"
	"time"
)

const (
	// awaitTimeout limits waits whose context has no deadline.
	awaitTimeout = 60 * time.Second
	// The polling interval grows by a quarter each time within these bounds, so that short waits
	// return quickly and long ones cause little load.
	minPollInterval = 5 * time.Millisecond
	maxPollInterval = 100 * time.Millisecond
)

// withDefaultTimeout applies the timeout d if ctx has no deadline.
func withDefaultTimeout(ctx context.Context, d time.Duration) (context.Context, context.CancelFunc) {
	if _, ok := ctx.Deadline(); ok {
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, d)
}

// permanentError wraps an error that makes poll stop retrying.
type permanentError struct{ error }

func (e permanentError) Unwrap() error { return e.error }

// poll calls check until it returns nil or a permanentError. If ctx is done first, poll returns the
// last error of check, joined with the context's cause.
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
			return fmt.Errorf("%w; gave up waiting: %w", err, context.Cause(ctx))
		case <-timer.C:
		}
		interval = min(interval*5/4, maxPollInterval)
	}
}
