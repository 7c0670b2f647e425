package command

import (
	"slices"
	"strings"
	"testing"

	"holdfast/resp"
)

func TestLookupIdentifiesReadOnlyCommands(t *testing.T) {
	cases := map[string]bool{
		"GET k": true, "get k": true, "MGET a b": true, "LRANGE l 0 -1": true, "EXISTS k": true, "SCAN 0": true, "KEYS *": true,
		"EVAL_RO x 0": true, "EVALSHA_RO x 0": true, "FCALL_RO x 0": true, "SORT_RO k": true, "XREAD STREAMS s 0": true, "TOUCH k": true,
		"OBJECT ENCODING k": true, "object Freq k": true, "XINFO STREAM s": true, "MEMORY USAGE k": true,
		"PING": true, "ping": true, "ECHO x": true, "TIME": true,
		"SET k v": false, "GETDEL k": false, "GETEX k": false, "INCR k": false, "EVAL x 0": false, "EVALSHA x 0": false, "FCALL x 0": false,
		"PUBLISH c m": false, "SPUBLISH c m": false, "SORT k": false, "GEORADIUS k": false, "BLPOP k 0": false,
		"XREADGROUP GROUP g c STREAMS s >": false, "CONFIG SET a b": false, "DEBUG SLEEP 0": false, "FLUSHALL": false, "SWAPDB 0 1": false,
		"XGROUP CREATE s g $": false, "OBJECT": false, "OBJECT NONSENSE k": false, "SCRIPT LOAD x": false, "FUNCTION DELETE x": false,
		"NOSUCHCOMMAND x": false, "": false, "REPLICAOF NO ONE": false, "RESTORE k 0 x": false,
	}
	forEachServer(t, func(t *testing.T, table *Table, flags map[string][]string) {
		for words, wantReads := range cases {
			if got := table.Lookup([]byte(request(words))).Reads; got != wantReads {
				t.Errorf("%q: Reads = %v, want the opposite (flags %v)", words, got, flags[strings.ToLower(strings.Fields(words + " -")[0])])
			}
		}
	})
}

// TestRoutesMatchServerFlags checks every command of each server.
func TestRoutesMatchServerFlags(t *testing.T) {
	forEachServer(t, func(t *testing.T, table *Table, flags map[string][]string) {
		reads := 0
		for name, cmdFlags := range flags {
			r := table.Lookup(Encode(append(strings.Split(name, "|"), "x")...))
			writes := slices.Contains(cmdFlags, "write") || slices.Contains(cmdFlags, "may_replicate")
			if r.Reads && (writes || slices.Contains(cmdFlags, "admin") || !slices.Contains(cmdFlags, "readonly") && !builtinRoutes[name].Reads) {
				t.Errorf("%s: Reads = true, but flags are %v", name, cmdFlags)
			}
			if writes && !r.Writes {
				t.Errorf("%s: Writes = false, but flags are %v", name, cmdFlags)
			}
			if r.Blocks != slices.Contains(cmdFlags, "blocking") {
				t.Errorf("%s: Blocks = %v, but flags are %v", name, r.Blocks, cmdFlags)
			}
			if r.Reads {
				reads++
			}
		}
		if reads < 80 || len(flags) < 300 {
			t.Errorf("only %d of %d commands are read-only; the table is incomplete", reads, len(flags))
		}
	})
}

// FastPathRoute returns the same Route as Lookup, and omits commands that depend on their arguments
// or affect the connection or other clients.
func TestFastPathRouteMatchesLookup(t *testing.T) {
	forEachServer(t, func(t *testing.T, table *Table, flags map[string][]string) {
		found := 0
		for name := range flags {
			cmd := Encode(append(strings.Split(strings.ToUpper(name), "|"), "x")...)
			r := table.FastPathRoute(resp.Name(cmd))
			if r == nil {
				continue
			}
			if found++; *r != table.Lookup(cmd) || r.Kind != Plain || r.Pin != PinNone || r.Turns {
				t.Errorf("%s: FastPathRoute = %+v, Lookup = %+v", name, *r, table.Lookup(cmd))
			}
		}
		if found < 150 {
			t.Errorf("only %d commands are in the fast path index, want at least 150", found)
		}
		for _, name := range []string{"", "nosuchcommand", "g", "gett", "GE\x14", "multi", "eval", "xread", "client", "object", "blpop", "debug", "flushall", "zrangebyscorexxxxx"} {
			if table.FastPathRoute([]byte(name)) != nil {
				t.Errorf("FastPathRoute(%q) returned a route, want nil", name)
			}
		}
	})
}

// Before Redis 7.0, COMMAND lists no subcommands. In RESP3 the flags are a set.
func TestParseTableAcceptsOldServerReply(t *testing.T) {
	table := ParseTable([]byte(array(
		array(bulk("get"), integer(2), "~2\r\n+readonly\r\n+fast\r\n", integer(1), integer(1), integer(1), array("+@read\r\n")),
		array(bulk("OBJECT"), integer(-2), array("+readonly\r\n"), integer(2), integer(2), integer(1)),
		array(bulk("xgroup"), integer(-2), array("+write\r\n"), integer(2), integer(2), integer(1)),
	)))
	for words, wantReads := range map[string]bool{"GET k": true, "OBJECT ENCODING k": true, "XGROUP CREATE s": false} {
		if got := table.Lookup([]byte(request(words))).Reads; got != wantReads {
			t.Errorf("%q: Reads = %v, want the opposite", words, got)
		}
	}
}

// There is no table if the user is not allowed to run COMMAND.
func TestNoTableTreatsCommandsAsWrites(t *testing.T) {
	var nilTable *Table
	if nilTable.Lookup([]byte(request("GET k"))).Reads || nilTable.Reissue([]byte(request("BLPOP k 0")), 0) != nil {
		t.Error("a nil table treats GET as read-only or BLPOP as reissuable")
	}
	for _, reply := range []string{"", "-NOPERM\r\n", "*0\r\n", "*1\r\n*0\r\n", "*1\r\n$3\r\nget\r\n", array(array(bulk("get"))), "_\r\n"} {
		if ParseTable([]byte(reply)).Lookup([]byte(request("GET k"))).Reads {
			t.Errorf("COMMAND reply %q: GET has Reads = true, want false", reply)
		}
	}
}

// Without a depth limit, deeply nested subcommands would keep holdfast busy for hours.
func TestNestedSubcommandsAreIgnored(t *testing.T) {
	reply := "*0\r\n"
	for _, name := range []string{"c", "b", "a"} {
		reply = "*1\r\n*10\r\n+" + name + "\r\n" + strings.Repeat("*0\r\n", 8) + reply
	}
	table := ParseTable([]byte(reply))
	if !table.MayHave("a") || !table.MayHave("b") || table.MayHave("c") {
		t.Errorf("routes = %v, want only a and b", table.routes)
	}
}
