package doctor

import (
	"context"
	"fmt"
	"net"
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

// Examine finds the troubles that a configuration would have on this machine. It asks Sentinels
// and nodes as holdfast does, and changes nothing. If no holdfast is running here (serves), it
// also checks the requirements on the machine. It takes a few seconds at most, even if nothing
// answers.
func Examine(ctx context.Context, cfg *config.Config, serves bool) []Trouble {
	l := &list{}
	if !serves {
		machine(l, cfg)
	}
	failover := cfg.Failover
	failover.DemoteOldMaster = false
	group := sentinel.New(cfg.Sentinel, failover, cfg.Masters(), cfg.Redis.TLS, zerolog.Nop())
	for _, on := range cfg.Listeners {
		taken := func(t Trouble) bool { return t.ID == "listener-unbound" && t.About == on.Address }
		if !slices.ContainsFunc(l.all, taken) { // otherwise the program with this address may be the node itself
			group.Occupy(on.Address)
		}
	}
	ctx, cancel := context.WithCancel(ctx)
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		group.Run(ctx)
	}()
	defer func() {
		cancel()
		<-ended
	}()
	await(ctx, group, 2*time.Duration(cfg.Sentinel.Timeout)+settled)
	rounds := NewRounds(func() []sentinel.MasterStats { return group.Stats().Masters }, cfg).Through(group)
	rounds.Make(ctx)
	s := Snapshot{Now: time.Now(), Sentinel: group.Stats(), Nodes: rounds.Nodes(), Listeners: cfg.Listeners}
	s.Proxy = expected(cfg, s.Sentinel)
	for _, on := range cfg.Listeners {
		s.wouldBind = append(s.wouldBind, resolved(ctx, on.Address, time.Duration(cfg.Sentinel.Timeout)))
	}
	for _, v := range cfg.VIP {
		s.Routers = append(s.Routers, vip.Stats{Name: v.Name, Addresses: v.Addresses})
	}
	named := *cfg
	named.Sentinel.TLS = group.Sentinels().TLS // it accepts the names that discovered Sentinels announce
	for _, m := range s.Sentinel.Masters {
		rights(ctx, l, &named, s.Sentinel, m.View.Name)
	}
	for _, n := range s.Nodes {
		rounds.permits(ctx, l, n)
	}
	return sorted(append(l.all, s.Troubles()...))
}

// expected returns the statistics of a proxy whose listeners accept and which has no clients.
func expected(cfg *config.Config, seen sentinel.Stats) (st proxy.Stats) {
	for _, on := range cfg.Listeners {
		l := proxy.ListenerStats{Address: on.Address, Master: on.Master, Bound: true, Acknowledge: on.Acknowledge, AcknowledgeWithout: on.AcknowledgeWithout}
		if on.TLS.On() {
			if keys, err := on.TLS.Keys(); err == nil { // the files were readable a moment ago
				l.TLS = &proxy.TLS{Expires: keys.Now().Expires()}
			}
		}
		st.Listeners = append(st.Listeners, l)
	}
	for _, m := range seen.Masters {
		t := proxy.MasterStats{Name: m.View.Name, MaxWait: cfg.Hold.Wait(m.DownAfter).Seconds()}
		if m.View.Serving() && !m.View.Proven && cfg.Lends(t.Name) {
			t.Barred, t.Trouble = true, m.LastProbe
		}
		st.Masters = append(st.Masters, t)
	}
	return st
}

