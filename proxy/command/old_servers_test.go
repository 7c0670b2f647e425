package command

import (
	"strings"
	"testing"
	"time"

	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/respclient"
)

// tableWithFields returns a table whose rows have 6 fields as up to Redis 5, 7 as in Redis 6, or 10.
// Each row is a name and its flags.
func tableWithFields(fields int, rows ...string) *Table {
	var encoded []string
	for _, row := range rows {
		name, flags, _ := strings.Cut(row, " ")
		all := []string{bulk(name), integer(-1), request(flags), integer(1), integer(1), integer(1), array(), array(), array(), array()}
		encoded = append(encoded, array(all[:fields]...))
	}
	return ParseTable([]byte(array(encoded...)))
}

func TestMissingFlagsDoNotAllowSharing(t *testing.T) {
	for _, fields := range []int{6, 7, 10} {
		for _, words := range []string{"BLPOP q 0", "BRPOP q 0", "BRPOPLPUSH q r 0", "BZPOPMIN z 0", "BZPOPMAX z 0", "BLMOVE q r LEFT LEFT 0",
			"XREAD BLOCK 0 STREAMS s $", "XREADGROUP GROUP g c BLOCK 0 STREAMS s >"} {
			table := tableWithFields(fields, strings.Fields(words)[0]+" write noscript")
			if r := table.Lookup([]byte(request(words))); r.Pin != PinBlocking || !r.Blocks {
				t.Errorf("%d fields, %s: %+v, want a blocking command", fields, words, r)
			}
		}
	}
	for _, fields := range []int{6, 7} {
		table := tableWithFields(fields, "queue.pop write", "getjob readonly fast", "get readonly", "evalsha noscript", "brpop write", "role readonly")
		for _, name := range []string{"queue.pop", "getjob"} {
			if r := table.Lookup(Encode(name)); r.Pin != PinModule || !r.Worded {
				t.Errorf("%d fields, %s: %+v, want a module command", fields, name, r)
			}
		}
		if table.FastPathRoute([]byte("get")) == nil || !table.Lookup(Encode("evalsha")).Turns || table.Lookup(Encode("role")).Roams {
			t.Errorf("%d fields: want GET on the fast path, EVALSHA as a script, and ROLE on the master", fields)
		}
		if keys, _ := table.Keys(splitWords("BRPOP a b 0")); len(keys) < 2 {
			t.Errorf("%d fields: the keys of BRPOP a b are %q", fields, keys)
		}
	}
}

func TestRedis5GetsWholeSeconds(t *testing.T) {
	table := tableWithFields(6, "blpop write", "xread readonly")
	for words, want := range map[string]string{
		"BLPOP q 10": "BLPOP q 8", "BLPOP q 3": "BLPOP q 1", "BLPOP q 1": "BLPOP q 1", "BLPOP q 0": "BLPOP q 0",
		"BLPOP q 9.5":                  "BLPOP q 9.5", // the server refuses it
		"XREAD BLOCK 3000 STREAMS s 0": "XREAD BLOCK 500 STREAMS s 0",
	} {
		if got := table.Reissue([]byte(request(words)), 2500*time.Millisecond); string(got) != request(want) {
			t.Errorf("%s is reissued as %q, want %s", words, got, want)
		}
	}
}

func TestRedis6(t *testing.T) {
	for _, server := range []string{redistest.Redis60, redistest.Redis62} {
		t.Run(server, func(t *testing.T) {
			addr := redistest.New(t, redistest.Options{Server: redistest.RequireServer(t, server)}).Nodes[0].Addr
			table := ParseTable(fetchCommandReply(t, addr))
			checkSpecialRoutes(t, table)
			for name, r := range table.routes {
				if r.Pin == PinModule {
					t.Errorf("%s is taken for a module command", name)
				}
			}
			c, err := respclient.Dial(addr, 30*time.Second)
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			timeout := strings.Fields(string(table.Reissue(Encode("BLPOP", "q", "1"), time.Hour)))[6]
			c.Send("BLPOP", "q", timeout)
			if reply, err := c.Frame(); reply != "*-1\r\n" {
				t.Errorf("an expired pop, reissued with the timeout %s: %q, %v", timeout, reply, err)
			}
		})
	}
}

func TestRefusalsOfRedis4(t *testing.T) {
	for text, want := range map[string]Refusal{
		"READONLY You can't write against a read only slave.":                                          RefusalReadOnly,
		"ERR Transaction contains write commands but instance is now a read-only slave. EXEC aborted.": RefusalReadOnly,
		"ERR WAIT cannot be used with slave instances. Please also note":                               RefusalReadOnly,
		"MASTERDOWN Link with MASTER is down and slave-serve-stale-data is set to 'no'.":               RefusalNotMaster,
		"UNBLOCKED force unblock from blocking operation, instance state changed (master -> slave?)":   RefusalNotMaster,
		"NOREPLICAS Not enough good slaves to write.":                                                  RefusalNoReplicas,
	} {
		if got := ClassifyRefusal([]byte("-" + text + "\r\n")); got != want {
			t.Errorf("%s: refusal %d, want %d", text, got, want)
		}
	}
}
