package proxy

import (
	"slices"
	"strings"
	"testing"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
	"holdfast/resp"
)

// parseOneByOne describes buf as parseReadBatch must, with a scanner and without runs.
func parseOneByOne(l *loop, s *session, buf []byte) (b readBatch, end int) {
	b.allFast = true
	table := s.backend.master.server.Table()
	for end < len(buf) && b.count < maxSharedInFlight {
		var req resp.Request
		n, done, err := req.Scan(buf[end:])
		if err == nil && !done {
			break
		}
		if err != nil || req.Inline() || req.Empty() {
			return readBatch{}, 0
		}
		cmd := buf[end : end+n]
		if r := table.Lookup(cmd); !l.addToBatch(s, &b, table, &r, cmd) {
			return readBatch{}, 0
		}
		if s.listener.cfg.Consistency != config.Eventual {
			l.addKeys(&b, table, cmd)
		}
		end += n
	}
	return b, end
}

// TestReplicaBatchShortcutsMatchScanner parses every pair of commands, as a, b, b, a.
func TestReplicaBatchShortcutsMatchScanner(t *testing.T) {
	commands := []string{
		array(bulk("GET"), bulk("")), array(bulk("HGET"), bulk("k"), bulk("")), encodeCommand("GET " + strings.Repeat("k", 1000)),
		"GET k\r\n", "*0\r\n", "*2\r\n$3\r\nGET\r\n", "*2\r\n$3\r\nGET\r\n$1\r\nk", "*2\r\n$3\r\nGET\r\n+OK\r\n",
		"*2\r\n$3\r\nGET\r\n$-1\r\n", "*2\r\n$3\r\nGET\r\n$01\r\nk\r\n", "*2\r\n$3\r\nGET\r\n$1\r\nkxx",
	}
	for _, words := range []string{
		"GET k", "GET other", "get j", "Get i", "GET", "GET a b", "GETDEL k", "SET k v", "TTL k", "HGET k k", "HGET h f",
		"MGET a", "MGET a b", "MGET c c", "PING", "ECHO a", "DBSIZE", "KEYS a*", "KEYS b*", "ZRANGEBYSCORE z 0 1",
		"OBJECT ENCODING a", "OBJECT FREQ a", "XREAD COUNT 1 STREAMS s 0", "XREAD BLOCK 1 STREAMS s 0", "ZUNION 1 z", "SORT_RO a", "SORT_RO b",
	} {
		commands = append(commands, encodeCommand(words))
	}
	inputs := []string{
		strings.Repeat(encodeCommand("GET k"), maxSharedInFlight+1),
		encodePipeline("GET k", "GET "+strings.Repeat("k", 1<<20+1), "GET j"), // too large for resp.WholeRequest
	}
	for _, a := range commands {
		for _, b := range commands {
			inputs = append(inputs, a+b, a+b+b+a)
		}
	}
	c := redistest.New(t, redistest.Options{Replicas: 1})
	for _, consistency := range []config.Consistency{config.BySession, config.Eventual} {
		env := newReplicaReadsEnv(t, c, func(cfg *config.Config) { cfg.Listeners[0].Consistency = consistency })
		env.writeAndAwaitReplicaRead("k", "v")
		for _, l := range env.proxy.loops {
			env.runOnLoop(l, func(l *loop) {
				for s := range l.allSessions() {
					var got readBatch
					for _, input := range inputs {
						want, wantEnd := parseOneByOne(l, s, []byte(input))
						end := l.parseReadBatch(s, []byte(input), &got)
						if end != wantEnd || got.count != want.count || got.count > 0 &&
							(!slices.Equal(got.ids, want.ids) || !slices.Equal(got.keys, want.keys) || got.anyKey != want.anyKey || got.allFast != want.allFast) {
							t.Errorf("%v, %.200q: got %+v up to %d, want %+v up to %d", consistency, input, got, end, want, wantEnd)
							return
						}
					}
				}
			})
		}
	}
}

// TestReplicaReplyRunStopsAtOtherReplies checks that the shortcut takes neither an error, nor a part of
// a reply, nor a reply that is not the batch's or needs a decision of its own.
func TestReplicaReplyRunStopsAtOtherReplies(t *testing.T) {
	v, plain := bulk("v"), &session{listener: &listener{}}
	for name, tc := range map[string]struct {
		session *session
		replies string
		want    int
	}{
		"end of batch":    {plain, v + v + v, 2},
		"error":           {plain, v + "-ERR x\r\n" + v, 1},
		"push":            {plain, v + push(v) + v, 1},
		"incomplete":      {plain, v + v[:len(v)-1], 1},
		"rejected batch":  {nil, v + v, 0},
		"confirmed reads": {&session{listener: &listener{confirmsReads: true}}, v + v, 0},
	} {
		b, in := readBatch{session: tc.session, count: 3, answered: 1}, replyBuffer{data: []byte(tc.replies)}
		if b.acceptRun(&in); b.answered-1 != tc.want || in.end != tc.want*len(v) {
			t.Errorf("%s: took %d replies and %d bytes, want %d replies", name, b.answered-1, in.end, tc.want)
		}
	}
}
