package endpoint

import (
	"fmt"
	"strings"
	"testing"

	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/respclient"
	"holdfast/proxy/command"
)

// bulks encodes the space-separated words as bulk strings.
func bulks(words string) (out string) {
	for w := range strings.SplitSeq(words, " ") {
		out += fmt.Sprintf("$%d\r\n%s\r\n", len(w), w)
	}
	return out
}

func helloReply(proto, id int) string {
	header := map[int]string{2: "*12\r\n", 3: "%6\r\n"}[proto]
	return header + bulks("server redis version 7.0.0 proto") + fmt.Sprintf(":%d\r\n%s:%d\r\n", proto, bulks("id"), id) + bulks("mode sentinel modules") + "*0\r\n"
}

func TestTopologyReplies(t *testing.T) {
	t.Parallel()
	s := startServer(t, "")
	sentinelID := testTopology.Sentinels[0].runID()
	if len(sentinelID) != 40 || sentinelID == testTopology.Master.runID() {
		t.Errorf("run id %q is not a distinct id of 40 characters", sentinelID)
	}
	for id, proto := range []int{2, 3} {
		entry := func(words string) string {
			n := strings.Count(words, " ") + 1
			return map[int]string{2: fmt.Sprintf("*%d\r\n", n), 3: fmt.Sprintf("%%%d\r\n", n/2)}[proto] + bulks(words)
		}
		master := entry("name mymaster ip redis.example.com port 6379 runid " + testTopology.Master.runID() + " flags master config-epoch 0 quorum 1 num-slaves 1 num-other-sentinels 1")
		replicas := "*1\r\n" + entry("name [2001:db8::1]:6380 ip 2001:db8::1 port 6380 runid "+testTopology.Replicas[0].runID()+" flags slave master-link-status ok master-host redis.example.com master-port 6379")
		const noSuchMaster = "-ERR No such master with that name\r\n"
		c := s.dial()
		c.expect(fmt.Sprintf("HELLO %d\r\n", proto), helloReply(proto, id+1))
		for words, want := range map[string]string{
			"SENTINEL GET-MASTER-ADDR-BY-NAME mymaster": "*2\r\n" + bulks("redis.example.com 6379"),
			"sentinel get-master-addr-by-name MYMASTER": map[int]string{2: "*-1\r\n", 3: "_\r\n"}[proto],
			"Sentinel Masters":                          "*1\r\n" + master,
			"SENTINEL master mymaster":                  master,
			"SENTINEL replicas mymaster":                replicas,
			"SENTINEL slaves mymaster":                  replicas,
			"SENTINEL sentinels mymaster":               "*1\r\n" + entry("name "+sentinelID+" ip 10.0.0.1 port 26380 runid "+sentinelID+" flags sentinel"),
			"SENTINEL master other":                     noSuchMaster,
			"SENTINEL replicas other":                   noSuchMaster,
			"SENTINEL sentinels other":                  noSuchMaster,
			"ROLE":                                      "*2\r\n" + bulks("sentinel") + "*1\r\n" + bulks("mymaster"),
			"HELLO":                                     helloReply(proto, id+1),
			"PING":                                      "+PONG\r\n",
			"PING text":                                 bulks("text"),
			"CLIENT TRACKING ON OPTIN":                  "+OK\r\n",
			"client setinfo lib-ver 1":                  "+OK\r\n",
		} {
			c.expect(words+"\r\n", want)
			c.expect(respclient.Request(strings.Fields(words)...), want)
		}
		for _, words := range []string{"INFO", "INFO replication", "INFO server sentinel"} {
			if r, _ := c.Do(strings.Fields(words)...); !strings.Contains(r.Text, "redis_version:7.0.0\r\n") || !strings.Contains(r.Text, "redis_mode:sentinel\r\n") {
				t.Errorf("%s: %v", words, r)
			}
		}
		c.expect("QUIT\r\nPING\r\n", "+OK\r\n")
		c.expectClosed()
	}
}

func TestOtherCommandsFailAndKeepTheConnection(t *testing.T) {
	t.Parallel()
	c := startServer(t, "").dial()
	for _, args := range [][]string{
		{"SET", "k", "v"}, {"PUBLISH", "c", "m"}, {"SENTINEL", "FAILOVER", "mymaster"}, {"SENTINEL", "SET", "mymaster", "quorum", "1"}, {"SHUTDOWN"},
		{"CLIENT", "MAINT_NOTIFICATIONS", "on"}, {"CLIENT", "KILL", "ID", "1"}, {"CLIENT"}, {"CLIENT", "SETNAME"}, {"SENTINEL"}, {"SENTINEL", "MASTER"},
		{"SENTINEL", "MASTERS", "x"}, {"SUBSCRIBE"}, {"ROLE", "x"}, {"AUTH"}, {"HELLO", "3", "x\r\n+OK"}, {""}, {"a\r\n+OK"}, {"SENTINEL", "a\r\n+OK"},
	} {
		if r, err := c.Do(args...); err != nil || !r.IsError() || !strings.HasPrefix(r.Text, "ERR ") {
			t.Errorf("%q: %v, %v", args, r, err)
		}
		c.expect("PING\r\n", "+PONG\r\n")
	}
	c.expect("HELLO 4\r\nHELLO\r\n", "-NOPROTO unsupported protocol version\r\n", helloReply(2, 1))
}

