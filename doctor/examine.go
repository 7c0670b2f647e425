package doctor

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/rs/zerolog"

	"holdfast/config"
	"holdfast/node"
	"holdfast/proxy"
	"holdfast/sentinel"
	"holdfast/vip"
)

// Examine returns the troubles that cfg would have on this machine. It queries Sentinels and nodes
// as holdfast does, and changes nothing. running says whether holdfast already runs here; if it
// does not, Examine also checks the host's requirements. It returns within a few seconds even if no
// server responds.
func Examine(ctx context.Context, cfg *config.Config, running bool) []Trouble {
	l := &troubleList{}
	if !running {
		checkHost(l, cfg)
	}
	checkAnnouncedHosts(l, cfg)
	failover := cfg.Failover
	failover.DemoteOldMaster, failover.OnCrash = false, config.OnCrashWait
	group := sentinel.New(cfg.Sentinel, failover, cfg.Masters(), cfg.Redis.TLS, zerolog.Nop())
	for _, listener := range cfg.Listeners {
		if !l.has("listener-unbound", listener.Address) { // do not register an address that is in use as holdfast's own: the Redis node itself may be listening there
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
	}
	for _, n := range s.Nodes {
		poller.checkNodeACL(ctx, l, n)
		poller.checkBypass(ctx, l, cfg, n)
		if s.requestsFailovers() {
			poller.checkLeaseRights(ctx, l, n)
		}
	}
	// The remedies for a Sentinel do not apply to an endpoint.
	others := slices.DeleteFunc(s.Troubles(), func(t Trouble) bool { return l.has("sentinel-is-holdfast", t.About) })
	return sortBySeverity(append(l.troubles, others...))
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
		if m.View.Serving() && !m.View.Proven && cfg.LogsInForClients(traffic.Name) {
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

// checkNodeACL checks that the user with which Sentinels log in to n may promote and demote it. It
// needs ACL DRYRUN, from Redis 7.
func (p *NodePoller) checkNodeACL(ctx context.Context, l *troubleList, n Node) {
	_ = p.servers.WithConn(ctx, n.Address, p.logins[n.Master], p.timeout, func(c *node.Conn) error {
		reply, err := c.Do("CLIENT", "LIST")
		if err != nil {
			return err
		}
		clients, err := reply.Text()
		for client := range strings.Lines(clients) {
			_, user, hasUser := strings.Cut(client, " user=")
			if !hasUser || !strings.Contains(client, " name=sentinel-") {
				continue
			}
			user, _, _ = strings.Cut(user, " ")
			for _, command := range [][]string{{"SLAVEOF", "NO", "ONE"}, {"CONFIG", "REWRITE"}, {"CLIENT", "KILL", "TYPE", "normal"}, {"MULTI"}, {"EXEC"}} {
				reply, err := c.Do(append([]string{"ACL", "DRYRUN", user}, command...)...)
				if err != nil {
					return err
				}
				if result, err := reply.Text(); err == nil && result != "OK" {
					addPromotionForbidden(l, n.Master, n.Address, fmt.Sprintf("their ACL user %s may not run %s; grant it that command, and save the change (ACL SAVE, or CONFIG REWRITE without an aclfile)", user, strings.Join(command, " ")))
					return nil
				}
			}
			return nil
		}
		return err
	})
}

// Format formats troubles for a terminal, each followed by its suggested command, if any.
func Format(troubles []Trouble) string {
	if len(troubles) == 0 {
		return "no trouble was found\n"
	}
	var out strings.Builder
	for _, t := range troubles {
		fmt.Fprintf(&out, "%-8s  %s  [%s]\n", t.Severity, t.Text, t.ID)
		if t.Command != "" {
			fmt.Fprintf(&out, "          $ %s\n", t.Command)
		}
	}
	return out.String()
}
