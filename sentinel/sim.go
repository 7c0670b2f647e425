//go:build sim

package sentinel

import (
	"github.com/rs/zerolog"

	"holdfast/config"
	"holdfast/internal/sim/simnet"
)

// NewSimulated is like New, for a process on the simulator's network.
func NewSimulated(cfg *config.Config, log zerolog.Logger, p *simnet.Process) *Group {
	return newGroup(cfg.Sentinel, cfg.Failover, cfg.Masters(), cfg.Redis.TLS, log, p.Dial)
}

func isReadable(fd uintptr) bool { return simnet.Readable(int(fd)) }
