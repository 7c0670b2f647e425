package sentinel

import (
	"strings"

	"holdfast/internal/nodeinfo"
	"holdfast/node"
)

var oldNames = strings.NewReplacer("REPLICA", "SLAVE", "replica", "slave")

// nameOn returns the name of a command, setting or client type on the node that c is connected to.
// Before Redis 5 it has "slave" for "replica". Later versions accept both, but an ACL may allow only
// one. c must not be in a transaction.
func nameOn(c *node.Conn, name string) string {
	if c.Greeting != nil { // HELLO came with Redis 6
		return name
	}
	info, err := nodeinfo.Query(c, "server")
	if err != nil && !node.Refused(err) {
		c.Conn.Close() // a late reply must not be taken for that of the caller's command
	}
	return nameIn(info.Version, name)
}

// nameIn is nameOn for a node whose version is at hand.
func nameIn(v node.Version, name string) string {
	if v.Known() && v.Major < 5 {
		return oldNames.Replace(name)
	}
	return name
}
