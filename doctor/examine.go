package doctor

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/rs/zerolog"

	"holdfast/config"
	"holdfast/proxy"
	"holdfast/sentinel"
	"holdfast/vip"
)

// Examine returns the troubles that cfg would have on this machine. It queries Sentinels and nodes
// as holdfast does, and changes nothing. running says whether holdfast already runs here; if it
// does not, Examine also checks the host's requirements. It returns within a few seconds even if no
// server responds.
func Examine(ctx context.Context, cfg *config.Config, running bool) []Trouble {
	return examine(ctx, cfg, running, nil)
}

// examine is Examine. taken lists the listeners' addresses that a program other than the running
// holdfast has.
func examine(ctx context.Context, cfg *config.Config, running bool, taken []string) []Trouble {
	l := &troubleList{}
	if !running {
		checkHost(l, cfg)
	}
	checkAnnouncedHosts(l, cfg)
	failover := cfg.Failover
	failover.DemoteOldMaster, failover.OnCrash = false, config.OnCrashWait
	group := sentinel.New(cfg.Sentinel, failover, cfg.Masters(), cfg.Redis.TLS, zerolog.Nop())
	for _, listener := range cfg.Listeners {
		// An address that is in use is not holdfast's own: the Redis node itself may be listening there.
		if !l.has("listener-unbound", listener.Address) && !slices.Contains(taken, listener.Address) {
			group.AddListenAddress(listener.Address)
		}
	}
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan struct{})
	go func() {
		defer close(done)
		group.Run(ctx)
	}()
	defer func() {
		cancel()
		<-done
	}()
	waitForDiscovery(ctx, group, 2*time.Duration(cfg.Sentinel.Timeout)+settleTime)
	poller := NewNodePoller(func() []sentinel.MasterStats { return group.Stats().Masters }, cfg).UseDialerOf(group)
	poller.Poll(ctx)
	poller.repollIfCopying(ctx)
	s := Snapshot{Now: time.Now(), Sentinel: group.Stats(), Nodes: poller.Nodes(), Config: cfg, Listeners: cfg.Listeners, besideRunning: running}
	s.Proxy = idleProxyStats(cfg, s.Sentinel)
	if keys := cfg.Handover.Keys(); keys != nil {
		s.Handover = keys.Current()
	}
	for _, listener := range cfg.Listeners {
		s.resolvedAddrs = append(s.resolvedAddrs, resolveListenAddr(ctx, listener.Address, time.Duration(cfg.Sentinel.Timeout)))
	}
	for _, v := range cfg.VIP {
		s.Routers = append(s.Routers, vip.Stats{Name: v.Name, Addresses: v.Addresses})
	}
	announcedCfg := *cfg
	announcedCfg.Sentinel.TLS = group.Sentinels().TLS // accepts the names that discovered Sentinels announce
	for _, m := range s.Sentinel.Masters {
		checkSentinelCommands(ctx, l, &announcedCfg, s.Sentinel, m.View.Name)
		s.checkDetectionTime(l, m)
		l.skipped = append(l.skipped, s.skippedFor(m)...)
	}
	for _, n := range s.Nodes {
		poller.checkNodeACL(ctx, l, n)
		poller.checkBypass(ctx, l, cfg, n)
		poller.checkNodeRights(ctx, l, cfg, n, slices.ContainsFunc(s.Sentinel.Masters, func(m sentinel.MasterStats) bool { return m.View.Master == n.Address }))
	}
	// The remedies for a Sentinel do not apply to an endpoint.
	others := slices.DeleteFunc(s.Troubles(), func(t Trouble) bool { return l.has("sentinel-is-holdfast", t.About) })
	l.troubles = append(l.troubles, others...)
	l.skipped.report(l)
	return sortBySeverity(l.troubles)
}

// idleProxyStats returns the statistics of a proxy that has bound all its listeners and has no
// clients.
func idleProxyStats(cfg *config.Config, stats sentinel.Stats) (st proxy.Stats) {
	for _, listener := range cfg.Listeners {
		l := proxy.ListenerStats{Address: listener.Address, Master: listener.Master, Mode: string(listener.Mode), Role: listener.Role, Announce: listener.Announce,
			Bound: true, Acknowledge: listener.Acknowledge, AcknowledgeWithout: listener.AcknowledgeWithout}
		if listener.Role == config.RoleSentinel {
			l.Mode = string(listener.Role)
		}
		if listener.TLS.On() {
			if keys, err := listener.TLS.Keys(); err == nil { // the files were readable a moment ago
				l.TLS = &proxy.TLS{Expires: keys.Current().Expires(), Files: keys.Current().Files}
			}
		}
		st.Listeners = append(st.Listeners, l)
	}
	for _, m := range stats.Masters {
		traffic := proxy.MasterStats{Name: m.View.Name, MaxWait: cfg.Hold.Wait(m.DownAfter).Seconds()}
		if m.View.Serving() && !m.View.Proven && slices.ContainsFunc(cfg.Listeners, func(l config.Listener) bool {
			return l.Master == traffic.Name && (l.Trust || l.Password != "") && l.Role != config.RoleSentinel && cfg.LoginFor(l) == cfg.Masters()[l.Master]
		}) { // checkNodeRights tests the other logins
			traffic.Barred, traffic.Trouble = true, m.LastProbe
		}
		st.Masters = append(st.Masters, traffic)
	}
	return st
}

// waitForDiscovery waits up to timeout until every Sentinel is found and has responded or failed, and
// every master is served.
func waitForDiscovery(ctx context.Context, group *sentinel.Group, timeout time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	ticker := time.NewTicker(20 * time.Millisecond)
	defer ticker.Stop()
	for !discoveryDone(group.Stats()) {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
	}
}

func discoveryDone(s sentinel.Stats) bool {
	for _, sn := range s.Sentinels {
		if sn.Error == "" && sn.EventError == "" && !sn.Subscribed {
			return false
		}
	}
	for _, m := range s.Masters {
		if !m.View.Serving() || (Snapshot{Now: time.Now(), Sentinel: s}).isCountIncomplete(m) {
			return false
		}
	}
	return len(s.Sentinels) > 0
}

// Format formats troubles for a terminal, each followed by its suggested command, if any.
func Format(troubles []Trouble) string {
	if len(troubles) == 0 {
		return "no trouble was found\n"
	}
	var out strings.Builder
	for _, t := range troubles {
		fmt.Fprintf(&out, "%-8s  %s", t.Severity, t.Text)
		if t.ID != "" { // the first release reports none
			fmt.Fprintf(&out, "  [%s]", t.ID)
		}
		out.WriteString("\n")
		if t.Command != "" {
			fmt.Fprintf(&out, "          $ %s\n", t.Command)
		}
	}
	return out.String()
}
