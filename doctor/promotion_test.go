package doctor

import (
	"strings"
	"testing"
	"time"

	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/suite"
)

// The Sentinel has the new name, and its failover proves it.
func TestRenamedCommandIsNotCalledForbidden(t *testing.T) {
	suite.Slow(t)
	t.Parallel()
	d := deploy(t, redistest.Options{Replicas: 1, Sentinels: 1, Args: []string{"--rename-command", "CONFIG", "HIDDEN"}})
	d.do(d.Sentinels, "SENTINEL", "SET", "mymaster", "rename-command", "CONFIG", "HIDDEN")
	got := Format(Examine(t.Context(), d.cfg, false))
	t.Log(got)
	if strings.Contains(got, "promotion-forbidden") || strings.Count(got, "[commands-renamed]") != 1 ||
		!strings.Contains(got, "renamed or disabled CONFIG GET") || !strings.Contains(got, aboutPromotion+", because rename-command has renamed CONFIG") {
		t.Error(got)
	}
	if err := d.Failover(t.Context()); err != nil {
		t.Error(err)
	}
}

func TestRenamedAndDisabledCommandsAreToldApart(t *testing.T) {
	suite.Slow(t)
	for _, server := range append(redistest.AvailableServers(t), redistest.RequireServer(t, redistest.Redis62)) {
		t.Run(server, func(t *testing.T) {
			d := deploy(t, redistest.Options{Server: server, Sentinels: 1, DownAfter: time.Minute,
				Args: []string{"--rename-command", "CONFIG", "HIDDEN", "--rename-command", "SLAVEOF", ""}})
			d.waitForTroubles("promotion-forbidden has disabled SLAVEOF;", "commands-renamed has renamed CONFIG on")
		})
	}
}
