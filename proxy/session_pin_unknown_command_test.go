package proxy

import (
	"sync"
	"testing"

	"holdfast/internal/testkit/redistest"
)

// TestUnknownCommandKeepsItsUpstream uses HIMPORT, whose PREPARE stores field names on the
// connection. No server available to the tests supports it, so a scripted node emulates it with the
// flags of Redis 8.10.
func TestUnknownCommandKeepsItsUpstream(t *testing.T) {
	simpleStrings := func(all ...string) (list []string) {
		for _, word := range all {
			list = append(list, "+"+word+"\r\n")
		}
		return list
	}
	row := func(name string, flags []string, subcommands ...string) string {
		return array(bulk(name), integer(-2), array(flags...), integer(0), integer(0), integer(0), array(simpleStrings("@hash", "@slow")...), array(), array(), array(subcommands...))
	}
	for _, flag := range []string{"denyoom", "module", "allow_busy", "admin"} {
		t.Run(flag, func(t *testing.T) {
			a := redistest.NewScriptedNode(t)
			a.Handle("COMMAND", redistest.Raw(array(row("ping", nil),
				row("himport", nil, row("himport|prepare", simpleStrings(flag)), row("himport|set", simpleStrings("write", "denyoom"))))))
			var fields sync.Map // by connection
			a.Handle("HIMPORT", func(c *redistest.Conn, args []string) {
				if args[1] == "PREPARE" {
					fields.Store(c.ID(), args[3])
					c.WriteString("OK")
				} else if field, prepared := fields.Load(c.ID()); prepared {
					c.WriteBulkString(field.(string))
				} else {
					c.WriteError("ERR no such fieldset")
				}
			})
			env := newTestEnv(t, a.Addr())
			env.scriptedNodes = append(env.scriptedNodes, a)
			one, two, three := env.dial(), env.dial(), env.dial()
			one.doExpect(ok, "HIMPORT", "PREPARE", "f", "name")
			two.doExpect(ok, "HIMPORT", "PREPARE", "f", "price")
			for range 2 * temporaryPinCommands {
				one.doExpect(bulk("name"), "HIMPORT", "SET", "h", "f", "v")
				two.doExpect(bulk("price"), "HIMPORT", "SET", "h", "f", "v")
			}
			three.doExpectPrefix("-ERR no such fieldset", "HIMPORT", "SET", "h", "f", "v")
		})
	}
}
