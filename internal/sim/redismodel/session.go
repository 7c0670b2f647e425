package redismodel

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// SetUser creates a user or replaces its passwords. Without any, it accepts every password.
// Connections stay logged in.
func (n *Node) SetUser(name string, passwords ...string) { n.users[name] = slices.Clone(passwords) }

func (n *Node) hasDefaultPassword() bool { return len(n.users["default"]) > 0 }

func (c *Conn) needsLogin() bool { return !c.authenticated && c.node.hasDefaultPassword() }

func (c *Conn) logOut() { c.User, c.authenticated = "default", !c.node.hasDefaultPassword() }

func (c *Conn) logIn(user, password string) bool {
	passwords, exists := c.node.users[user]
	if !exists || len(passwords) > 0 && !slices.Contains(passwords, password) {
		return false
	}
	c.User, c.authenticated = user, true
	return true
}

// wrongPassword returns the reply to a failed login. Since Redis 7.2 there is none if other replies
// are unsent (addAuthErrReply), which is always so in a transaction.
func (c *Conn) wrongPassword() string {
	if n := c.node; n.version.major >= 8 && (len(c.out) > 0 || n.tx != 0) {
		return ""
	}
	return errWrongPass
}

func (c *Conn) auth(args []string) string {
	switch {
	case len(args) > 3:
		return errSyntax
	case len(args) == 2 && !c.node.hasDefaultPassword():
		return failure("AUTH <password> called without any password configured for the default user. Are you sure your configuration is correct?")
	case !c.logIn(choose(len(args) == 2, "default", args[1]), args[len(args)-1]):
		return c.wrongPassword()
	}
	return replyOK
}

func (c *Conn) hello(args []string) string {
	n, proto := c.node, int64(c.Proto)
	if len(args) > 1 {
		var ok bool
		if proto, ok = parseInt(args[1]); !ok {
			return failure("Protocol version is not an integer or out of range")
		}
		if proto != 2 && proto != 3 {
			return "-NOPROTO unsupported protocol version\r\n"
		}
	}
	name := c.Name
	var login []string
	for rest := args[min(2, len(args)):]; len(rest) > 0; {
		switch {
		case strings.EqualFold(rest[0], "auth") && len(rest) > 2:
			login, rest = rest[1:3], rest[3:]
		case strings.EqualFold(rest[0], "setname") && len(rest) > 1:
			if name, rest = rest[1], rest[2:]; !isPrintable(name) {
				return errInvalidName
			}
		default:
			return failure("Syntax error in HELLO option '" + rest[0] + "'")
		}
	}
	if login != nil && !c.logIn(login[0], login[1]) {
		return c.wrongPassword()
	}
	if !c.authenticated {
		return "-NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO " +
			choose(n.version.major >= 8, "<proto> ", "") +
			"AUTH <user> <pass> option can be used to authenticate the client and select the RESP protocol version at the same time\r\n"
	}
	c.Name, c.Proto = name, int(proto)
	var modules []string
	if n.version.major >= 8 {
		modules = append(modules, c.pairs(bulk("name"), bulk("vectorset"), bulk("ver"), integer(1), bulk("path"), bulk(""), bulk("args"), array()))
	}
	return c.pairs(bulk("server"), bulk("redis"), bulk("version"), bulk(n.version.number), bulk("proto"), integer(proto),
		bulk("id"), integer(c.ID), bulk("mode"), bulk("standalone"),
		bulk("role"), bulk(choose(n.IsMaster(), "master", "replica")), bulk("modules"), array(modules...))
}

func (c *Conn) whoami([]string) string { return bulk(c.User) }

func (c *Conn) listUsers([]string) string {
	var lines []string
	for _, name := range slices.Sorted(maps.Keys(c.node.users)) {
		line := "user " + name + choose(len(c.node.users[name]) == 0, " on nopass", " on")
		for _, password := range c.node.users[name] {
			line += fmt.Sprintf(" #%x", sha256.Sum256([]byte(password)))
		}
		lines = append(lines, line+" ~* &* +@all")
	}
	return bulks(lines...)
}

func (c *Conn) selectDB(args []string) string {
	db, ok := parseInt(args[1])
	switch {
	case !ok:
		return errNotInteger
	case db < 0 || db >= databases:
		return failure("DB index is out of range")
	}
	c.DB = int(db)
	return replyOK
}

func (c *Conn) reset([]string) string {
	c.endTransaction()
	c.unsubscribeAll()
	c.logOut()
	c.DB, c.Proto, c.Name, c.replyOff, c.skipNextReply = 0, 2, "", false, false
	return "+RESET\r\n"
}

func (c *Conn) quit([]string) string {
	c.killedItself = true
	return replyOK
}

func (c *Conn) ping(args []string) string {
	switch {
	case len(args) > 2:
		return wrongArity("ping")
	case c.inSubscriberMode():
		return bulks("pong", strings.Join(args[1:], ""))
	case len(args) == 2:
		return bulk(args[1])
	}
	return "+PONG\r\n"
}

func (c *Conn) echo(args []string) string { return bulk(args[1]) }
