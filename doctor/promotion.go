package doctor

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"holdfast/node"
	"holdfast/sentinel"
)

// This file checks that the Sentinels can promote and demote each node.

// promotionCommands are the commands that a Sentinel uses to promote or demote a node.
var promotionCommands = []string{"MULTI", "SLAVEOF", "CONFIG", "CLIENT", "EXEC"}

// addPromotionForbidden reports a node that the Sentinels cannot promote or demote.
func addPromotionForbidden(l *troubleList, master, addr, reason string) {
	l.add("promotion-forbidden", master, addr, "the Sentinels cannot promote or demote node %s of %s: %s", addr, master, reason)
}

// findRenamed returns those of the missing commands that the node has under another name. COMMAND
// lists a renamed command under its original name, and omits a disabled one. Without that list, none
// is known to be disabled.
func findRenamed(c *node.Conn, missing []string) (renamed []string) {
	reply, err := c.Do("COMMAND")
	if err != nil {
		return missing
	}
	commands, _ := reply.List()
	for _, command := range commands {
		if details, _ := command.List(); len(details) > 0 {
			if name, _ := details[0].Text(); slices.Contains(missing, strings.ToUpper(name)) {
				renamed = append(renamed, strings.ToUpper(name))
			}
		}
	}
	slices.Sort(renamed)
	return renamed
}

// checkDisabledCommands reports a node that has a command of the Sentinels under no name.
func checkDisabledCommands(l *troubleList, n Node) {
	disabled := slices.DeleteFunc(slices.Clone(n.Missing), func(command string) bool { return slices.Contains(n.renamed, command) })
	if len(disabled) > 0 {
		addPromotionForbidden(l, n.Master, n.Address, "rename-command has disabled "+strings.Join(disabled, ", ")+
			`; give it a name, and give the Sentinels that name ("sentinel rename-command")`)
	}
}

// checkRenamedCommands notes commands that the Sentinels need under a new name. That may well be
// set up correctly: no command of a Sentinel shows its "sentinel rename-command".
func (s Snapshot) checkRenamedCommands(l *troubleList, m sentinel.MasterStats) {
	var commands, addrs []string
	for _, n := range s.Nodes {
		for _, command := range n.renamed {
			if n.Master == m.View.Name {
				commands, addrs = appendNew(commands, command), appendNew(addrs, n.Address)
			}
		}
	}
	if len(commands) > 0 {
		l.add("commands-renamed", m.View.Name, "", `master %s: rename-command has renamed %s on %s; a failover works only if each Sentinel has the new name ("sentinel rename-command"), which holdfast cannot see`,
			m.View.Name, strings.Join(commands, ", "), nameServers(addrs))
	}
}

// checkNodeACL checks that the users with which Sentinels log in to n may promote and demote it.
func (p *NodePoller) checkNodeACL(ctx context.Context, l *troubleList, n Node) {
	if !n.wasQueried() || n.predatesACL() || n.noneRestricted {
		return
	}
	step := "CLIENT LIST"
	err := p.servers.WithConn(ctx, n.Address, p.logins[n.Master], p.timeout, func(c *node.Conn) error {
		users, err := sentinelUsers(c)
		if err != nil {
			return err
		}
		if len(users) == 0 {
			l.skipped.add(n, aboutPromotion, "", causeNoSentinel)
		}
		step = "ACL DRYRUN"
		for _, user := range users {
			if slices.Contains(n.unrestricted, user) {
				continue
			}
			if n.Version.Lacks(node.Version{Major: 7}) {
				l.skipped.add(n, aboutPromotion, "", causeNoDryRun)
				return nil
			}
			command, err := forbiddenPromotionCommand(c, user, n.Missing)
			if command != "" {
				addPromotionForbidden(l, n.Master, n.Address, fmt.Sprintf("their ACL user %s may not run %s; grant it that command, and save the change (ACL SAVE, or CONFIG REWRITE without an aclfile)", user, command))
			}
			if command != "" || err != nil {
				return err
			}
		}
		return nil
	})
	l.skipped.addError(n, aboutPromotion, step, err)
}

func (n Node) predatesACL() bool { return n.Version.Lacks(node.Version{Major: 6}) }

// sentinelUsers returns the users of the Sentinels' connections to the node of c.
func sentinelUsers(c *node.Conn) (users []string, err error) {
	reply, err := c.Do("CLIENT", "LIST")
	if err != nil {
		return nil, err
	}
	clients, err := reply.Text()
	for client := range strings.Lines(clients) {
		if _, rest, hasUser := strings.Cut(strings.TrimSpace(client), " user="); hasUser && strings.Contains(client, " name=sentinel-") {
			user, _, _ := strings.Cut(rest, " ")
			users = appendNew(users, user)
		}
	}
	return users, err
}

// forbiddenPromotionCommand returns the first command of a promotion that user may not run, or "".
// It leaves out the missing ones, which ACL DRYRUN does not find.
func forbiddenPromotionCommand(c *node.Conn, user string, missing []string) (string, error) {
	for _, command := range [][]string{{"SLAVEOF", "NO", "ONE"}, {"CONFIG", "REWRITE"}, {"CLIENT", "KILL", "TYPE", "normal"}, {"MULTI"}, {"EXEC"}} {
		if slices.Contains(missing, command[0]) {
			continue
		}
		reply, err := c.Do(append([]string{"ACL", "DRYRUN", user}, command...)...)
		if err != nil {
			return "", err
		}
		result, err := reply.Text()
		if err != nil {
			return "", err
		}
		if result != "OK" {
			return strings.Join(command, " "), nil
		}
	}
	return "", nil
}

// unrestrictedUsers returns the users whose line in ACL LIST shows that they may promote a node. Since
// Redis 7, ACL DRYRUN decides for those that lack some command.
func unrestrictedUsers(aclRules []string, version node.Version) (names []string) {
	for _, line := range aclRules {
		root, _, _ := strings.Cut(line, " (") // a selector only adds rights
		if rules := strings.Fields(root); len(rules) > 2 && (rules[len(rules)-1] == "+@all" || version.Lacks(node.Version{Major: 7}) && allowsPromotion(rules)) {
			names = append(names, rules[1])
		}
	}
	return names
}

// allowsPromotion reports whether rules allow each command of a promotion by name, or with +@all.
func allowsPromotion(rules []string) bool {
	for _, needed := range []string{"multi", "exec", "slaveof", "config|rewrite", "client|kill"} {
		command, _, _ := strings.Cut(needed, "|")
		allowed := false
		for _, rule := range rules {
			switch {
			case rule == "+@all", rule == "+"+needed, rule == "+"+command:
				allowed = true
			case strings.HasPrefix(rule, "-@"), rule == "-"+command: // the category may contain it
				allowed = false
			}
		}
		if !allowed {
			return false
		}
	}
	return true
}
