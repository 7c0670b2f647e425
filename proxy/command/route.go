// Package command knows what commands mean, and what they make of a connection.
//
// It gets everything that it needs as arguments: it uses no socket and no goroutine. A Table
// (what the server's commands are) is immutable; a State (what a connection has become)
// belongs to whoever serves the client. Begin with Route, then State.
package command

import (
	"bytes"

	"holdfast/resp"
)

// Route is everything that is known about a command before it is sent: from its name, from its
// arguments if they matter, and from the server's COMMAND.
type Route struct {
	Kind   Kind
	Pin    Pin  // why it needs its own connection; PinNone: it may share one
	Lasts  bool // once accepted, it may have changed its connection in a way that the proxy cannot follow
	Turns  bool // it may run a script, during which the server answers all others that it is busy
	Kills  bool // it ends or examines a running script, so it must not need a connection that a busy server would refuse
	Reads  bool // it changes nothing and may be sent twice
	Writes bool
	Pauses bool // the server delays it together with writes, because replicas may get it: CLIENT PAUSE WRITE, FAILOVER
	Roams  bool // a replica with the same data gives the same answer
	Fast   bool // it never takes long
	Blocks bool // it may wait for data
	Worded bool // its author can choose the text of its errors, and it may have written something before an error

	Scans     bool // it takes and returns a cursor, which is only valid on one server
	TellsRole bool // its reply may say whether the server is a master

	needsArgs bool // the arguments must be examined, too
}

// Local reports whether replicas get nothing from the command: it only reads, or asks or changes
// something that belongs to the node, as INFO and CONFIG do.
func (r Route) Local() bool { return r.Reads || !r.Pauses && !r.Worded && r.Pin != PinUnknown }

// builtinRoutes holds what is known about commands regardless of the server.
var builtinRoutes = map[string]Route{
	"auth":         {Kind: Auth, Pin: PinLogin},
	"hello":        {Kind: Hello, Pin: PinLogin, TellsRole: true},
	"select":       {Kind: Select, Pin: PinLogin},
	"reset":        {Kind: Reset, Pin: PinLogin},
	"client":       {Kind: Client, Pin: PinClient, needsArgs: true},
	"monitor":      {Kind: Monitor, Pin: PinClient},
	"readonly":     {Kind: Readonly, Pin: PinClient},
	"readwrite":    {Kind: Readwrite, Pin: PinClient},
	"multi":        {Kind: Multi, Pin: PinMulti},
	"exec":         {Kind: Exec, Pin: PinMulti},
	"discard":      {Kind: Discard, Pin: PinMulti},
	"watch":        {Kind: Watch, Pin: PinWatch},
	"unwatch":      {Kind: Unwatch, Pin: PinWatch},
	"subscribe":    {Kind: Subscribe, Pin: PinSubscribe},
	"psubscribe":   {Kind: Subscribe, Pin: PinSubscribe},
	"ssubscribe":   {Kind: Subscribe, Pin: PinSubscribe},
	"unsubscribe":  {Kind: Unsubscribe, Pin: PinSubscribe},
	"punsubscribe": {Kind: Unsubscribe, Pin: PinSubscribe},
	"sunsubscribe": {Kind: Unsubscribe, Pin: PinSubscribe},
	"wait":         {Kind: Wait, Pin: PinBlocking},
	"waitaof":      {Kind: Wait, Pin: PinBlocking},

	"eval":         {Kind: Script, Turns: true, Writes: true, Worded: true},
	"script":       {Kind: Script, Writes: true, needsArgs: true},
	"script|kill":  {Kills: true},
	"script|debug": {Pin: PinAdmin, Lasts: true},
	"evalsha":      {Worded: true, Writes: true},
	"eval_ro":      {Kind: Script, Turns: true, Worded: true},
	"evalsha_ro":   {Worded: true},
	"fcall":        {Worded: true, Writes: true},
	"fcall_ro":     {Worded: true},
	"debug":        {Worded: true, Pin: PinAdmin, Lasts: true},

	// No flag says that these are replicated.
	"pfcount":  {Pauses: true}, // it may store what it has counted
	"publish":  {Pauses: true},
	"spublish": {Pauses: true},

	// No flag says that these block their client, and only their client: Redis 8 first frees
	// all memory on another thread.
	"flushall": {Pin: PinBlocking},
	"flushdb":  {Pin: PinBlocking},
	"sflush":   {Pin: PinBlocking},

	"quit":     {Kind: Quit},
	"post":     {Kind: Web},
	"host:":    {Kind: Web},
	"sync":     {Kind: Replica},
	"psync":    {Kind: Replica},
	"replconf": {Kind: Replica},

	"info":  {TellsRole: true},
	"role":  {TellsRole: true},
	"scan":  {Scans: true},
	"hscan": {Scans: true},
	"sscan": {Scans: true},
	"zscan": {Scans: true},

	"ping":       {Reads: true},
	"echo":       {Reads: true},
	"time":       {Reads: true},
	"xread":      {needsArgs: true},
	"xreadgroup": {needsArgs: true},
}

