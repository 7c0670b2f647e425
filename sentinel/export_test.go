package sentinel

import (
	"context"
	"errors"
	"net/netip"

	"github.com/rs/zerolog"

	"holdfast/config"
)

// NewWithoutNetwork returns a Group that connects only with dial, and resolves no name.
func NewWithoutNetwork(cfg *config.Config, dial dialer) *Group {
	g := newGroup(cfg.Sentinel, cfg.Failover, cfg.Masters(), cfg.Redis.TLS, zerolog.Nop(), dial)
	g.resolver.Lookup = func(context.Context, string) ([]netip.Addr, error) { return nil, errors.New("no such host") }
	return g
}
