package daemon

import (
	"cmp"
	"context"
	"slices"
	"time"

	"holdfast/config"
	"holdfast/internal/rights"
	"holdfast/sentinel"
)

// A successor must serve everything that its predecessor serves, and every master that is new in the
// configuration. This file decides how long it waits for that.

// VerifyTimeout is how long a successor tries to verify the masters before it reports those that
// are still unverified.
var VerifyTimeout = 10 * time.Second // tests change it

// unverifiedMasters returns, by name and with the reason, the masters that this process cannot
// serve or on which its own login is refused or missing. It also includes unavailable replicas of
// listeners with role: replica.
func unverifiedMasters(cfg *config.Config, st sentinel.Stats) map[string]string {
	names := make(map[string]string)
	for _, m := range st.Masters {
		if !m.View.Serving() {
			names[m.View.Name] = cmp.Or(m.Reason, m.View.Reason)
		} else if m.LoginRefused || !m.View.Proven && cfg.LogsInForClients(m.View.Name) {
			names[m.View.Name] = m.LastProbe
		}
	}
	for _, v := range st.Deputies {
		if !v.Serving() {
			names[v.Name] = v.Reason
		}
	}
	return names
}

// addRefusedClientLogins adds the masters that refuse a listener's login for its clients to unverified, and
// returns that. The probes do not notice this if holdfast has another login.
func (srv *server) addRefusedClientLogins(ctx context.Context, st sentinel.Stats, unverified map[string]string) map[string]string {
	for _, m := range st.Masters {
		if _, known := unverified[m.View.Name]; known {
			continue
		}
		if err := rights.CheckClientLogins(ctx, srv.group.Nodes(), srv.cfg, m.View.Name, m.View.Master); err != nil {
			unverified[m.View.Name] = err.Error()
		}
	}
	return unverified
}

// awaitMasters waits until this process has verified what it must, at most for VerifyTimeout. It
// returns the masters that remain unverified.
func (srv *server) awaitMasters(ctx context.Context) map[string]string {
	for start := time.Now(); ; time.Sleep(10 * time.Millisecond) {
		stats, elapsed := srv.group.Stats(), time.Since(start)
		unverified := unverifiedMasters(srv.cfg, stats)
		// Connecting to a Sentinel and polling it may each take sentinel.timeout.
		triedSentinels := elapsed > 2*time.Duration(srv.cfg.Sentinel.Timeout) || allSentinelsFailed(stats)
		waiting := false
		for name := range unverified {
			waiting = waiting || shouldWait(stats, name, srv.predecessor.masters[name], triedSentinels)
		}
		if !waiting || elapsed >= VerifyTimeout || ctx.Err() != nil {
			return srv.addRefusedClientLogins(ctx, stats, unverified)
		}
	}
}

// shouldWait reports whether to wait for an unverified master, given its state in the predecessor.
// A master that the predecessor lacks too gets one attempt: the new configuration may correct the
// cause, and the time for which its clients are held depends on the Sentinels' reports.
func shouldWait(stats sentinel.Stats, name string, before masterState, triedSentinels bool) bool {
	if slices.ContainsFunc(stats.Deputies, func(v *sentinel.View) bool { return v.Name == name }) {
		return !before.Unserved
	}
	switch m := findMaster(stats, name); {
	case m.Refused: // by failover.lineage: require, which waiting would not change
		return false
	case !before.Unverified, !before.Unserved && !m.View.Serving(), isFailingOver(m):
		return true
	default:
		return m.LastProbe == "" && !triedSentinels
	}
}

// findMaster returns the named master, or the zero value.
func findMaster(stats sentinel.Stats, name string) sentinel.MasterStats {
	if i := slices.IndexFunc(stats.Masters, func(m sentinel.MasterStats) bool { return m.View.Name == name }); i >= 0 {
		return stats.Masters[i]
	}
	return sentinel.MasterStats{}
}

// isFailingOver reports whether m is fenced by a failover or a switchover, which ends within
// seconds, rather than by a partition.
func isFailingOver(m sentinel.MasterStats) bool {
	return m.View.State == sentinel.Fenced && m.CutOff == ""
}

func allSentinelsFailed(stats sentinel.Stats) bool {
	return len(stats.Sentinels) > 0 && !slices.ContainsFunc(stats.Sentinels, func(s sentinel.SentinelStats) bool { return s.Connected || s.Error == "" })
}