// await returns when every Sentinel has answered or failed and every master is served, after
// limit at the latest.
func await(ctx context.Context, group *sentinel.Group, limit time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	for !settledDown(group.Stats()) {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}

func settledDown(s sentinel.Stats) bool {
	for _, seen := range s.Sentinels {
		if seen.Error == "" && seen.EventError == "" && !seen.Subscribed {
			return false
		}
	}
	for _, m := range s.Masters {
		if !m.View.Serving() {
			return false
		}
	}
	return len(s.Sentinels) > 0
}

// machine reports what this machine lacks.
func machine(l *list, cfg *config.Config) {
	roaming := make(map[string]bool) // virtual addresses, which need not be on this machine
	for _, v := range cfg.VIP {
		for _, a := range v.Addresses {
			roaming[a.String()] = true
		}
	}
	taken := func(key, master, address string) {
		if host, _, _ := net.SplitHostPort(address); address == "" || roaming[host] {
			return
		}
		ln, err := net.Listen("tcp", address)
		if err != nil {
			l.say("listener-unbound", master, address, "cannot listen on %s %s: %v; choose another address, or end the program that uses it", key, address, node.Bare(err)).
				mend("ss -ltnp")
			return
		}
		_ = ln.Close()
	}
	for _, on := range cfg.Listeners {
		taken("listeners[].address", on.Master, on.Address)
	}
	taken("health.address", "", cfg.Health.Address)
	if why := Files(cfg.Limits); why != "" {
		l.say("files-few", "", "", "%s", why)
	}
	if err := vip.Check(cfg.VIP); err != nil {
		for fault := range strings.SplitSeq(err.Error(), "\n") {
			l.say("vip-fault", "", "", "this machine, or this user, cannot own virtual addresses: %s", fault)
		}
	}
}

// rights checks whether the login at the Sentinels permits a switchover.
func rights(ctx context.Context, l *list, cfg *config.Config, seen sentinel.Stats, master string) {
	peers := node.Servers{TLS: cfg.Sentinel.TLS, Key: "sentinel.tls", Dial: new(net.Dialer).DialContext}
	for _, s := range seen.Sentinels {
		if !s.Connected {
			continue
		}
		err := peers.Visit(ctx, s.Address, cfg.Sentinel.Login, time.Duration(cfg.Sentinel.Timeout), func(c *node.Conn) error {
			_, err := c.Ask("SENTINEL", "CKQUORUM", master)
			return err
		})
		if err != nil && strings.HasPrefix(err.Error(), "NOPERM") {
			l.say("rights-missing", master, s.Address, "Sentinel %s: the user %s lacks a right that \"holdfast switchover\" needs (%v)", s.Address, cfg.Sentinel.Username, err).
				mend("%s ACL SETUSER %s '+sentinel|ckquorum' '+sentinel|failover'", client(s.Address), cfg.Sentinel.Username)
		}
	}
}

// permits checks whether the user that Sentinels log in as at a node may promote and demote it. Redis 7
// can tell that.
func (r *Rounds) permits(ctx context.Context, l *list, n Node) {
	_ = r.nodes.Visit(ctx, n.Address, r.logins[n.Master], r.limit, func(c *node.Conn) error {
		reply, err := c.Ask("CLIENT", "LIST")
		if err != nil {
			return err
		}
		clients, err := reply.Text()
		for client := range strings.Lines(clients) {
			_, user, logged := strings.Cut(client, " user=")
			if !logged || !strings.Contains(client, " name=sentinel-") {
				continue
			}
			user, _, _ = strings.Cut(user, " ")
			for _, command := range [][]string{{"SLAVEOF", "NO", "ONE"}, {"CONFIG", "REWRITE"}, {"CLIENT", "KILL", "TYPE", "normal"}, {"MULTI"}, {"EXEC"}} {
				reply, err := c.Ask(append([]string{"ACL", "DRYRUN", user}, command...)...)
				if err != nil {
					return err
				}
				if said, err := reply.Text(); err == nil && said != "OK" {
					forbidden(l, n.Master, n.Address, fmt.Sprintf("their user %s may not execute %s", user, strings.Join(command, " ")))
					return nil
				}
			}
			return nil
		}
		return err
	})
}

// Write formats troubles for a terminal, each with its command, if it has one.
func Write(all []Trouble) string {
	if len(all) == 0 {
		return "no trouble was found\n"
	}
	var out strings.Builder
	for _, t := range all {
		fmt.Fprintf(&out, "%-8s  %s  [%s]\n", t.Severity, t.Text, t.ID)
		if t.Command != "" {
			fmt.Fprintf(&out, "          $ %s\n", t.Command)
		}
	}
	return out.String()
}
