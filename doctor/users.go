package doctor

import (
	"slices"
	"strings"

	"holdfast/node"
)

// aclUser is a user's rules, in a form that can be compared. It has password hashes, and is never shown.
type aclUser struct{ credentials, rights string }

// parseUsers returns the users in a reply to ACL LIST.
func parseUsers(aclRules []string, v node.Version) map[string]aclUser {
	users := make(map[string]aclUser)
	for _, line := range aclRules {
		parts := strings.Split(line, " (") // user NAME on #HASH ~* +@all (SELECTOR) (SELECTOR)
		fields := strings.Fields(parts[0])
		if len(fields) < 2 {
			continue
		}
		var credentials, rights, selectors []string
		for _, rule := range fields[2:] {
			switch {
			case rule == "on" || rule == "off" || rule == "nopass" || rule[0] == '#':
				credentials = append(credentials, rule)
			case rule != "sanitize-payload": // Redis adds it to a user that is reset, or loaded from a file
				rights = append(rights, rule)
			}
		}
		for _, selector := range parts[1:] {
			selectors = append(selectors, normalizeRights(strings.Fields(strings.TrimSuffix(selector, ")")), v))
		}
		slices.Sort(credentials)
		slices.Sort(selectors)
		users[fields[1]] = aclUser{strings.Join(credentials, " "), strings.Join(append(selectors, normalizeRights(rights, v)), "\n")}
	}
	return users
}

// normalizeRights sorts rules as far as their order has no effect. It has one only between rules
// that add commands and rules that remove some.
func normalizeRights(rules []string, v node.Version) string {
	if v.Lacks(node.Version{Major: 7, Minor: 2}) { // it derives the rules from the rights, in the order of a hash table
		slices.Sort(rules)
	}
	sign := func(rule string) int { return strings.IndexByte("+-", rule[0]) }
	for start, end := 0, 0; start < len(rules); start = end {
		for end < len(rules) && sign(rules[end]) == sign(rules[start]) {
			end++
		}
		slices.Sort(rules[start:end])
	}
	return strings.Join(rules, " ")
}

// differingUsers returns the sorted names of the users that only one node has, or that have other
// rules on each. Rights are compared only within a version, because each lists them differently.
func differingUsers(a, b polledNode) (names []string) {
	if a.users == nil || b.users == nil {
		return nil
	}
	for _, n := range []polledNode{a, b} {
		for name := range n.users {
			if x, y := a.users[name], b.users[name]; x.credentials != y.credentials || x.rights != y.rights && !versionsDiffer(a.Node, b.Node) {
				names = append(names, name)
			}
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}
