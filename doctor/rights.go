package doctor

import (
	"cmp"
	"context"
	"net"
	"strings"
	"time"

	"holdfast/config"
	"holdfast/internal/rights"
	"holdfast/node"
	"holdfast/sentinel"
)

// checkSentinelCommands checks that each Sentinel is a real one, and allows holdfast's user to run
// a switchover and, if configured, to request a failover.
func checkSentinelCommands(ctx context.Context, l *troubleList, cfg *config.Config, stats sentinel.Stats, master string) {
	sentinels := node.Servers{TLS: cfg.Sentinel.TLS, Key: "sentinel.tls", Dial: new(net.Dialer).DialContext}
	for _, s := range stats.Sentinels {
		if !s.Connected {
			continue
		}
		err := sentinels.WithConn(ctx, s.Address, cfg.Sentinel.Login, time.Duration(cfg.Sentinel.Timeout), func(c *node.Conn) error {
			if cfg.Failover.OnCrash == config.OnCrashRequest {
				checkFailoverRight(l, cfg.Sentinel, c, master, s.Address)
			}
			_, err := c.Do("SENTINEL", "CKQUORUM", master)
			if err == nil && cfg.Failover.OnCrash != config.OnCrashRequest {
				err = rights.CheckSentinel(c, "FAILOVER")
			}
			if err == nil {
				checkOptionalRights(l, cfg.Sentinel, c, master, s.Address)
			}
			return err
		})
		if node.Refused(err) && strings.Contains(err.Error(), "holdfast's Sentinel endpoint") && !l.has("sentinel-is-holdfast", s.Address) {
			l.add("sentinel-is-holdfast", "", s.Address, "%s is the Sentinel endpoint of a holdfast, which names only its own listeners and reports no failovers; list only real Sentinels in sentinel.addresses", s.Address)
		}
		if err != nil && strings.HasPrefix(err.Error(), "NOPERM") {
			trouble := l.add("rights-missing", master, s.Address, "Sentinel %s: user %s lacks an ACL permission that \"holdfast switchover\" needs (%v); grant it as a user that may run ACL SETUSER",
				s.Address, cmp.Or(cfg.Sentinel.Username, "default"), err)
			suggestSwitchoverRights(trouble, cfg.Sentinel, s.Address)
		}
	}
}

// checkOptionalRights checks the rights on the Sentinel at c without which a switchover protects less.
func checkOptionalRights(l *troubleList, cfg config.Sentinel, c *node.Conn, master, addr string) {
	var rules, purposes []string
	if rights.IsForbidden(rights.CheckSentinelSet(c)) {
		rules, purposes = append(rules, "+sentinel|set"), append(purposes, "keep errors from the clients of other holdfasts")
	}
	if rights.IsForbidden(rights.CheckSentinel(c, "RESET")) {
		rules, purposes = append(rules, "+sentinel|reset"), append(purposes, "abort a failover that is stuck")
	}
	if len(rules) > 0 {
		trouble := l.add("rights-missing", master, addr, "Sentinel %s: user %s lacks %s, which \"holdfast switchover\" needs to %s; grant that as a user that may run ACL SETUSER",
			addr, cmp.Or(cfg.Username, "default"), strings.Join(rules, " and "), strings.Join(purposes, " and to "))
		suggestSentinelRights(trouble, cfg, addr, rules...)
	}
}
