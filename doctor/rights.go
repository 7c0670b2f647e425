package doctor

import (
	"cmp"
	"context"
	"net"
	"slices"
	"strings"
	"time"

	"holdfast/config"
	"holdfast/internal/rights"
	"holdfast/node"
	"holdfast/sentinel"
)

// This file reports the features for which holdfast's own logins lack rights.

const aboutOwnRights = "holdfast's own rights"

// maxNamedFeatures leaves room for the remedy in a trouble's line.
const maxNamedFeatures = 5

// checkSentinelCommands checks that each Sentinel is a real one, and grants the rights that cfg needs.
func checkSentinelCommands(ctx context.Context, l *troubleList, cfg *config.Config, stats sentinel.Stats, master string) {
	sentinels := node.Servers{TLS: cfg.Sentinel.TLS, Key: "sentinel.tls", Dial: new(net.Dialer).DialContext}
	features := slices.DeleteFunc(rights.Used(cfg, rights.SentinelFeatures), func(f *rights.Feature) bool { return f == rights.MasterList }) // only init needs it
	for _, s := range stats.Sentinels {
		if !s.Connected {
			continue
		}
		var found rights.Result
		err := sentinels.WithConn(ctx, s.Address, cfg.Sentinel.Login, time.Duration(cfg.Sentinel.Timeout), func(c *node.Conn) error {
			if _, err := c.Do("SENTINEL", "CKQUORUM", master); isFromEndpoint(err) {
				return err
			}
			found = rights.Check(c, features...)
			return found.Err
		})
		user := cmp.Or(cfg.Sentinel.Username, "default")
		var trouble *Trouble
		switch {
		case isFromEndpoint(err):
			if !l.has("sentinel-is-holdfast", s.Address) {
				l.add("sentinel-is-holdfast", "", s.Address, "%s is the Sentinel endpoint of a holdfast, which names only its own listeners and reports no failovers; list only real Sentinels in sentinel.addresses", s.Address)
			}
			continue
		case len(found.Missing) == 0:
			l.skipped.addError(Node{Master: master, Address: s.Address}, aboutOwnRights, "", err)
			continue
		case slices.Contains(features, rights.SentinelRequest) && len(found.For(rights.SentinelRequest).Missing) > 0:
			trouble = l.add("request-forbidden", master, s.Address, "Sentinel %s: user %s may not request a failover, which failover.on_crash: request needs: it %s", s.Address, user, describeMissing(found, features))
		default:
			trouble = l.add("rights-missing", master, s.Address, "Sentinel %s: user %s %s", s.Address, user, describeMissing(found, features))
		}
		suggestRights(trouble, cfg.Sentinel.TLS, s.Address, user, found.Missing, "SENTINEL FLUSHCONFIG")
	}
}

func isFromEndpoint(err error) bool {
	return node.Refused(err) && strings.Contains(err.Error(), "holdfast's Sentinel endpoint")
}

// checkNodeRights checks that n accepts the logins of cfg, and grants them the rights that cfg needs. Any
// node can be the master or a replica after the next failover, so all need the same.
func (p *NodePoller) checkNodeRights(ctx context.Context, l *troubleList, cfg *config.Config, n Node, isMaster bool) {
	if n.Fault != "" && !n.Refused {
		return // reported as another trouble
	}
	if err := rights.CheckClientLogins(ctx, p.servers, cfg, n.Master, n.Address); err != nil && isMaster {
		l.add("clients-barred", n.Master, n.Address, "master %s: holdfast cannot connect clients to it: %v", n.Master, err).markUnready()
	} else if err != nil {
		l.add("login-refused", n.Master, n.Address, "replica of %s: %v, so they would not be served after a failover to it", n.Master, err)
	}
	for _, need := range rights.NodeNeeds(cfg, n.Master) {
		var found rights.Result
		err := p.servers.WithConn(ctx, n.Address, need.Login, p.timeout, func(c *node.Conn) error {
			found = rights.Check(c, need.Features...)
			return found.Err
		})
		reportAbsentCommands(l, n, need, found)
		requests := slices.Contains(need.Features, rights.Request)
		switch {
		case len(found.Missing) > 0:
			reportNodeRights(l, cfg, n, need, found)
		case requests && rights.IsForbidden(err):
			l.add("request-forbidden", n.Master, n.Address, "%s, because that node requires a login; set redis.admin or redis.password (HOLDFAST_REDIS_PASSWORD)", requestFailure(n, true))
		case n.wasQueried():
			l.skipped.addError(n, aboutOwnRights, "MULTI", err) // no other refusal ends the check
		}
	}
}

