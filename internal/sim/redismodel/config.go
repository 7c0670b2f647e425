package redismodel

import (
	"maps"
	"slices"
	"strconv"
	"strings"
)

// defaultConfig returns the modelled settings, except replica-priority, which is Node.Priority.
func defaultConfig() map[string]string {
	return map[string]string{
		"appendonly":               "no", // set by Start; it only shows in INFO
		"busy-reply-threshold":     "5000",
		"maxclients":               "10000",
		"min-replicas-max-lag":     "10",
		"min-replicas-to-write":    "0",
		"proto-max-bulk-len":       "536870912", // only reported
		"repl-backlog-size":        "1048576",
		"repl-timeout":             "60",
		"replica-announced":        "yes",
		"replica-serve-stale-data": "yes",
	}
}

const prioritySetting = "replica-priority"

// SetConfig changes a setting, also for later starts. It panics if the setting is not modelled or
// the value is invalid.
func (n *Node) SetConfig(name, value string) {
	if refusal := n.setConfig(name, value); refusal != "" {
		panic("redismodel: " + refusal)
	}
	if name != prioritySetting {
		n.savedConfig[name] = value
	}
}

func (n *Node) setConfig(name, value string) (refusal string) {
	old, known := n.getConfig(name)
	_, wantsNumber := parseInt(old)
	number, isNumber := parseInt(value)
	failed := "CONFIG SET failed (possibly related to argument '" + name + "') - "
	switch {
	case !known:
		return failure("Unknown option or number of arguments for CONFIG SET - '" + name + "'")
	case wantsNumber && !isNumber:
		return failure(failed + "argument couldn't be parsed into an integer")
	case !wantsNumber && value != "yes" && value != "no":
		return failure(failed + "argument must be 'yes' or 'no'")
	case name == prioritySetting:
		n.Priority = int(number)
	default:
		n.config[name] = value
	}
	return ""
}

func (n *Node) getConfig(name string) (value string, known bool) {
	if name == prioritySetting {
		return strconv.Itoa(n.Priority), true
	}
	value, known = n.config[name]
	return value, known
}

// Announced reports whether Sentinel may name this replica to its clients.
func (n *Node) Announced() bool { return n.config["replica-announced"] == "yes" }

// setting returns a numeric setting.
func (n *Node) setting(name string) int {
	number, _ := strconv.Atoi(n.config[name])
	return number
}

func (c *Conn) configGet(args []string) string {
	var found []string
	for _, name := range args[2:] {
		if value, known := c.node.getConfig(strings.ToLower(name)); known {
			found = append(found, bulk(name), bulk(value))
		}
	}
	return c.pairs(found...)
}

func (c *Conn) configSet(args []string) string {
	if len(args)%2 != 0 {
		return errSyntax
	}
	for pair := range slices.Chunk(args[2:], 2) {
		if refusal := c.node.setConfig(strings.ToLower(pair[0]), pair[1]); refusal != "" {
			return refusal
		}
	}
	return replyOK
}

func (c *Conn) configRewrite([]string) string {
	c.node.rewriteConfig()
	return replyOK
}

func (n *Node) rewriteConfig() { n.savedConfig, n.savedMaster = maps.Clone(n.config), n.masterAddr }
