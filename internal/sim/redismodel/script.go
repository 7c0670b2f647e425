package redismodel

import (
	"crypto/sha1"
	"encoding/hex"
	"strconv"
	"strings"
	"time"
)

// The scripts that the model can run. They are valid Lua, so they also run on a real server. A
// trailing comment line ("\n--anything") gives a script another SHA.
const (
	// ScriptGet returns GET KEYS[1].
	ScriptGet = "return redis.call('GET',KEYS[1])"
	// ScriptSet does SET KEYS[1] ARGV[1] and returns ARGV[1].
	ScriptSet = "redis.call('SET',KEYS[1],ARGV[1]) return ARGV[1]"
	// ScriptSetThenFail does the same SET and returns the error ARGV[2], which has no leading "-".
	ScriptSetThenFail = "redis.call('SET',KEYS[1],ARGV[1]) return redis.error_reply(ARGV[2])"
	// ScriptSlowSet blocks the server for ARGV[2] milliseconds, and then does what ScriptSet does.
	ScriptSlowSet = "local function now() local t=redis.call('TIME') return t[1]*1000+t[2]/1000 end " +
		"local stop=now()+ARGV[2] while now()<stop do end " + ScriptSet
)

const errUnknownScript = "-ERR redismodel does not know this script, or its keys and arguments\r\n"

// SHA returns the name of a script for EVALSHA.
func SHA(body string) string {
	sum := sha1.Sum([]byte(body))
	return hex.EncodeToString(sum[:])
}

// scriptCall is a parsed EVAL, EVALSHA, EVAL_RO or EVALSHA_RO.
type scriptCall struct {
	body, code string // code is body without the comment
	bySHA      bool
	readOnly   bool
	keys, argv []string
}

func (n *Node) parseScriptCall(args []string) (s scriptCall, refusal string) {
	name := strings.ToLower(args[0])
	s = scriptCall{body: args[1], bySHA: strings.HasPrefix(name, "evalsha"), readOnly: strings.HasSuffix(name, "_ro")}
	count, ok := parseInt(args[2])
	switch {
	case s.bySHA && len(args[1]) != 2*sha1.Size:
		return s, errNoScript
	case !ok:
		return s, errNotInteger
	case count > int64(len(args)-3):
		return s, failure("Number of keys can't be greater than number of args")
	case count < 0:
		return s, failure("Number of keys can't be negative")
	}
	if s.bySHA {
		if s.body, ok = n.scripts[strings.ToLower(args[1])]; !ok {
			return s, errNoScript
		}
	}
	s.code, _, _ = strings.Cut(s.body, "\n--")
	s.keys, s.argv = args[3:3+count], args[3+count:]
	return s, ""
}

func (c *Conn) eval(args []string) string {
	s, refusal := c.node.parseScriptCall(args)
	if refusal != "" {
		return refusal
	}
	if !s.bySHA {
		c.node.scripts[SHA(s.body)] = s.body
	}
	if c.node.stale() {
		return errMasterDown
	}
	if text, ok := strings.CutPrefix(s.code, "return redis.error_reply('"); ok { // holdfast sends this
		return "-" + strings.TrimSuffix(text, "')") + "\r\n"
	}
	var reply string
	switch {
	case len(s.keys) == 0:
		return errUnknownScript
	case s.code == ScriptGet:
		reply = c.callFromScript(s, "get", s.keys[0])
	case s.code == ScriptSet && len(s.argv) >= 1, (s.code == ScriptSetThenFail || s.code == ScriptSlowSet) && len(s.argv) >= 2:
		reply = c.callFromScript(s, "set", s.keys[0], s.argv[0])
	default:
		return errUnknownScript
	}
	switch {
	case reply[0] == '-':
		return strings.TrimSuffix(reply, "\r\n") + " script: " + SHA(s.body) + ", on @user_script:1.\r\n"
	case s.code == ScriptGet:
		return reply
	case s.code == ScriptSetThenFail: // a single word is a message without a code
		return choose(strings.Contains(s.argv[1], " "), "-"+s.argv[1]+"\r\n", failure(s.argv[1]))
	}
	return bulk(s.argv[0])
}

// callFromScript is redis.call.
func (c *Conn) callFromScript(s scriptCall, args ...string) string {
	n, cmd := c.node, c.node.version.commands[args[0]]
	switch {
	case cmd.flags&writes == 0:
	case s.readOnly:
		return failure("Write commands are not allowed from read-only scripts.")
	case !n.IsMaster():
		return errReadOnly
	case n.LacksReplicas():
		return errNoReplicas
	}
	return cmd.run(c, args)
}

// scriptTime returns how long the slow scripts in a command or its transaction take.
func (c *Conn) scriptTime(r request) (d time.Duration) {
	switch {
	case r.name == "exec" && c.tx != nil && !c.tx.failed && !c.watchFailed:
		for _, queued := range c.tx.queue {
			d += c.scriptTime(queued)
		}
	case strings.HasPrefix(r.name, "eval"):
		if s, _ := c.node.parseScriptCall(r.args); s.code == ScriptSlowSet && len(s.argv) >= 2 {
			ms, _ := strconv.ParseFloat(s.argv[1], 64)
			d = time.Duration(ms * float64(time.Millisecond))
		}
	}
	return d
}

// runSlowly blocks the server for d and then runs the command. Nothing else changes the data
// meanwhile, so the command is still atomic.
func (c *Conn) runSlowly(r request, d time.Duration) {
	n := c.node
	n.inScript, c.inScript = true, true
	if threshold := time.Duration(n.setting("busy-reply-threshold")) * time.Millisecond; threshold > 0 && threshold < d {
		n.schedule(threshold, func() {
			n.logf("is busy")
			n.busy = true
			n.resume()
		}, true)
	}
	n.schedule(d, func() {
		n.inScript, n.busy, c.inScript = false, false, false
		c.run(r)
		c.processInput()
		n.onSocketEvent(c.serve)
		n.net.After(0, n.resume)
	}, true)
}

func (c *Conn) scriptLoad(args []string) string {
	sha := SHA(args[2])
	c.node.scripts[sha] = args[2]
	return bulk(sha)
}

func (c *Conn) scriptExists(args []string) string {
	var found []string
	for _, sha := range args[2:] {
		_, exists := c.node.scripts[strings.ToLower(sha)]
		found = append(found, integer(choose(exists, 1, 0)))
	}
	return array(found...)
}

func (c *Conn) scriptFlush([]string) string {
	clear(c.node.scripts)
	return replyOK
}