// reportAbsentCommands adds one trouble for the commands that rename-command has taken from holdfast on n.
func reportAbsentCommands(l *troubleList, n Node, need rights.Need, found rights.Result) {
	// Older servers never had some, which is another trouble.
	if len(found.Absent) == 0 || !n.Version.Known() || n.predatesACL() {
		return
	}
	var commands, names []string
	for _, rule := range found.Absent {
		command, _, _ := strings.Cut(rule[1:], "|")
		commands = appendNew(commands, strings.ToUpper(command))
	}
	for _, f := range need.Features {
		if len(found.For(f).Absent) > 0 && len(names) < maxNamedFeatures {
			names = append(names, f.Name)
		}
	}
	id, subject := ID("rights-missing"), "node "+n.Address+" of "+n.Master
	// A demotion works without CONFIG REWRITE.
	needed := slices.DeleteFunc(found.For(rights.Request, rights.Restart).Absent, func(rule string) bool { return rule == "+config|rewrite" })
	if slices.Contains(need.Features, rights.Request) && len(needed) > 0 {
		id, subject = "request-forbidden", requestFailure(n, len(found.For(rights.Request).Absent) > 0)
	}
	l.add(id, n.Master, n.Address, "%s: rename-command has renamed or disabled %s, which holdfast uses for %s; restrict users with ACL rules instead",
		subject, strings.Join(commands, ", "), strings.Join(names, ", "))
}

// reportNodeRights adds one trouble for all the rules that a login lacks on n.
func reportNodeRights(l *troubleList, cfg *config.Config, n Node, need rights.Need, found rights.Result) {
	user := cmp.Or(need.Login.Username, "default")
	if need.Login.Password == "" && cfg.Redis.TLS.CertFile != "" {
		user = "default, or that of holdfast's certificate,"
	}
	id, subject := ID("rights-missing"), "node "+n.Address+" of "+n.Master
	if slices.Contains(need.Features, rights.Request) && len(found.For(rights.Request, rights.Restart).Missing) > 0 {
		id, subject = "request-forbidden", requestFailure(n, len(found.For(rights.Request).Missing) > 0)
	}
	trouble := l.add(id, n.Master, n.Address, "%s: user %s %s", subject, user, describeMissing(found, need.Features))
	if slices.Equal(need.Features, []*rights.Feature{rights.CertificateUser}) {
		return
	}
	if need.Login.Password == "" || slices.ContainsFunc(cfg.Listeners, func(l config.Listener) bool { return rights.SharesUser(cfg, l, need.Login) }) {
		trouble.addText("; clients act as this user too, so set redis.admin to another one instead of granting them")
		return
	}
	if cfg.Redis.Admin == (config.Login{}) {
		trouble.addText("; if applications have this user too, set redis.admin to another one instead")
	}
	suggestRights(trouble, cfg.Redis.TLS, n.Address, user, found.Missing, "CONFIG REWRITE")
}

// requestFailure says what failover.on_crash: request could not do because of n.
func requestFailure(n Node, lease bool) string {
	if lease {
		return "holdfast could not request a failover of " + n.Master + " (failover.on_crash: request) while " + n.Address + " is a replica"
	}
	return "holdfast could not pause or demote " + n.Address + " if it restarts as master of " + n.Master + " (failover.on_crash: request), so writes that bypass holdfast could be lost"
}

// describeMissing names the missing rules, and the features that need them.
func describeMissing(found rights.Result, features []*rights.Feature) string {
	var names []string
	for _, f := range features {
		if len(found.For(f).Missing) > 0 {
			names = append(names, f.Name)
		}
	}
	if len(names) > maxNamedFeatures {
		names = append(names[:maxNamedFeatures], "and more")
	}
	text := "lacks " + strings.Join(found.Missing, " ") + " (needed for " + strings.Join(names, ", ") + ")"
	if len(found.Unknown) > 0 {
		text += ", and doctor could not check " + strings.Join(found.Unknown, " ")
	}
	return text + `; "holdfast acl" prints all rules`
}
