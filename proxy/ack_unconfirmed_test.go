package proxy

import (
	"strings"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
)

// TestUnconfirmedReplyWithDataIsDelivered checks that such a reply is not replaced by an error,
// which would lose the only copy of the data.
func TestUnconfirmedReplyWithDataIsDelivered(t *testing.T) {
	c := redistest.New(t, redistest.Options{Replicas: 1})
	env := newTestEnv(t, c.Nodes[0].Addr, withAcknowledge(1, 200*time.Millisecond))
	large := strings.Repeat("x", 300<<10)
	cases := []struct {
		setup string
		send  []string
		want  string // the last reply; empty means -UNCERTAIN
	}{
		{"RPUSH a 1", []string{"BLPOP", "a", "1"}, array(bulk("a"), bulk("1"))},
		{"RPUSH b 1", []string{"rpop", "b"}, bulk("1")},
		{"RPUSH c " + large, []string{"LPOP", "c"}, bulk(large)},
		{"RPUSH d 1", []string{"LMOVE", "d", "d2", "LEFT", "LEFT"}, bulk("1")},
		{"SADD e 1", []string{"SPOP", "e"}, bulk("1")},
		{"ZADD f 2 m", []string{"ZPOPMIN", "f"}, array(bulk("m"), bulk("2"))},
		{"SET g 1", []string{"GETDEL", "g"}, bulk("1")},
		{"SET h 1", []string{"GETSET", "h", "2"}, bulk("1")},
		{"SET i 1", []string{"SET", "i", large, "GET"}, bulk("1")},
		{"XADD stream 1-1 f v", []string{"XREADGROUP", "GROUP", "g", "c", "NOACK", "STREAMS", "stream", ">"},
			array(array(bulk("stream"), array(array(bulk("1-1"), array(bulk("f"), bulk("v"))))))},
		{"RPUSH j 1", []string{"EVAL", "return redis.call('LPOP', 'j')", "0"}, bulk("1")},
		{"SET k 5", []string{"EVAL", "return tonumber(redis.call('GETDEL', 'k'))", "0"}, integer(5)},
		{"RPUSH l 1", []string{"MULTI", "LRANGE l 0 -1", "DEL l", "EXEC"}, array(array(bulk("1")), integer(1))},

		{"PING", []string{"SET", "m", "1"}, ""},
		{"PING", []string{"SET", "n", "1", "GET"}, ""},
		{"PING", []string{"INCRBYFLOAT", "o", "1.5"}, ""},
		{"PING", []string{"XADD", "p", "*", "f", "v"}, ""},
		{"PING", []string{"XADD", "large", "*", "f", large}, ""},
		{"PING", []string{"EVAL", "return redis.call('SET', 'q', 1)", "0"}, ""},
		{"PING", []string{"MULTI", "INCR r", "SET s 1", "EXEC"}, ""},
	}
	direct := dialTo(t, c.Nodes[0].Addr)
	direct.doExpect(ok, "XGROUP", "CREATE", "stream", "g", "0", "MKSTREAM")
	clients := make([]*client, len(cases))
	for i, tc := range cases {
		direct.send(encodeCommand(tc.setup))
		direct.read()
		clients[i] = env.dial()
	}
	awaitReplicasAcked(t, c)
	must(t, c.Nodes[1].Freeze())
	for i, tc := range cases {
		if tc.send[0] != "MULTI" {
			clients[i].sendCommand(tc.send...)
			continue
		}
		clients[i].send(encodePipeline(tc.send...))
		clients[i].expect(ok, queued, queued)
	}
	for i, tc := range cases {
		if got := clients[i].read(); got != tc.want && (tc.want != "" || !strings.HasPrefix(got, "-UNCERTAIN executed")) {
			t.Errorf("%s: unexpected reply %q", truncateForLog(strings.Join(tc.send, " ")), truncateForLog(got))
		}
	}
	if n := env.counters().Unconfirmed; n != uint64(len(cases)) {
		t.Errorf("Unconfirmed = %d, want %d", n, len(cases))
	}
	must(t, c.Nodes[1].Thaw())
}

// awaitReplicasAcked makes all replicas acknowledge an offset. Until then they count as loading.
func awaitReplicasAcked(t *testing.T, c *redistest.Cluster) {
	t.Helper()
	_, err := c.Nodes[0].Do(t.Context(), "PUBLISH", "advance the offset", "")
	must(t, err)
	eventually(t, "the replicas to acknowledge", func() bool {
		_, _ = c.Nodes[0].Do(t.Context(), "WAIT", len(c.Nodes), 10) // asks them to; it never has that many
		info, err := c.Nodes[0].Do(t.Context(), "INFO", "replication")
		return err == nil && !strings.Contains(info.(string), ",offset=0,")
	})
}

// TestUnconfirmedRepliesBeyondReplayBytes checks that the reply to a command whose bytes were
// dropped is treated like that of any other.
func TestUnconfirmedRepliesBeyondReplayBytes(t *testing.T) {
	c := redistest.New(t, redistest.Options{Replicas: 1})
	env := newTestEnv(t, c.Nodes[0].Addr, withAcknowledge(1, 200*time.Millisecond), func(cfg *config.Config) { cfg.Limits.ReplayBytes = 4 << 10 })
	client, long := env.dial(), strings.Repeat("x", 5<<10)
	awaitReplicasAcked(t, c)
	must(t, c.Nodes[1].Freeze())
	for _, tc := range []struct{ send, want string }{
		{"RPUSH " + long + " a", "-UNCERTAIN executed"},
		{"XADD stream * f " + long, "-UNCERTAIN executed"},
		{"EXISTS " + long, integer(1)},
		{"LPOP " + long, bulk("a")},
		{"EVAL return(7) 0 " + long, integer(7)},
	} {
		if got := client.do(strings.Fields(tc.send)...); !strings.HasPrefix(got, tc.want) {
			t.Errorf("%s: reply = %q, want %q", truncateForLog(tc.send), got, tc.want)
		}
	}
	must(t, c.Nodes[1].Thaw())
}

func TestEmptyPopNeedsNoAck(t *testing.T) {
	_, c, a, _ := newEnvWithFrozenReplica(t)
	a.send(encodePipeline("BLPOP q 0.01", "LPOP q", "ZPOPMIN z"))
	a.expect("*-1\r\n", "$-1\r\n", "*0\r\n")
	must(t, c.Nodes[1].Thaw())
}
