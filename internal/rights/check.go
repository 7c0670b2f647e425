package rights

import (
	"crypto/rand"
	"slices"
	"strings"

	"holdfast/node"
)

// Result is what Check has found out. A rule that is in none of the lists is granted.
type Result struct {
	Missing []string
	Absent  []string // the server lacks the command, or it is renamed
	Unknown []string // could not be checked
	Err     error    // why not; nil if Unknown is empty
}

// For returns the part of r that concerns the features.
func (r Result) For(features ...*Feature) Result {
	rules := RulesOf(features...)
	only := func(list []string) []string {
		return slices.DeleteFunc(slices.Clone(rules), func(rule string) bool { return !slices.Contains(list, rule) })
	}
	if r = (Result{only(r.Missing), only(r.Absent), only(r.Unknown), r.Err}); len(r.Unknown) == 0 {
		r.Err = nil
	}
	return r
}

// Granted reports whether the login is known to be able to run everything that was checked.
func (r Result) Granted() bool { return len(r.Missing)+len(r.Absent)+len(r.Unknown) == 0 }

// probe is a command whose reply shows whether a rule is granted.
type probe struct {
	rule    string
	pattern string // the rule for the command's channel or key, if it has one
	command []string
	queued  bool // it would change something, so it is only queued in a transaction
}

// probes returns the probes in the order in which they are sent. Each command has a valid number of
// arguments, which servers check before the ACL.
func probes() []probe {
	name := "holdfast-check-" + rand.Text() // of no master, setting or user
	run := func(rule string, args ...string) probe {
		return probe{rule: rule, command: append(strings.Split(strings.ToUpper(rule[1:]), "|"), args...)}
	}
	queue := func(rule, pattern string, args ...string) probe {
		return probe{rule, pattern, run(rule, args...).command, true}
	}
	return []probe{
		run("+info", "server"), run("+ping"), run("+role"), run("+command"), run("+wait", "0", "1"), run("+config|get", name),
		run("+acl|list"), run("+acl|whoami"), run("+acl|dryrun", name, "PING"), run("+client|list", "TYPE", "master"), run("+client|unblock", "0"),
		run("+script|exists", name), run("+function|list", "LIBRARYNAME", name), run("+pubsub|numsub", name), run("+exec"),
		run("+multi"),
		queue("+script|load", "", ""), queue("+client|pause", "", "0"), queue("+client|kill", "", "ID", "0"), queue("+replicaof", "", "NO", "ONE"),
		queue("+config|set", "", name, ""), queue("+config|rewrite", ""), queue("+setrange", "~holdfast", "holdfast", "0", ""),
		queue("+subscribe", "&"+LeaseChannel, LeaseChannel), queue("+spublish", "&"+AckChannel, AckChannel, ""),

		run("+sentinel|myid"), run("+sentinel|masters"), run("+sentinel|get-master-addr-by-name", name), run("+sentinel|master", name),
		run("+sentinel|replicas", name), run("+sentinel|sentinels", name), run("+sentinel|ckquorum", name), run("+sentinel|failover", name),
		run("+sentinel|set", name, "option", "value"), run("+sentinel|reset", name),
		{"+psubscribe", "&*", []string{"PSUBSCRIBE", "*"}, false}, // no other command may follow
	}
}

// Check finds out which rules of the features the login of c lacks. The features are all of
// NodeFeatures or all of SentinelFeatures. Check changes nothing on the server, except that a refusal
// appears in its ACL LOG. It may leave a transaction or a subscription open, so c must be closed next.
func Check(c *node.Conn, features ...*Feature) Result {
	rules := RulesOf(features...)
	all := slices.DeleteFunc(probes(), func(p probe) bool { return p.rule != "+multi" && !slices.Contains(rules, p.rule) })
	if !slices.Contains(rules, "+multi") && !slices.ContainsFunc(all, func(p probe) bool { return p.queued }) {
		all = slices.DeleteFunc(all, func(p probe) bool { return p.rule == "+multi" })
	}
	var r Result
	var cannotGoOn error
	version := c.Greeting.Version()
	for _, p := range all {
		if version.Known() && version.Major < 7 && (NeedsRedis7(p.rule) || p.rule == "+acl|dryrun") {
			continue // holdfast does without it there
		}
		err := cannotGoOn
		if err == nil {
			_, err = c.Do(p.command...)
		}
		switch {
		case cannotGoOn != nil, err != nil && (!node.Refused(err) || node.LoginRefused(err)):
			r.Unknown, r.Err, cannotGoOn = append(r.Unknown, p.rule, p.pattern), err, err
		case IsForbidden(err) && p.pattern != "" && strings.Contains(err.Error(), "permissions to access"):
			r.Missing = append(r.Missing, p.pattern)
		case IsForbidden(err): // the server checks the command first
			if r.Missing = append(r.Missing, p.rule); p.pattern != "" {
				r.Unknown, r.Err = append(r.Unknown, p.pattern), err
			}
		case err != nil && strings.HasPrefix(err.Error(), "ERR unknown command"):
			r.Absent = append(r.Absent, p.rule)
		} // any other error comes after the check of the ACL
		if p.rule == "+multi" && err != nil {
			cannotGoOn = err
		}
	}
	return r.For(features...)
}
