// Package command classifies Redis commands and tracks the state they give a connection.
//
// It does no I/O and starts no goroutines. A Table describes the commands of a server and is
// immutable. A State describes one client connection and belongs to the goroutine that serves the
// client. Start reading at Route, then State.
package command

import (
	"bytes"

	"holdfast/resp"
)

// Route is everything known about a command before it is sent. It is derived from the command's
// name, the server's COMMAND reply and, where relevant, the arguments.
type Route struct {
	Kind Kind
	// Pin is why the command needs an exclusive upstream, or PinNone if it can share one.
	Pin Pin
	// Lasts means that the pin is permanent once the command succeeds, because it may have changed
	// the connection in a way that the proxy cannot track.
	Lasts bool
	// Turns means that the command may run a script or function, as EVAL and FCALL do. If that takes
	// long, the server replies BUSY to other clients.
	Turns bool
	// Kills means that the command is allowed while a script runs, like SCRIPT KILL and FUNCTION
	// STATS. It must not depend on a new connection, whose setup a busy server would reject.
	Kills bool
	// Reads means that the command is read-only, and thus safe to resend. See also Table.Repeatable.
	Reads bool
	// Writes means that the command may write: it has the write or may_replicate flag, or is a
	// scripting command that is not read-only.
	Writes bool
	// Pauses means that CLIENT PAUSE WRITE and FAILOVER delay the command, because it may be
	// replicated. That applies to writes, and also to PUBLISH and PFCOUNT.
	Pauses bool
	// Roams means that a replica can serve the command: it depends only on replicated data.
	Roams bool
	// Fast means that the command has the server's fast flag, so it never takes long.
	Fast bool
	// Blocks means that the command may block waiting for data, like BLPOP.
	Blocks bool
	// Worded means that the command can return any error text, as scripts and module commands can.
	// An error therefore does not prove that nothing was written, even if it looks like a refusal.
	Worded bool
	// UsesCursor means that the command takes and returns a cursor, which is only valid on one
	// server.
	UsesCursor bool
	// ReportsRole means that the reply may show whether the server is a master.
	ReportsRole bool

	// ID identifies the name in statistics.
	ID ID

	dataless  bool // it is read-only, but reads no data
	needsArgs bool // the route also depends on the arguments
}

// Local reports whether the command is never replicated: it is read-only, or only concerns the node
// itself, like INFO and CONFIG.
func (r Route) Local() bool { return r.Reads || !r.Pauses && !r.Worded && r.Pin != PinUnknown }

// UsesData reports whether the reply to the command can depend on the data set.
func (r Route) UsesData() bool { return r.Reads && !r.dataless || !r.Local() }

// builtinRoutes contains what is known about commands independently of the server.
var builtinRoutes = map[string]Route{
	"auth":         {Kind: Auth, Pin: PinLogin},
	"hello":        {Kind: Hello, Pin: PinLogin, ReportsRole: true},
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

	// These are replicated, although no flag indicates it.
	"pfcount":  {Pauses: true}, // it may write the cached cardinality
	"publish":  {Pauses: true},
	"spublish": {Pauses: true},

	// These block only the calling client, although no flag indicates it: Redis 8 frees the memory
	// on another thread before it replies.
	"flushall": {Pin: PinBlocking},
	"flushdb":  {Pin: PinBlocking},
	"sflush":   {Pin: PinBlocking},

	"quit":     {Kind: Quit},
	"post":     {Kind: HTTP},
	"host:":    {Kind: HTTP},
	"sync":     {Kind: Replication},
	"psync":    {Kind: Replication},
	"replconf": {Kind: Replication},

	"info":  {ReportsRole: true},
	"role":  {ReportsRole: true},
	"scan":  {UsesCursor: true},
	"hscan": {UsesCursor: true},
	"sscan": {UsesCursor: true},
	"zscan": {UsesCursor: true},

	"ping":       {Reads: true, dataless: true},
	"echo":       {Reads: true, dataless: true},
	"time":       {Reads: true, dataless: true},
	"xread":      {needsArgs: true},
	"xreadgroup": {needsArgs: true},
}

// unlistedRoute returns the Route of a command that is not in the table. A name with a dot is
// assumed to belong to a module, which may have been loaded after the table was read.
func unlistedRoute(name []byte, t *Table) Route {
	r, isModule := builtinRoutes[string(name)], bytes.IndexByte(name, '.') >= 0
	r.ID = builtinIDs[string(name)]
	if r.Kind == Plain {
		r.Worded = r.Worded || t != nil || len(name) == 0 || isModule
	}
	switch {
	case r.Pin != PinNone || r.Kind == Script:
	case t != nil && isModule:
		r.Pin = PinModule
	default:
		r.Pin, r.Lasts, r.needsArgs = PinUnknown, t != nil, false
		r.Writes = r.Writes || t == nil && !r.Reads
	}
	return r
}

// lookupName returns the Route for a command name, without regard to arguments.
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

// Lookup returns the Route of a command. For an incomplete command it uses the part that has
// arrived. A nil table represents a server that does not list its commands.
func (t *Table) Lookup(cmd []byte) Route {
	r := t.lookupName(resp.Name(cmd))
	if !r.needsArgs {
		return r
	}
	var argBuf [16][]byte
	switch args := resp.Args(argBuf[:0], cmd); {
	case Is(args[0], "xread"), Is(args[0], "xreadgroup"):
		if _, mayBlock := t.blockOption(args); mayBlock {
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

// knownClientSubcommands lists the CLIENT subcommands that leave the connection state known: they
// are queries, affect other clients, or set something that State records. The value is true for
// those that client libraries send on connect. These have one reply, and their effects are undone
// immediately (see Label), so they can use a shared connection. Otherwise every client would need
// an exclusive upstream.
var knownClientSubcommands = map[string]bool{
	"getname": true, "id": true, "reply": true, "setinfo": true, "setname": true,
	"caching": false, "capa": false, "getredir": false, "help": false, "info": false, "kill": false, "list": false,
	"no-evict": false, "no-touch": false, "pause": false, "tracking": false, "trackinginfo": false, "unblock": false, "unpause": false,
}

// MaxLabelSize is the maximum size in bytes of a command such as CLIENT SETNAME that can still use
// a shared connection.
const MaxLabelSize = 1 << 10

// applyClientArgs refines r using the arguments of a CLIENT command of size bytes.
func (r *Route) applyClientArgs(args [][]byte, size int) {
	var buf [maxNameLen]byte
	shareable, known := knownClientSubcommands[string(appendLower(buf[:0], args[1]))]
	r.Lasts = !known
	switch {
	case !shareable && !OptsIn(args):
	case size > MaxLabelSize:
		r.Pin = PinLarge
	default:
		r.Pin = PinNone
	}
}

// applySubcommand replaces r with the Route of the subcommand. Servers before Redis 7 do not list
// subcommands, so the Route of the parent command applies there.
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
		sub.Kind, sub.Worded, sub.ID = r.Kind, r.Worded, r.ID
		*r = sub
	case r.Kind != Script:
		*r = Route{Pin: PinUnknown, Lasts: true, Worded: r.Worded, ID: r.ID}
	}
}
