package command

import (
	"strings"
	"testing"

	"holdfast/resp"
)

var namesByKind = map[Kind]string{
	Auth: "auth", Hello: "hello", Select: "select", Client: "client", Multi: "multi", Exec: "exec",
	Discard: "discard", Watch: "watch", Unwatch: "unwatch", Subscribe: "subscribe psubscribe ssubscribe",
	Unsubscribe: "unsubscribe punsubscribe sunsubscribe", Monitor: "monitor", Reset: "reset", Quit: "quit", HTTP: "post host:",
	Readonly: "readonly", Readwrite: "readwrite", Replication: "sync psync replconf", Wait: "wait waitaof",
	Script: "eval eval_ro script", Plain: "get set evalsha fcall publish pubsub blpop command config client2 xauth aut execx",
}

func TestKindOfIgnoresCase(t *testing.T) {
	for k, names := range namesByKind {
		for _, name := range strings.Fields(names) {
			for _, spelling := range []string{name, strings.ToUpper(name), strings.ToUpper(name[:1]) + name[1:]} {
				if got := KindOf([]byte(spelling)); got != k {
					t.Errorf("KindOf(%s) = %d, want %d", spelling, got, k)
				}
			}
		}
	}
	for _, name := range []string{"", "a", "aut", "authauthauthauth", strings.Repeat("x", 100), "auth\x00", "\xe1uth", "a@th", "a`th"} {
		if got := KindOf([]byte(name)); got != Plain {
			t.Errorf("KindOf(%q) = %d, want Plain", name, got)
		}
	}
}

// A command has the same kind in inline and multibulk form.
func TestInlineAndMultibulkNamesAreTheSame(t *testing.T) {
	for _, frame := range []string{"SELECT 3\r\n", "  select 3\n", "\"SEL\\x45CT\" 3\r\n", "'select' 3\r\n", request("SELECT 3")} {
		if got := KindOf(resp.Name([]byte(frame))); got != Select {
			t.Errorf("kind of %q = %d, want Select", frame, got)
		}
	}
}

// TestResendableCommandsDoNotWrite checks Resendable against the command flags that the server
// reports.
func TestResendableCommandsDoNotWrite(t *testing.T) {
	forEachServer(t, func(t *testing.T, _ *Table, flags map[string][]string) {
		for k, names := range namesByKind {
			for _, name := range strings.Fields(names) {
				if !k.Resendable([]byte(request(name))) {
					continue
				}
				for _, f := range flags[name] {
					if f == "write" || f == "may_replicate" || f == "admin" && name != "monitor" {
						t.Errorf("%s is resendable, but has flags %v", name, flags[name])
					}
				}
			}
		}
	})
	for _, k := range []Kind{Plain, Exec, Multi, Wait, Script, Replication, Quit} {
		if k.Resendable(nil) {
			t.Errorf("kind %d: Resendable = true, want false", k)
		}
	}
}