func TestPassword(t *testing.T) {
	t.Parallel()
	s := startServer(t, "secret")
	for id, login := range []string{"AUTH secret", "AUTH default secret", "HELLO 2 AUTH default secret SETNAME app"} {
		c := s.dial()
		c.expect("HELLO 3\r\n", command.TextHelloAuth)
		c.expect("AUTH wrong\r\nAUTH other secret\r\nHELLO 3 AUTH default wrong\r\n", command.TextWrongPass, command.TextWrongPass, command.TextWrongPass)
		for _, words := range []string{"PING", "SENTINEL MASTERS", "ROLE", "INFO", "SUBSCRIBE c", "CLIENT SETNAME a", "GET k"} {
			c.expect(words+"\r\n", command.TextNoAuth)
		}
		want := "+OK\r\n"
		if strings.HasPrefix(login, "HELLO") {
			want = helloReply(2, id+1)
		}
		c.expect(login+"\r\n", want)
		c.expect("AUTH wrong\r\nHELLO\r\n", command.TextWrongPass, helloReply(2, id+1))
	}
}

func TestEveryLoginSucceedsWithoutPassword(t *testing.T) {
	t.Parallel()
	startServer(t, "").dial().expect("AUTH any\r\nAUTH user any\r\nHELLO 3 AUTH user any\r\n", "+OK\r\n", "+OK\r\n", helloReply(3, 1))
}

// TestSubscriptionsMatchRealSentinel sends the same commands to the endpoint and to a Sentinel.
func TestSubscriptionsMatchRealSentinel(t *testing.T) {
	t.Parallel()
	s, real := startServer(t, ""), redistest.New(t, redistest.Options{Sentinels: 1}).SentinelAddrs()[0]
	for _, proto := range []string{"2", "3"} {
		want, err := respclient.Dial(real, testTimeout)
		if err != nil {
			t.Fatal(err)
		}
		defer want.Close()
		c := s.dial()
		for _, conn := range []*respclient.Conn{want, c.Conn} {
			if _, err := conn.Do("HELLO", proto); err != nil {
				t.Fatal(err)
			}
		}
		for _, step := range []struct {
			words   string
			replies int
		}{
			{"UNSUBSCRIBE", 1}, {"PUNSUBSCRIBE", 1}, {"UNSUBSCRIBE a b", 2}, {"SUBSCRIBE a b a", 3}, {"PSUBSCRIBE a x*", 2}, {"PING", 1}, {"PING text", 1},
			{"UNSUBSCRIBE c a", 2}, {"PUNSUBSCRIBE x*", 1}, {"UNSUBSCRIBE", 1}, {"UNSUBSCRIBE", 1}, {"PING", 1}, {"PUNSUBSCRIBE", 1}, {"PING", 1}, {"ROLE", 1},
		} {
			_ = want.SendRaw(step.words + "\r\n")
			replies := make([]string, step.replies)
			for i := range replies {
				if replies[i], err = want.Frame(); err != nil {
					t.Fatal(err)
				}
			}
			c.expect(step.words+"\r\n", replies...)
		}
	}
}

func TestCommandsWhileSubscribed(t *testing.T) {
	t.Parallel()
	s := startServer(t, "")
	s.dial().expect("SUBSCRIBE a\r\nROLE\r\n", "*3\r\n"+bulks("subscribe a")+":1\r\n",
		"-ERR Can't execute 'role': only (P)SUBSCRIBE / (P)UNSUBSCRIBE / PING / QUIT are allowed in this context\r\n")
	s.dial().expect("HELLO 3\r\nSUBSCRIBE a\r\nSENTINEL GET-MASTER-ADDR-BY-NAME mymaster\r\n",
		helloReply(3, 2), ">3\r\n"+bulks("subscribe a")+":1\r\n", "*2\r\n"+bulks("redis.example.com 6379"))
}

func TestSubscriptionLimit(t *testing.T) {
	t.Parallel()
	c := startServer(t, "").dial()
	confirmation := func(words string, n int) string { return fmt.Sprintf("*3\r\n%s:%d\r\n", bulks(words), n) }
	for i := 1; i < 64; i++ {
		c.expect(fmt.Sprintf("SUBSCRIBE %d\r\n", i), confirmation(fmt.Sprint("subscribe ", i), i))
	}
	const tooMany = "-ERR a client of the Sentinel endpoint can have at most 64 subscriptions\r\n"
	c.expect("PSUBSCRIBE a b\r\n", tooMany)
	c.expect("PSUBSCRIBE b b\r\nSUBSCRIBE 1\r\nSUBSCRIBE a\r\n", confirmation("psubscribe b", 64), confirmation("psubscribe b", 64), confirmation("subscribe 1", 64), tooMany)
}
