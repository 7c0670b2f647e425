//go:build !linux

package vip

import (
	"context"
	"errors"
	"net/netip"

	"github.com/rs/zerolog"

	"holdfast/config"
	"holdfast/internal/eventlog"
)

// Routers runs the VRRP instances of this node. Only Linux supports any.
type Routers struct{}

// New returns an error if any instance is configured.
func New(instances []config.VIP, _ func([]netip.Addr), _ zerolog.Logger) (*Routers, error) {
	if len(instances) > 0 {
		return nil, errors.New("virtual addresses require Linux")
	}
	return &Routers{}, nil
}

// ExecIfNotifyHelper does nothing.
func ExecIfNotifyHelper() {}

// Check returns the error of New.
func Check(instances []config.VIP) error {
	_, err := New(instances, nil, zerolog.Nop())
	return err
}

// Run blocks until ctx is done.
func (*Routers) Run(ctx context.Context) { <-ctx.Done() }

// Pause returns no instances.
func (*Routers) Pause() []string { return nil }

// Resume does nothing.
func (*Routers) Resume() {}

// EnableYieldRequests returns a channel that never receives.
func (*Routers) EnableYieldRequests() <-chan string { return nil }

// Yield reports that this node was not master.
func (*Routers) Yield(string, YieldOptions) bool { return false }

// TakeOver reports that this node is not master.
func (*Routers) TakeOver(string, string) bool { return false }

// RecordMoves does nothing.
func (*Routers) RecordMoves(*eventlog.Log) {}

// Inherit does nothing.
func (*Routers) Inherit([]string) {}

// SetFitness does nothing.
func (*Routers) SetFitness(string, Fitness) {}

// FitnessRequests returns a channel that never receives.
func (*Routers) FitnessRequests() <-chan struct{} { return nil }

// Stats returns an empty list.
func (*Routers) Stats() []Stats { return []Stats{} }