// unlistedRoute returns the Route of a command that the server has not listed. A dot in the name marks a
// module's command: the module may have been loaded since then.
func unlistedRoute(name []byte, t *Table) Route {
	r, module := builtinRoutes[string(name)], bytes.IndexByte(name, '.') >= 0
	if r.Kind == Plain {
		r.Worded = r.Worded || t != nil || len(name) == 0 || module
	}
	switch {
	case r.Pin != PinNone || r.Kind == Script:
	case t != nil && module:
		r.Pin = PinModule
	default:
		r.Pin, r.Lasts, r.needsArgs = PinUnknown, t != nil, false
		r.Writes = r.Writes || t == nil && !r.Reads
	}
	return r
}

// lookupName returns what the name of a command tells.
func (t *Table) lookupName(name []byte) Route {
	var buf [maxNameLen]byte
	name = appendLower(buf[:0], name)
	if t != nil {
		if r, found := t.routes[string(name)]; found {
			return r
		}
	}
	return unlistedRoute(name, t)
}

// Of returns the Route of a command. An incomplete command is judged by what has arrived. A nil
// table stands for a server that does not list its commands.
func (t *Table) Of(cmd []byte) Route {
	r := t.lookupName(resp.Name(cmd))
	if !r.needsArgs {
		return r
	}
	var argBuf [16][]byte
	switch args := resp.Args(argBuf[:0], cmd); {
	case Is(args[0], "xread"), Is(args[0], "xreadgroup"):
		if _, mayBlock := blockOption(args); mayBlock {
			r.Pin = PinBlocking
		}
	case len(args) < 2:
	case r.Kind == Client:
		r.applyClientArgs(args, len(cmd))
	default:
		t.applySubcommand(&r, args)
	}
	return r
}

// knownClientSubcommands lists the subcommands of CLIENT after which the state of the connection is still
// known: they only ask, affect other clients, or set something that State records. The value is
// true for those that every client library sends when it connects. They have one reply and
// leave nothing behind that is not corrected at once (see Label), so they may share a
// connection; otherwise every client would need its own.
var knownClientSubcommands = map[string]bool{
	"getname": true, "id": true, "reply": true, "setinfo": true, "setname": true,
	"caching": false, "capa": false, "getredir": false, "help": false, "info": false, "kill": false, "list": false,
	"no-evict": false, "no-touch": false, "pause": false, "tracking": false, "trackinginfo": false, "unblock": false, "unpause": false,
}

// LongestLabel is the maximum size in bytes of a command with a name that may still share a
// connection.
const LongestLabel = 1 << 10

// applyClientArgs adds what the arguments of CLIENT tell. size is the size of the command.
func (r *Route) applyClientArgs(args [][]byte, size int) {
	var buf [maxNameLen]byte
	shareable, known := knownClientSubcommands[string(appendLower(buf[:0], args[1]))]
	r.Lasts = !known
	switch {
	case !shareable && !OptsIn(args):
	case size > LongestLabel:
		r.Pin = PinLarge
	default:
		r.Pin = PinNone
	}
}

// applySubcommand replaces the Route of a command by that of its subcommand. Servers before Redis 7
// do not list subcommands; what is known about the command itself then applies.
func (t *Table) applySubcommand(r *Route, args [][]byte) {
	var buf [2 * maxNameLen]byte
	name := append(appendLower(buf[:0], args[0]), '|')
	name = appendLower(name, args[1])
	sub, found := builtinRoutes[string(name)]
	if t != nil && !found {
		sub, found = t.routes[string(name)]
	}
	switch {
	case found:
		sub.Kind, sub.Worded = r.Kind, r.Worded
		*r = sub
	case r.Kind != Script:
		*r = Route{Pin: PinUnknown, Lasts: true, Worded: r.Worded}
	}
}
