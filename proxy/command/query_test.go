package command

import (
	"slices"
	"strings"
	"testing"
)

// changesState lists the commands without a readonly or write flag that change, or may change, the
// data, the server, a connection or what other clients receive.
var changesState = setOf(`
	asking auth bgrewriteaof bgsave debug discard eval evalsha exec failover fcall monitor multi psubscribe psync
	publish punsubscribe quit readonly readwrite replconf replicaof reset save select shutdown slaveof spublish
	ssubscribe subscribe sunsubscribe sync unsubscribe unwatch wait waitaof watch
	acl|deluser acl|load acl|save acl|setuser
	client|caching client|capa client|import-source client|kill client|no-evict client|no-touch client|pause
	client|reply client|setinfo client|setname client|tracking client|unblock client|unpause
	cluster|addslots cluster|addslotsrange cluster|bumpepoch cluster|cancelslotmigrations cluster|delslots
	cluster|delslotsrange cluster|failover cluster|flushslots cluster|forget cluster|meet cluster|migrateslots
	cluster|replicate cluster|reset cluster|saveconfig cluster|set-config-epoch cluster|setslot cluster|syncslots
	commandlog|reset config|resetstat config|rewrite config|set function|kill latency|reset memory|purge
	module|load module|loadex module|unload script|debug script|flush script|kill script|load slowlog|reset`)

// TestRepeatableMatchesServerCommands checks every command and subcommand of each server. A new one
// without a readonly or write flag must be added to either queries or changesState.
func TestRepeatableMatchesServerCommands(t *testing.T) {
	forEachServer(t, func(t *testing.T, table *Table, flags map[string][]string) {
		for name, cmdFlags := range flags {
			if flags[name+"|help"] != nil && name != "command" {
				continue // only its subcommands can be run
			}
			cmd := Encode(strings.Split(name, "|")...)
			want := !changesState[name] && !slices.Contains(cmdFlags, "write") && !slices.Contains(cmdFlags, "may_replicate")
			if got := table.Repeatable(cmd); got != want {
				t.Errorf("%s: Repeatable = %v, want %v (flags %v)", name, got, want, cmdFlags)
			}
			if !want || slices.Contains(cmdFlags, "readonly") || name == "ping" || name == "echo" {
				continue
			}
			// A query stays on the master, awaits no acknowledgement, and is counted as "other".
			if r := table.Lookup(cmd); r.Roams || !r.Local() || r.Writes || r.Reads && name != "time" {
				t.Errorf("%s: route = %+v, want that of a query", name, r)
			}
			if !(*Table)(nil).Repeatable(cmd) {
				t.Errorf("%s: Repeatable = false without a table", name)
			}
		}
	})
}

func TestRepeatableDependsOnArguments(t *testing.T) {
	check := func(t *testing.T, table *Table, _ map[string][]string) {
		for cmd, want := range map[string]bool{
			request("ACL LOG"): true, request("acl log 10"): true, request("Config Get *"): true, "config get port\r\n": true,
			request("CLIENT LIST TYPE normal"): true, request("SENTINEL MASTERS"): true, request("SCRIPT EXISTS a b"): true,
			request("ACL LOG RESET"): false, request("ACL LOG reset\x00x"): false, "acl log \"res\\x65t\"\r\n": false,
			request("CLIENT LIST ID 7"): false, request("SENTINEL FAILOVER m"): false, request("CONFIG SET get x"): false,
			request("DEL help"): false, request("INCR info"): false, request("PUBLISH help x"): false, request("CONFIG"): false,
			request("acl|log"): false, request("CONFIG " + strings.Repeat("get", 100)): false, request("NOSUCHCOMMAND help"): false,
			request(""): false, "": false,
		} {
			if got := table.Repeatable([]byte(cmd)); got != want {
				t.Errorf("%q: Repeatable = %v, want %v", cmd, got, want)
			}
		}
	}
	t.Run("no table", func(t *testing.T) { check(t, nil, nil) })
	t.Run("Redis 6", func(t *testing.T) { check(t, redis6Table(), nil) })
	forEachServer(t, check)
}

// redis6Table has no subcommands, and shows the may_replicate flag.
func redis6Table() *Table {
	row := func(name, flag string) string { return array(bulk(name), integer(-2), array("+"+flag+"\r\n")) }
	return ParseTable([]byte(array(row("acl", "admin"), row("client", "admin"), row("config", "admin"), row("set", "write"),
		row("script", "may_replicate"), row("publish", "may_replicate"), row("eval", "may_replicate"))))
}

func TestModuleCommandIsNotAQuery(t *testing.T) {
	table := ParseTable([]byte(array(array(bulk("hotkeys"), integer(-2), array("+module\r\n")))))
	if table.Repeatable([]byte(request("HOTKEYS GET"))) {
		t.Error("Repeatable = true for a module's command without the readonly flag")
	}
}

func TestReplicaExecutesServerChanges(t *testing.T) {
	check := func(t *testing.T, table *Table, _ map[string][]string) {
		for words, want := range map[string]bool{"SET k v": true, "EVAL x 0": true,
			"CONFIG SET a b": false, "SHUTDOWN": false, "PUBLISH ch x": false, "SCRIPT FLUSH": false, "REPLICAOF NO ONE": false} {
			if got := table.RefusedByReplica([]byte(request(words))); got != want {
				t.Errorf("%s: RefusedByReplica = %v, want %v", words, got, want)
			}
		}
	}
	t.Run("no table", func(t *testing.T) { check(t, nil, nil) })
	t.Run("Redis 6", func(t *testing.T) { check(t, redis6Table(), nil) })
	forEachServer(t, check)
}
