package redismodel

import (
	_ "embed"
	"slices"
	"strconv"
	"strings"
)

// handler runs a command and returns its reply, or "" if it blocks or has none.
type handler func(c *Conn, args []string) string

// handlers has the modelled commands. A container of subcommands may have no handler.
var handlers = map[string]handler{
	"hello": (*Conn).hello, "auth": (*Conn).auth, "acl": nil, "acl|list": (*Conn).listUsers, "acl|whoami": (*Conn).whoami,
	"select": (*Conn).selectDB, "reset": (*Conn).reset, "quit": (*Conn).quit, "ping": (*Conn).ping, "echo": (*Conn).echo,

	"client": nil, "client|id": (*Conn).clientID, "client|setname": (*Conn).setName, "client|getname": (*Conn).getName,
	"client|setinfo": (*Conn).setInfo, "client|reply": (*Conn).clientReply, "client|kill": (*Conn).clientKill,
	"client|unblock": (*Conn).clientUnblock, "client|pause": (*Conn).clientPause, "client|unpause": (*Conn).clientUnpause,
	"client|list": (*Conn).clientList,

	"get": (*Conn).get, "mget": (*Conn).mget, "set": (*Conn).set, "mset": (*Conn).mset, "del": (*Conn).del, "incr": (*Conn).incr, "getdel": (*Conn).getdel,
	"rpush": (*Conn).rpush, "lpop": (*Conn).lpop, "llen": (*Conn).llen, "lrange": (*Conn).lrange, "blpop": (*Conn).blpop,
	"dbsize": (*Conn).dbsize, "scan": (*Conn).scan,

	"multi": (*Conn).multi, "exec": (*Conn).exec, "discard": (*Conn).discard,
	"watch": (*Conn).watch, "unwatch": (*Conn).unwatchCommand,

	"subscribe": channels.subscribe, "unsubscribe": channels.unsubscribe, "publish": channels.publish,
	"ssubscribe": shardChannels.subscribe, "sunsubscribe": shardChannels.unsubscribe, "spublish": shardChannels.publish,
	"psubscribe": patterns.subscribe, "punsubscribe": patterns.unsubscribe, "pubsub": nil, "pubsub|numsub": (*Conn).numSub,

	"eval": (*Conn).eval, "evalsha": (*Conn).eval, "eval_ro": (*Conn).eval, "evalsha_ro": (*Conn).eval,
	"script": nil, "script|load": (*Conn).scriptLoad, "script|exists": (*Conn).scriptExists, "script|flush": (*Conn).scriptFlush,

	"info": (*Conn).info, "role": (*Conn).role, "wait": (*Conn).wait, "replicaof": (*Conn).replicaOf, "slaveof": (*Conn).replicaOf,
	"config": nil, "config|get": (*Conn).configGet, "config|set": (*Conn).configSet, "config|rewrite": (*Conn).configRewrite,
	"command": (*Conn).commandTable, "command|count": (*Conn).commandCount,
}

// The modelled commands as real servers describe them. Each line has a name, an arity, the first
// key, last key and step, flags and ACL categories. TestCommandTable records them.
var (
	//go:embed commands-7.0.txt
	commands7 string
	//go:embed commands-8.0.txt
	commands8 string
)

var versions = map[string]*version{"7.0": newVersion(7, "7.0.15", commands7), "8.0": newVersion(8, "8.0.6", commands8)}

type version struct {
	major    int
	number   string
	commands map[string]*command // by lower-case name and by "container|subcommand"
	count    int                 // without subcommands
	table    map[int]string      // the reply to COMMAND, by protocol
}

type command struct {
	name        string
	arity       int
	keys        [3]int // first, last and step
	flags       flags
	words       []string // flags and categories as recorded
	run         handler
	subcommands []*command
}

// flags say when a command is refused or has to wait. Those of a transaction are the union of those
// of its commands.
type flags uint16

const (
	writes flags = 1 << iota
	mayReplicate
	notWhileLoading
	notWhileStale
	notWhileBusy
	notInMulti
	needsLogin
	notQueued
	notWhileSubscribed
	confirms // replies with pushes, which CLIENT REPLY does not suppress
)

