package endpoint

import (
	"bytes"
	"net/netip"
	"strings"
	"sync"
	"time"

	"github.com/tidwall/redcon"

	"holdfast/proxy/command"
	"holdfast/resp"
)

// redisVersion is the version that the endpoint reports. Clients use it to choose their commands.
const redisVersion = "7.0.0"

// client is the state that a connection's commands have set. Only its own goroutine changes it.
type client struct {
	id    uint64
	peer  netip.AddrPort
	since time.Time

	mu                 sync.Mutex // locked during a command, and by other goroutines to read
	authenticated      bool
	resp3              bool
	name, library      string
	channels, patterns []string
	subscriptionBytes  int
	commands           uint64
	lastCommand        time.Time
}

// call is one command and the means to reply to it.
type call struct {
	redcon.Conn
	*client
	cfg  *Config
	conn *checkedConn
	cmd  string   // in lower case
	args [][]byte // without the name
	raw  []byte
}

// commandSpec describes a supported command.
type commandSpec struct {
	run              func(*call)
	minArgs, maxArgs int
	beforeLogin      bool // allowed without the password
	whileSubscribed  bool // allowed for a RESP2 subscriber
}

var commands = map[string]commandSpec{
	"auth":         {run: (*call).auth, maxArgs: maxArgs, beforeLogin: true},
	"hello":        {run: (*call).hello, maxArgs: maxArgs, beforeLogin: true},
	"quit":         {run: (*call).quit, maxArgs: maxArgs, beforeLogin: true, whileSubscribed: true},
	"ping":         {run: (*call).ping, maxArgs: 1, whileSubscribed: true},
	"client":       {run: (*call).clientCommand, minArgs: 1, maxArgs: maxArgs},
	"info":         {run: (*call).info, maxArgs: maxArgs},
	"role":         {run: (*call).role},
	"sentinel":     {run: (*call).sentinel, minArgs: 1, maxArgs: maxArgs},
	"subscribe":    {run: (*call).subscribe, minArgs: 1, maxArgs: maxArgs, whileSubscribed: true},
	"psubscribe":   {run: (*call).subscribe, minArgs: 1, maxArgs: maxArgs, whileSubscribed: true},
	"unsubscribe":  {run: (*call).unsubscribe, maxArgs: maxArgs, whileSubscribed: true},
	"punsubscribe": {run: (*call).unsubscribe, maxArgs: maxArgs, whileSubscribed: true},
}

// handle replies to one command. Replies are buffered, so no lock is held during I/O.
func (s *Server) handle(rc redcon.Conn, cmd redcon.Command) {
	conn := rc.NetConn().(*checkedConn)
	c := &call{Conn: rc, client: conn.client, cfg: &s.cfg, conn: conn, cmd: strings.ToLower(string(cmd.Args[0])), args: cmd.Args[1:], raw: cmd.Raw}
	s.shared.commands.Add(1)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.commands++
	c.lastCommand = time.Now()
	switch spec, known := commands[c.cmd]; {
	case !c.authenticated && !spec.beforeLogin:
		c.writeText(command.TextNoAuth)
	case !known:
		c.errorf("ERR unknown command '%s'; this is holdfast's Sentinel endpoint, which only names the addresses for data commands", printable(cmd.Args[0]))
	case len(c.args) < spec.minArgs || len(c.args) > spec.maxArgs:
		c.wrongArity(c.cmd)
	case c.isRESP2Subscriber() && !spec.whileSubscribed:
		c.errorf("ERR Can't execute '%s': only (P)SUBSCRIBE / (P)UNSUBSCRIBE / PING / QUIT are allowed in this context", c.cmd)
	default:
		spec.run(c)
	}
}

// login handles the credentials in AUTH or HELLO. If ok is false, it has replied with an error.
func (c *call) login(kind command.Kind) (login command.Login, ok bool) {
	login, errReply := command.ParseLogin(kind, c.raw)
	switch {
	case errReply != "":
		c.writeText(errReply)
	case !login.Given && !c.authenticated:
		c.writeText(command.TextHelloAuth)
	// Without a password every login succeeds, because some libraries send that of the master.
	case login.Given && c.cfg.CheckPassword != nil && !c.cfg.CheckPassword(login.User, login.Pass):
		c.writeText(command.TextWrongPass)
	default:
		c.authenticated = true
		return login, true
	}
	return login, false
}

func (c *call) auth() {
	if _, ok := c.login(command.Auth); ok {
		c.WriteString("OK")
	}
}

func (c *call) hello() {
	login, ok := c.login(command.Hello)
	if !ok {
		return
	}
	if login.Proto != 0 {
		c.resp3 = login.Proto == 3
	}
	if rest := resp.Args(nil, login.Rest); len(rest) > 2 { // HELLO version SETNAME name
		c.name = printable(rest[len(rest)-1])
	}
	proto := 2
	if c.resp3 {
		proto = 3
	}
	c.writeMapHeader(6)
	c.writeStrings("server", "redis", "version", redisVersion, "proto")
	c.WriteInt(proto)
	c.writeStrings("id")
	c.WriteUint64(c.id)
	c.writeStrings("mode", "sentinel", "modules")
	c.WriteArray(0)
}

func (c *call) quit() {
	c.WriteString("OK")
	c.conn.quit = true
}

func (c *call) ping() {
	switch {
	case c.isRESP2Subscriber():
		c.WriteArray(2)
		c.writeStrings("pong", string(bytes.Join(c.args, nil)))
	case len(c.args) == 1:
		c.WriteBulk(c.args[0])
	default:
		c.WriteString("PONG")
	}
}

// clientCommand accepts the subcommands that libraries need on a new connection. TRACKING has no
// effect, because there are no keys.
func (c *call) clientCommand() {
	switch sub, args := strings.ToLower(string(c.args[0])), c.args[1:]; {
	case sub == "setname" && len(args) == 1:
		c.name = printable(args[0])
	case sub == "setinfo" && len(args) == 2:
		if command.IsOption(args[0], "lib-name") {
			c.library = printable(args[1])
		}
	case sub == "tracking" && len(args) > 0:
	case sub == "setname", sub == "setinfo", sub == "tracking":
		c.wrongArity("client|" + sub)
		return
	default:
		c.unknownSubcommand()
		return
	}
	c.WriteString("OK")
}

func (c *call) info() {
	c.WriteBulkString("# Server\r\nredis_version:" + redisVersion + "\r\nredis_mode:sentinel\r\n\r\n# Sentinel\r\nsentinel_masters:1\r\n")
}

func (c *call) role() {
	c.WriteArray(2)
	c.writeStrings("sentinel")
	c.WriteArray(1)
	c.writeStrings(c.cfg.Master)
}
