package command

import (
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/respclient"
	"holdfast/resp"
)

// The syntax that is derived from a server's description must agree with the built-in one.
func TestBlockingSyntaxComesFromServer(t *testing.T) {
	examples := map[string]int{
		"blpop a b 1": 3, "brpop a 1": 2, "brpoplpush a b 1": 3, "bzpopmin a b 1": 3, "bzpopmax a 1": 2, "blmove a b left left 1": 5,
		"blmpop 1 2 a b left count 3": 1, "bzmpop 1 1 a min": 1, "xread count 2 block 1 streams block $": 4,
		"xreadgroup noack group block streams block 1 streams s >": 6,
	}
	for _, server := range redistest.AvailableServers(t) {
		addr := redistest.New(t, redistest.Options{Server: server}).Nodes[0].Addr
		for _, proto := range []string{"2", "3"} {
			table := ParseTable(fetchCommandReply(t, addr))
			c, err := respclient.Dial(addr, time.Minute)
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			var request []string
			for _, arg := range resp.Args(nil, table.DocsRequest()) {
				request = append(request, string(arg))
			}
			var docs string
			for _, words := range [][]string{{"HELLO", proto}, request} {
				c.Send(words...)
				if docs, err = c.Frame(); err != nil {
					t.Fatal(err)
				}
			}
			if docs[0] == '-' {
				t.Skipf("%s has no COMMAND DOCS", server)
			}
			table = table.WithDocs([]byte(docs))
			for _, name := range request[2:] {
				if _, found := table.blocking[name]; !found {
					t.Errorf("%s, RESP%s: no syntax for %s", server, proto, name)
				}
			}
			for words, want := range examples {
				for _, table := range []*Table{table, noTable} {
					if pos, _ := table.timeoutArg(resp.Args(nil, Encode(strings.Fields(words)...))); pos != want {
						t.Errorf("%s, RESP%s: %s has its timeout at %d, want %d", server, proto, words, pos, want)
					}
				}
			}
		}
	}
}

// These are the forms that go-redis sends to newer servers.
func TestBuiltinSyntaxOfNewerServers(t *testing.T) {
	for _, words := range []string{
		"xreadgroup group g c count 1 maxcount 2 maxsize 3 block 9 noack claim 4 streams s >", "xread maxcount 2 block 9 streams s 0", "blmovem a b left right 9 count 2 bulk",
	} {
		args := strings.Fields(words)
		if pos, _ := noTable.timeoutArg(resp.Args(nil, Encode(args...))); pos != slices.Index(args, "9") {
			t.Errorf("%s: the timeout is at %d", words, pos)
		}
	}
}
