package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"holdfast/config"
	"holdfast/internal/rights"
)

const aboutACL = `Prints the ACL SETUSER commands that give holdfast's users the rights that a
configuration needs, on the Redis nodes and on the Sentinels. It connects to nothing.
The commands only add rights: they set no password and enable no user. Explanations go
to standard error, so that the output can be piped into redis-cli.`

const examplesACL = `holdfast acl /etc/holdfast/holdfast.yaml
# Grant the rights on one node, and on one Sentinel:
holdfast acl --on nodes | redis-cli -h 10.0.0.1
holdfast acl --on sentinels | redis-cli -h 10.0.0.1 -p 26379`

// aclCommand implements "holdfast acl".
func aclCommand(flags *flag.FlagSet) action {
	var on string
	flags.Func("on", "print only the commands for these `servers`: nodes or sentinels", func(value string) error {
		if on = value; on != "nodes" && on != "sentinels" {
			return errors.New("must be nodes or sentinels")
		}
		return nil
	})
	return configAction(flags, func(_ context.Context, in configInput, out streams) int {
		cfg, err := in.load(out)
		if err != nil {
			return exitUsage
		}
		if on != "sentinels" {
			printNodeACL(out, cfg)
		}
		if on != "nodes" {
			printGrant(out, "every Sentinel", cfg.Sentinel.Login, "sentinel", rights.Used(cfg, rights.SentinelFeatures))
			fmt.Fprint(out.err, "# Then save the change: ACL SAVE with an aclfile, otherwise SENTINEL FLUSHCONFIG.\n")
		}
		return exitOK
	})
}

// withoutSharedUser returns cfg with a new user as redis.admin if clients act as a user that would get
// holdfast's rights. The output may be piped into redis-cli before anyone has read a warning.
func withoutSharedUser(out streams, cfg *config.Config) *config.Config {
	for _, l := range cfg.Listeners {
		if slices.ContainsFunc(rights.NodeNeeds(cfg, l.Master), func(need rights.Need) bool {
			return rights.SharesUser(cfg, l, need.Login) && !slices.Equal(need.Features, []*rights.Feature{rights.CertificateUser})
		}) {
			separate := *cfg
			separate.Redis.Admin = config.Login{Username: cmp.Or(cfg.LoginFor(l).Username, "holdfast") + "-admin", Password: "unknown"}
			fmt.Fprintf(out.err, "# Warning: the clients of %s act as holdfast's user, so these rights are for a new one. Set it as redis.admin.\n", l.Address)
			return &separate
		}
	}
	return cfg
}

func printNodeACL(out streams, cfg *config.Config) {
	cfg = withoutSharedUser(out, cfg)
	type grant struct {
		rights.Need
		masters []string
	}
	var grants []grant
	for _, master := range slices.Sorted(maps.Keys(cfg.Masters())) {
		for _, need := range rights.NodeNeeds(cfg, master) {
			i := slices.IndexFunc(grants, func(g grant) bool { return g.Login == need.Login && slices.Equal(g.Features, need.Features) })
			if i < 0 {
				i, grants = len(grants), append(grants, grant{Need: need})
			}
			grants[i].masters = append(grants[i].masters, master)
		}
	}
	for _, g := range grants {
		if keys := cfg.Redis.TLS.Keys(); g.Login == (config.Login{}) && keys != nil && keys.Current().Certificate != nil && slices.ContainsFunc(cfg.Listeners, func(l config.Listener) bool {
			return l.Trust && cfg.LoginFor(l) == g.Login
		}) {
			g.Login.Username = keys.Current().Certificate.Leaf.Subject.CommonName // as with tls-auth-clients-user CN
		}
		printGrant(out, "every node of "+strings.Join(g.masters, ", "), g.Login, "redis.admin", g.Features)
	}
	fmt.Fprint(out.err, "# Then save the change: ACL SAVE with an aclfile, otherwise CONFIG REWRITE.\n# Besides their own commands, the clients' users need:\n")
	for _, f := range rights.Used(cfg, rights.ClientFeatures) {
		fmt.Fprintf(out.err, "#   %s for %s\n", strings.Join(f.Rules, " "), f.Name)
	}
	fmt.Fprintln(out.err)
}

// aclUser returns the user to grant rights to. Without a login that is a new one, because the default
// user may need no password.
func aclUser(login config.Login) string {
	if login == (config.Login{}) {
		return "holdfast"
	}
	return cmp.Or(login.Username, "default")
}

// printGrant prints the commands for one user. A server rejects a whole command because of one rule,
// so the rules that it may reject have commands of their own. key is the section that sets a login.
func printGrant(out streams, servers string, login config.Login, key string, features []*rights.Feature) {
	setUser := "ACL SETUSER " + quoteForRedisCLI(aclUser(login))
	fmt.Fprintf(out.err, "# On %s. A new user also needs: %s on >PASSWORD\n", servers, setUser)
	if login == (config.Login{}) {
		fmt.Fprintf(out.err, "# No login is configured. To use this user, set %[1]s.username and %[1]s.password.\n", key)
	}
	var commands, newer, channels, keys []string
	for _, rule := range rights.RulesOf(features...) {
		switch {
		case rule[0] == '&':
			channels = append(channels, rule)
		case rule[0] == '~':
			keys = append(keys, rule)
		case rights.NeedsRedis7(rule):
			newer = append(newer, rule)
		default:
			commands = append(commands, rule)
		}
	}
	printRules := func(comment string, groups ...[]string) {
		for _, rules := range groups {
			if len(rules) > 0 {
				fmt.Fprint(out.err, comment)
				fmt.Fprintln(out.out, setUser, strings.Join(rules, " "))
				comment = ""
			}
		}
	}
	if slices.Equal(channels, []string{"&*"}) { // no server rejects that
		commands, channels = append(commands, channels...), nil
	}
	printRules("", commands)
	printRules("# Redis 6.2 rejects the next command, and does not need it.\n", newer)
	printRules("# The error \"Adding a pattern after the * pattern\" means that the user has the right already.\n", channels, keys)
}

var plainArgument = regexp.MustCompile(`^[\w.:@-]+$`)

// quoteForRedisCLI quotes an argument for the prompt and the standard input of redis-cli.
func quoteForRedisCLI(text string) string {
	if plainArgument.MatchString(text) {
		return text
	}
	var quoted strings.Builder
	for _, c := range []byte(text) {
		if c < ' ' || c > '~' || c == '"' || c == '\\' {
			fmt.Fprintf(&quoted, `\x%02x`, c)
		} else {
			quoted.WriteByte(c)
		}
	}
	return `"` + quoted.String() + `"`
}
