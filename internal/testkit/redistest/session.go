package redistest

import (
	"maps"
	"strconv"
	"strings"
)

// serverVersion is the version that scripted servers report.
const serverVersion = "7.0.15"

// sessionHandlers are the commands common to Redis and Sentinel that depend only on the connection.
var sessionHandlers = map[string]Handler{
	"AUTH":    (*Conn).handleAuth,
	"CLIENT":  (*Conn).handleClient,
	"COMMAND": (*Conn).handleCommand,
	"ECHO":    func(c *Conn, args []string) { c.WriteBulkString(args[len(args)-1]) },
	"PING":    (*Conn).handlePing,
	"QUIT":    func(c *Conn, args []string) { OK(c, args); _ = c.Flush(); c.Close() },
}

// addSessionHandlers installs sessionHandlers and HELLO. modeAndRole supplies those two fields of
// HELLO's reply.
func (s *ScriptedServer) addSessionHandlers(modeAndRole func() (mode, role string)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.Copy(s.handlers, sessionHandlers)
	s.handlers["HELLO"] = func(c *Conn, args []string) { c.handleHello(args, modeAndRole) }
}

// authenticate checks the credentials of AUTH or HELLO. If no password is required, the default
// user is accepted with any password, as in Redis.
func (c *Conn) authenticate(username, password string) bool {
	c.server.mu.Lock()
	defer c.server.mu.Unlock()
	wantUser := c.server.username
	if wantUser == "" {
		wantUser = "default"
	}
	ok := username == wantUser && (c.server.password == "" || password == c.server.password)
	c.authenticated = c.authenticated || ok
	return ok
}

func (c *Conn) handleAuth(args []string) {
	username := "default"
	switch len(args) {
	case 2:
	case 3:
		username = args[1]
	default:
		c.WriteError("ERR wrong number of arguments for 'auth' command")
		return
	}
	switch {
	case c.server.hasNoPassword() && len(args) == 2:
		c.WriteError("ERR AUTH <password> called without any password configured for the default user. Are you sure your configuration is correct?")
	case !c.authenticate(username, args[len(args)-1]):
		c.WriteError("WRONGPASS invalid username-password pair or user is disabled.")
	default:
		c.WriteString("OK")
	}
}

// hasNoPassword reports whether clients may skip authentication.
func (s *ScriptedServer) hasNoPassword() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.password == ""
}

// handleHello implements HELLO [2|3 [AUTH username password] [SETNAME name]].
func (c *Conn) handleHello(args []string, modeAndRole func() (mode, role string)) {
	proto := c.proto
	if len(args) > 1 {
		var err error
		if proto, err = strconv.Atoi(args[1]); err != nil || proto < 2 || proto > 3 {
			c.WriteError("NOPROTO unsupported protocol version")
			return
		}
	}
	for i := 2; i+2 < len(args); i++ {
		if strings.EqualFold(args[i], "AUTH") && !c.authenticate(args[i+1], args[i+2]) {
			c.WriteError("WRONGPASS invalid username-password pair or user is disabled.")
			return
		}
	}
	c.server.mu.Lock()
	allowed := c.authenticated || c.server.password == ""
	if allowed {
		c.proto = proto
	}
	c.server.mu.Unlock()
	if !allowed {
		c.WriteError("NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO <proto> AUTH <user> <pass> option can be used to authenticate the client and select the RESP protocol version at the same time")
		return
	}
	mode, role := modeAndRole()
	c.writeHello(mode, role)
}

// writeHello writes HELLO's reply. It omits an empty role, as a Sentinel does.
func (c *Conn) writeHello(mode, role string) {
	pairs := 6
	if role != "" {
		pairs++
	}
	c.WriteMap(pairs)
	c.writePairs("server", "redis", "version", serverVersion)
	c.WriteBulkString("proto")
	c.WriteInt(c.proto)
	c.WriteBulkString("id")
	c.WriteInt(c.id)
	c.writePairs("mode", mode)
	if role != "" {
		c.writePairs("role", role)
	}
	c.WriteBulkString("modules")
	c.WriteArray(0)
}