func newVersion(major int, number, recorded string) *version {
	v := &version{major: major, number: number, commands: map[string]*command{}}
	var top []*command
	for line := range strings.Lines(recorded) {
		fields := strings.Fields(line)
		cmd := &command{name: fields[0], words: fields[5:], run: handlers[fields[0]]}
		cmd.arity, _ = strconv.Atoi(fields[1])
		for i := range cmd.keys {
			cmd.keys[i], _ = strconv.Atoi(fields[2+i])
		}
		cmd.flags = cmd.deriveFlags()
		v.commands[cmd.name] = cmd
		if container, _, ok := strings.Cut(cmd.name, "|"); ok {
			v.commands[container].subcommands = append(v.commands[container].subcommands, cmd)
		} else {
			top = append(top, cmd)
		}
	}
	v.count, v.table = len(top), map[int]string{2: describe(top, "*"), 3: describe(top, "~")}
	return v
}

func (cmd *command) deriveFlags() flags {
	has := func(word string) bool { return slices.Contains(cmd.words, word) }
	is := func(names ...string) bool { return slices.Contains(names, cmd.name) }
	subscribes := strings.HasSuffix(cmd.name, "subscribe")
	return choose(has("write"), writes|mayReplicate, 0) |
		choose(is("eval", "evalsha", "publish", "spublish"), mayReplicate, 0) | // COMMAND hides this flag
		choose(has("loading"), 0, notWhileLoading) |
		choose(has("stale"), 0, notWhileStale) |
		choose(has("allow_busy"), 0, notWhileBusy) |
		choose(has("no_multi"), notInMulti, 0) |
		choose(has("no_auth"), 0, needsLogin) |
		choose(is("multi", "exec", "discard", "watch", "quit", "reset"), notQueued, 0) |
		choose(subscribes || is("ping", "quit", "reset"), 0, notWhileSubscribed) |
		choose(subscribes, confirms, 0)
}

// The reply to COMMAND has only what holdfast reads, because each simulated holdfast downloads it
// from each master.
var (
	describedFlags      = []string{"write", "readonly", "admin", "blocking", "fast", "allow_busy", "movablekeys"}
	describedCategories = []string{"@connection", "@scripting"}
)

// describe returns the reply to COMMAND, without the trailing fields that would be empty. set is the
// type byte of a set.
func describe(commands []*command, set string) string {
	var rows []string
	for _, cmd := range commands {
		only := func(wanted []string) (words []string) {
			for _, word := range cmd.words {
				if slices.Contains(wanted, word) {
					words = append(words, "+"+word+"\r\n")
				}
			}
			return words
		}
		row := []string{bulk(cmd.name), integer(cmd.arity), aggregate(set, only(describedFlags)...)}
		if categories := only(describedCategories); categories != nil || cmd.keys[0] != 0 || cmd.subcommands != nil {
			row = append(row, integer(cmd.keys[0]), integer(cmd.keys[1]), integer(cmd.keys[2]), aggregate(set, categories...))
		}
		if cmd.subcommands != nil {
			row = append(row, aggregate(set), aggregate(set), describe(cmd.subcommands, set))
		}
		rows = append(rows, array(row...))
	}
	return array(rows...)
}

func (c *Conn) commandTable([]string) string { return c.node.version.table[c.Proto] }
func (c *Conn) commandCount([]string) string { return integer(c.node.version.count) }

// lookup returns the command that args names, if there is one, and the error if it cannot run.
func (v *version) lookup(args []string) (cmd *command, refusal string) {
	cmd = v.commands[strings.ToLower(args[0])]
	if cmd == nil || strings.Contains(args[0], "|") {
		return nil, unknownCommand(args)
	}
	if cmd.subcommands != nil && len(args) > 1 {
		if cmd = v.commands[cmd.name+"|"+strings.ToLower(args[1])]; cmd == nil {
			return nil, failure("unknown subcommand '" + truncate(args[1], 128) + "'. Try " + strings.ToUpper(args[0]) + " HELP.")
		}
	}
	if cmd.arity > 0 && len(args) != cmd.arity || len(args) < -cmd.arity {
		return cmd, wrongArity(cmd.name)
	}
	return cmd, ""
}

func unknownCommand(args []string) string {
	quoted := ""
	for _, arg := range args[1:] {
		if len(quoted) < 128 {
			quoted += "'" + truncate(arg, 128-len(quoted)) + "' "
		}
	}
	return failure("unknown command '" + truncate(args[0], 128) + "', with args beginning with: " + quoted)
}

func truncate(s string, size int) string { return s[:min(len(s), size)] }
