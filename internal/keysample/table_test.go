package keysample

import (
	"net"
	"slices"
	"strings"
	"testing"

	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/respclient"
	"holdfast/resp"
)

// commandsOf returns a real server's reply to COMMAND.
func commandsOf(tb testing.TB, server, proto string) []byte {
	conn, err := net.Dial("tcp", redistest.New(tb, redistest.Options{Server: server}).Nodes[0].Addr)
	if err != nil {
		tb.Fatal(err)
	}
	defer conn.Close()
	_, err = conn.Write([]byte(respclient.Request("HELLO", proto) + respclient.Request("COMMAND")))
	var unread []byte
	var reply string
	for i := 0; i < 2 && err == nil; i++ {
		reply, err = respclient.ReadFrame(conn, &unread)
	}
	if err != nil {
		tb.Fatal(err)
	}
	return []byte(reply)
}

// In these commands, the keys are the arguments that begin with "key:".
var examples = []string{
	"GET key:a", "set key:a secret", "MSET key:a secret key:b secret", "MGET key:a key:b", "RENAME key:a key:b", "BLPOP key:a key:b 0",
	"BITOP AND key:a key:b key:c", "OBJECT ENCODING key:a", "XINFO STREAM key:a", "HSET key:a field secret", "SORT key:a BY secret",
	"EVAL secret 2 key:a key:b secret", "EVALSHA secret 0 secret", "EVAL secret 3 secret", "EVAL secret -1 secret", "FCALL secret 1 key:a secret",
	"ZUNIONSTORE key:a 2 key:b key:c WEIGHTS 1 2", "ZDIFF 2 key:a key:b WITHSCORES", "BLMPOP 0 2 key:a key:b LEFT", "MSETEX 2 key:a secret key:b secret EX 1",
	"XREAD COUNT 1 STREAMS key:a key:b 0 0", "XREADGROUP GROUP streams streams STREAMS key:a >", "XREAD COUNT 1",
	"AUTH user secret", "HELLO 3 AUTH user secret", "ACL SETUSER user >secret", "CONFIG SET requirepass secret", "ECHO secret", "KEYS secret", "SELECT 1",
	"PUBLISH secret secret", "SUBSCRIBE secret", "SPUBLISH secret secret", "SSUBSCRIBE secret secret", "SUNSUBSCRIBE secret", "SCRIPT LOAD secret",
}

func keysOf(t table, cmd string) (keys []string) {
	args := resp.Args(nil, []byte(cmd+"\r\n"))
	if syntax := t.lookUp(args); syntax != nil {
		spans, _ := syntax.locate(nil, args, len(args))
		for i, arg := range args {
			if slices.ContainsFunc(spans, func(s span) bool { return s.contains(i) }) {
				keys = append(keys, string(arg))
			}
		}
	}
	return keys
}

func checkTable(t *testing.T, server, proto string) {
	reply := commandsOf(t, server, proto)
	table, listed := parseTable(reply), map[string]bool{}
	for row := range resp.Elements(reply) {
		name, _ := resp.FirstTwo(row)
		listed[strings.ToLower(string(name))] = true
	}
	for _, cmd := range examples {
		words := strings.Fields(cmd)
		isListed := listed[strings.ToLower(words[0])]
		want := slices.DeleteFunc(words, func(word string) bool { return !isListed || !strings.HasPrefix(word, "key:") })
		if got := keysOf(table, cmd); !slices.Equal(got, want) {
			t.Errorf("RESP%s: keys of %s = %q, want %q", proto, cmd, got, want)
		}
	}
	if got := keysOf(table, "MIGRATE host 1 key:a 0 1 AUTH2 keys secret"); slices.Contains(got, "secret") {
		t.Errorf("RESP%s: keys of MIGRATE = %q, which include the password", proto, got)
	}
}

func TestOnlyKeysAreTakenForKeys(t *testing.T) {
	for _, server := range redistest.AvailableServers(t) {
		t.Run(server, func(t *testing.T) {
			checkTable(t, server, "2")
			checkTable(t, server, "3")
		})
	}
}

func TestKeysOfOldestAndNewestServers(t *testing.T) {
	for _, server := range []string{"redis-6.0", "redis-6.2", "redis-8.8"} {
		t.Run(server, func(t *testing.T) { checkTable(t, redistest.RequireServer(t, server), "2") })
	}
}

func FuzzTableAndCommand(f *testing.F) {
	f.Add([]byte(smallTable), []byte(respclient.Request("MSET", "a", "1", "b", "2")))
	f.Add([]byte("*1\r\n*10\r\n+x\r\n:1\r\n*0\r\n:0\r\n:0\r\n:0\r\n*0\r\n*0\r\n*1\r\n%2\r\n+begin_search\r\n%1\r\n+spec\r\n%1\r\n+index\r\n:1\r\n"+
		"+find_keys\r\n%1\r\n+spec\r\n%3\r\n+keynumidx\r\n:0\r\n+firstkey\r\n:1\r\n+keystep\r\n:1\r\n*0\r\n"), []byte(respclient.Request("X", "2", "a", "b")))
	f.Fuzz(func(t *testing.T, commands, cmd []byte) {
		survey := NewSurvey([]Master{{Commands: commands}}, 1, 0)
		survey.Samplers[0].Command(Scope{}, 1, cmd, &Reply{})
		for _, total := range survey.totals() {
			if !slices.ContainsFunc(resp.Args(nil, cmd)[1:], func(arg []byte) bool { return strings.HasPrefix(string(arg), string(total.key)) }) {
				t.Errorf("key %q is not an argument", total.key)
			}
		}
	})
}
