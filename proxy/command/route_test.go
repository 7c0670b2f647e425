package command

import "testing"

// Commands that could affect other clients are recognized even if the server's COMMAND reply is
// sparse or missing.
func TestSpecialCommandsAreRoutedWithAnyTable(t *testing.T) {
	redis6 := ParseTable([]byte(array(
		array(bulk("eval"), integer(-3), array("+noscript\r\n"), integer(0), integer(0), integer(0), array("+@slow\r\n", "+@scripting\r\n")),
		array(bulk("evalsha"), integer(-3), array("+noscript\r\n"), integer(0), integer(0), integer(0), array("+@slow\r\n", "+@scripting\r\n")),
		array(bulk("script"), integer(-2), array("+noscript\r\n"), integer(0), integer(0), integer(0), array("+@slow\r\n", "+@scripting\r\n")),
		array(bulk("xread"), integer(-4), array("+readonly\r\n"), integer(0), integer(0), integer(0), array("+@read\r\n", "+@blocking\r\n")),
	)))
	t.Run("Redis 6", func(t *testing.T) { checkSpecialRoutes(t, redis6) })
	t.Run("no table", func(t *testing.T) { checkSpecialRoutes(t, nil) })
	forEachServer(t, func(t *testing.T, table *Table, _ map[string][]string) { checkSpecialRoutes(t, table) })
}

func checkSpecialRoutes(t *testing.T, table *Table) {
	for words, want := range map[string]Route{
		"EVAL x 0":                  {Turns: true},
		"EVALSHA x 0":               {Turns: true},
		"SCRIPT LOAD x":             {},
		"script kill":               {Kills: true},
		"SCRIPT DEBUG yes":          {Pin: PinAdmin, Lasts: true},
		"DEBUG SLEEP 0":             {Pin: PinAdmin, Lasts: true},
		"FLUSHALL":                  {Pin: PinBlocking},
		"XREAD BLOCK 0 STREAMS s $": {Pin: PinBlocking},
		"CLIENT SETNAME me":         {},
		"CLIENT TRACKING on":        {Pin: PinClient},
		"CLIENT TRACKING on OPTIN":  {},
		"CLIENT NEW on":             {Pin: PinClient, Lasts: true},
		"MULTI":                     {Pin: PinMulti},
		"WAIT 1 0":                  {Pin: PinBlocking},
		"SUBSCRIBE ch":              {Pin: PinSubscribe},
		"NOSUCHCOMMAND":             {Pin: PinUnknown, Lasts: table != nil},
	} {
		if table == nil && (words[0] == 'X' || words == "EVALSHA x 0") {
			want = Route{Pin: PinUnknown} // still gets a dedicated connection
		}
		r := table.Lookup([]byte(request(words)))
		if r.Pin != want.Pin || r.Lasts != want.Lasts || r.Turns != want.Turns || r.Kills != want.Kills {
			t.Errorf("%s: route = %+v, want %+v", words, r, want)
		}
	}
}

func TestOnlyNodeIndependentReadsMayUseReplicas(t *testing.T) {
	forEachServer(t, func(t *testing.T, table *Table, _ map[string][]string) {
		for words, want := range map[string]bool{"GET k": true, "OBJECT ENCODING k": false, "EVAL_RO x 0": true,
			"SCAN 0": false, "hscan k 0": false, "TOUCH k": false, "GETEX k": false, "SORT k": false} {
			if r := table.Lookup([]byte(request(words))); r.Roams != want {
				t.Errorf("%s: Roams = %v, want the opposite", words, r.Roams)
			}
		}
	})
}

// Local is false for every command that might be replicated, including unknown ones, and true for
// the rest.
func TestReplicatedCommandsAreNotLocal(t *testing.T) {
	forEachServer(t, func(t *testing.T, table *Table, _ map[string][]string) {
		for words, replicated := range map[string]bool{"SET k v": true, "GETEX k": true, "BLPOP k 0": true, "EVAL x 0": true, "EVALSHA x 0": true, "FCALL f 0": true,
			"PUBLISH ch x": true, "NOSUCHCOMMAND": true, "MODULE.NEW k": true,
			"GET k": false, "PING": false, "INFO": false, "CONFIG GET port": false, "ROLE": false, "ACL WHOAMI": false, "EVAL_RO x 0": false} {
			if r := table.Lookup([]byte(request(words))); r.Local() == replicated {
				t.Errorf("%s: wrong result of Local for route %+v", words, r)
			}
		}
	})
}

// Lookup runs at least once per command, so it must not allocate.
func TestLookupDoesNotAllocate(t *testing.T) {
	forEachServer(t, func(t *testing.T, table *Table, _ map[string][]string) {
		for _, words := range []string{"GET k", "EVAL x 0", "XREAD STREAMS s $", "OBJECT ENCODING k", "BLPOP k 0", "MULTI", "CLIENT SETNAME me", "NOSUCHCOMMAND x"} {
			cmd := []byte(request(words))
			if n := testing.AllocsPerRun(100, func() { table.Lookup(cmd) }); n > 0 {
				t.Errorf("%s: %v allocations, want 0", words, n)
			}
		}
	})
}