// writePairs writes alternating names and values, without a header.
func (c *Conn) writePairs(strs ...string) {
	for _, s := range strs {
		c.WriteBulkString(s)
	}
}

// handlePing implements PING. Like Redis, it replies to a RESP2 subscriber with an array.
func (c *Conn) handlePing(args []string) {
	c.server.mu.Lock()
	subscriber := c.proto == 2 && len(c.channels)+len(c.patterns) > 0
	c.server.mu.Unlock()
	switch {
	case subscriber && len(args) == 1:
		c.WriteStrings("pong", "")
	case subscriber:
		c.WriteStrings("pong", args[1])
	case len(args) == 1:
		c.WriteString("PONG")
	default:
		c.WriteBulkString(args[1])
	}
}

// handleClient accepts every CLIENT subcommand, but stores nothing and closes no connection.
func (c *Conn) handleClient(args []string) {
	switch sub := strings.ToUpper(args[len(args)-1]); {
	case len(args) == 2 && sub == "ID":
		c.WriteInt(c.id)
	case len(args) > 2 && strings.EqualFold(args[1], "KILL"):
		c.WriteInt(0)
	default:
		c.WriteString("OK")
	}
}

// commandTable is the reply to COMMAND: name, arity, flags, first key, last key and step.
var commandTable = []struct {
	name              string
	arity             int
	flags             []string
	first, last, step int
}{
	{"get", 2, []string{"readonly", "fast"}, 1, 1, 1},
	{"incr", 2, []string{"write", "denyoom", "fast"}, 1, 1, 1},
	{"set", -3, []string{"write", "denyoom"}, 1, 1, 1},
	{"lpush", -3, []string{"write", "denyoom", "fast"}, 1, 1, 1},
	{"lpop", -2, []string{"write", "fast"}, 1, 1, 1},
	{"blpop", -3, []string{"write", "noscript", "blocking"}, 1, -2, 1},
	{"ping", -1, []string{"fast"}, 0, 0, 0},
	{"echo", 2, []string{"fast"}, 0, 0, 0},
	{"role", 1, []string{"noscript", "loading", "stale", "fast"}, 0, 0, 0},
	{"info", -1, []string{"loading", "stale"}, 0, 0, 0},
	{"auth", -2, []string{"noscript", "loading", "stale", "fast", "no_auth"}, 0, 0, 0},
	{"hello", -1, []string{"noscript", "loading", "stale", "fast", "no_auth"}, 0, 0, 0},
	{"select", 2, []string{"loading", "stale", "fast"}, 0, 0, 0},
	{"reset", 1, []string{"noscript", "loading", "stale", "fast", "no_auth"}, 0, 0, 0},
	{"multi", 1, []string{"noscript", "loading", "stale", "fast"}, 0, 0, 0},
	{"exec", 1, []string{"noscript", "loading", "stale"}, 0, 0, 0},
	{"client", -2, []string{"noscript", "loading", "stale"}, 0, 0, 0},
	{"subscribe", -2, []string{"pubsub", "noscript", "loading", "stale"}, 0, 0, 0},
	{"psubscribe", -2, []string{"pubsub", "noscript", "loading", "stale"}, 0, 0, 0},
}

// handleCommand implements COMMAND and COMMAND COUNT.
func (c *Conn) handleCommand(args []string) {
	if len(args) > 1 {
		c.WriteInt(len(commandTable))
		return
	}
	c.WriteArray(len(commandTable))
	for _, e := range commandTable {
		c.WriteArray(6)
		c.WriteBulkString(e.name)
		c.WriteInt(e.arity)
		c.WriteArray(len(e.flags))
		for _, f := range e.flags {
			c.WriteString(f)
		}
		c.WriteInt(e.first)
		c.WriteInt(e.last)
		c.WriteInt(e.step)
	}
}
