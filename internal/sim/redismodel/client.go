package redismodel

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

const errInvalidName = "-ERR Client names cannot contain spaces, newlines or special characters.\r\n"

func isPrintable(s string) bool {
	return !strings.ContainsFunc(s, func(r rune) bool { return r < '!' || r > '~' })
}

func (c *Conn) clientID([]string) string { return integer(c.ID) }

func (c *Conn) setName(args []string) string {
	if !isPrintable(args[2]) {
		return errInvalidName
	}
	c.Name = args[2]
	return replyOK
}

func (c *Conn) getName([]string) string { return choose(c.Name == "", c.null(), bulk(c.Name)) }

// setInfo only checks its arguments, because no modelled command shows them.
func (c *Conn) setInfo(args []string) string {
	switch {
	case !strings.EqualFold(args[2], "lib-name") && !strings.EqualFold(args[2], "lib-ver"):
		return failure("Unrecognized option '" + args[2] + "'")
	case !isPrintable(args[3]):
		return failure(args[2] + " cannot contain spaces, newlines or special characters.")
	}
	return replyOK
}

func (c *Conn) clientReply(args []string) string {
	switch strings.ToLower(args[2]) {
	case "on":
		c.replyOff, c.skipReply = false, false
		return replyOK
	case "off":
		c.replyOff = true
	case "skip":
		c.skipNextReply = !c.replyOff
	default:
		return errSyntax
	}
	return ""
}

// clientList supports only the filter ID, and has only the fields that holdfast reads. cmd is only
// known for a blocked client.
func (c *Conn) clientList(args []string) string {
	if len(args) < 4 || !strings.EqualFold(args[2], "id") {
		return failure("redismodel has only CLIENT LIST ID")
	}
	var text strings.Builder
	for _, v := range c.node.Conns() {
		if !slices.Contains(args[3:], strconv.FormatInt(v.ID, 10)) {
			continue
		}
		flags, name := "N", "NULL"
		if v.block != nil {
			cmd, _ := c.node.version.lookup(v.block.args)
			flags, name = "b", cmd.name
		}
		fmt.Fprintf(&text, "id=%d flags=%s obl=%d oll=0 omem=0 cmd=%s\n", v.ID, flags, len(v.out), name)
	}
	return c.verbatim(text.String())
}

// clientKill supports the filters ID, TYPE normal, TYPE pubsub, USER and SKIPME, or TYPE replica alone.
func (c *Conn) clientKill(args []string) string {
	if len(args)%2 != 0 {
		return errSyntax
	}
	if len(args) == 4 && strings.EqualFold(args[2], "type") && strings.EqualFold(args[3], "replica") {
		defer c.node.disconnectReplicas()
		return integer(len(c.node.replicas))
	}
	victims, skipMe := c.node.Conns(), true
	keep := func(wanted func(*Conn) bool) {
		victims = slices.DeleteFunc(victims, func(v *Conn) bool { return !wanted(v) })
	}
	for filter := range slices.Chunk(args[2:], 2) {
		switch name, value := strings.ToLower(filter[0]), strings.ToLower(filter[1]); {
		case name == "id":
			id, ok := parseInt(value)
			if !ok || id < 1 {
				return failure("client-id should be greater than 0")
			}
			keep(func(v *Conn) bool { return v.ID == id })
		case name == "type" && (value == "normal" || value == "pubsub"):
			keep(func(v *Conn) bool { return v.Subscribed() == (value == "pubsub") })
		case name == "type":
			return failure("Unknown client type '" + filter[1] + "'")
		case name == "user":
			if _, exists := c.node.users[filter[1]]; !exists {
				return failure("No such user '" + filter[1] + "'")
			}
			keep(func(v *Conn) bool { return v.User == filter[1] })
		case name == "skipme" && (value == "yes" || value == "no"):
			skipMe = value == "yes"
		default:
			return errSyntax
		}
	}
	keep(func(v *Conn) bool { return v != c || !skipMe })
	for _, v := range victims {
		if v == c {
			c.killedItself = true
		} else {
			v.Kill()
		}
	}
	return integer(len(victims))
}
