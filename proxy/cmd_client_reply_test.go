package proxy

import (
	"strings"
	"testing"

	"holdfast/config"
	"holdfast/internal/testkit/suite"
	"holdfast/proxy/command"
)

// clientReplyCommands are run under each of clientReplyContexts. They include commands that affect
// CLIENT REPLY, that the server or holdfast may answer, and that get no reply.
var clientReplyCommands = []string{
	encodeCommand("GET k"), encodeCommand("SET k v"), encodeCommand("INCR n"), encodeCommand("ECHO x"), encodeCommand("PING"), "PING\r\n", "\r\n", "*0\r\n", "*-1\r\n",
	encodeCommand("NOSUCHCOMMAND"), encodeCommand("GET"), encodeCommand("EVAL return{1,2} 0"), encodeCommand("BLPOP nothing 0.01"), encodeCommand("WAIT 0 1"), encodeCommand("WAIT"),
	encodeCommand("SUBSCRIBE a b"), encodeCommand("SUBSCRIBE"), encodeCommand("PSUBSCRIBE p*"), encodeCommand("UNSUBSCRIBE a"), encodeCommand("SSUBSCRIBE"),
	encodeCommand("AUTH secret"), encodeCommand("AUTH wrong"), encodeCommand("AUTH"), encodeCommand("AUTH a b c"), encodeCommand("AUTH default secret"),
	encodeCommand("HELLO 2"), encodeCommand("HELLO 9"), encodeCommand("HELLO 2 AUTH default wrong"), encodeCommand("HELLO 2 AUTH default secret"), encodeCommand("HELLO 2 NONSENSE"),
	encodeCommand("SELECT 3"), encodeCommand("SELECT 99"), encodeCommand("SELECT x"), encodeCommand("SELECT"), encodeCommand("RESET"),
	encodeCommand("CLIENT SETNAME me"), string(command.Encode("CLIENT", "SETNAME", "not good")), encodeCommand("CLIENT GETNAME"), encodeCommand("CLIENT NO-EVICT on"),
	encodeCommand("CLIENT TRACKING on"), encodeCommand("CLIENT REPLY nonsense"), encodeCommand("CLIENT REPLY"), encodeCommand("CLIENT"), encodeCommand("CLIENT NOSUCHSUB"),
	encodeCommand("MULTI"), encodeCommand("EXEC"), encodeCommand("DISCARD"), encodeCommand("WATCH k"), encodeCommand("UNWATCH"), encodeCommand("READONLY"),
	string(command.Encode("SET", "large", strings.Repeat("x", 100_000))), encodePipeline("EVAL return(string.rep('x',100000)) 0"),
}

// clientReplyContexts are the commands sent before and after each of clientReplyCommands.
var clientReplyContexts = []struct{ before, after string }{
	{encodePipeline("CLIENT REPLY SKIP"), ""},
	{encodePipeline("CLIENT REPLY SKIP", "CLIENT REPLY SKIP"), ""},
	{encodePipeline("CLIENT REPLY SKIP", "CLIENT REPLY ON"), ""},
	{encodePipeline("INCR m", "CLIENT REPLY SKIP"), encodePipeline("INCR m")},
	{encodePipeline("CLIENT REPLY OFF"), encodePipeline("CLIENT REPLY ON")},
	{encodePipeline("CLIENT REPLY OFF", "CLIENT REPLY SKIP"), encodePipeline("ECHO y", "CLIENT REPLY ON")},
	{encodePipeline("CLIENT REPLY SKIP", "CLIENT REPLY OFF", "INCR m"), encodePipeline("INCR m", "CLIENT REPLY ON", "GET m")},
	{encodePipeline("CLIENT REPLY SKIP", "MULTI"), encodePipeline("EXEC")},
	{encodePipeline("MULTI"), encodePipeline("EXEC", "CLIENT REPLY SKIP", "GET k")},
	{encodePipeline("CLIENT REPLY OFF", "MULTI"), encodePipeline("EXEC", "CLIENT REPLY ON")},
	{encodePipeline("WATCH k", "CLIENT REPLY SKIP"), encodePipeline("MULTI", "SET k w", "EXEC")},
	{encodePipeline("HELLO 3", "CLIENT REPLY SKIP"), ""},
	{encodePipeline("HELLO 3", "CLIENT REPLY OFF"), encodePipeline("CLIENT REPLY ON")},
}

// TestClientReplyMatchesDirectConnection checks that the client receives exactly the bytes that the
// server would send, whether the server or holdfast generates the reply.
func TestClientReplyMatchesDirectConnection(t *testing.T) {
	suite.Slow(t)
	suite.NoRepeat(t, suite.Mode) // The test covers both modes itself.
	for name, override := range map[string]func(*config.Config){
		"shared":    func(cfg *config.Config) { cfg.Listeners[0].Mode = config.Shared },
		"dedicated": func(cfg *config.Config) { cfg.Listeners[0].Mode = config.Dedicated },
		"password":  withListenerPassword,
	} {
		t.Run(name, func(t *testing.T) {
			if name != "shared" {
				skipIfShort(t)
				suite.FullOnly(t, "repeats about 700 cases that the shared mode covers")
			}
			direct, proxied, login := startRedis(t), startRedis(t), ""
			if name == "password" {
				direct, login = startRedisWithPassword(t, "secret"), encodeCommand("AUTH secret")
			}
			env := newTestEnv(t, proxied.Addr, override)
			emptyRequestEndsSkip := collectReplies(t, direct.Addr, login+encodePipeline("CLIENT REPLY SKIP")+"\r\n") != collectReplies(t, direct.Addr, login+encodePipeline("CLIENT REPLY SKIP"))
			dropsWrongPass := !strings.Contains(collectReplies(t, direct.Addr, login+encodePipeline("PING", "AUTH default wrong")), "-WRONGPASS")
			for _, surround := range clientReplyContexts {
				for _, cmd := range clientReplyCommands {
					if !emptyRequestEndsSkip && len(cmd) < 6 {
						continue // Redis 8 ignores an empty request; other servers count it as the skipped command.
					}
					if dropsWrongPass && strings.Contains(cmd, "wrong") {
						continue // Newer servers do not reply to a failed login while other replies are pending.
					}
					if strings.Contains(cmd, "SUBSCRIBE") && strings.Contains(surround.before, "MULTI") && strings.Contains(surround.before, "OFF") {
						continue // The whole EXEC reply is suppressed, but Redis still sends the subscription confirmations in it.
					}
					if strings.Contains(cmd, "string.rep") && name == "password" {
						continue // Redis limits its output to a client that is no longer authenticated.
					}
					input := login + surround.before + cmd + surround.after
					// After RESET, Redis' cron may close the unauthenticated client before it has written any reply.
					want := ""
					for try := 0; want == "" && try < 5; try++ {
						env.doOnNode(direct, "FLUSHALL")
						want = collectReplies(t, direct.Addr, input)
					}
					env.doOnNode(proxied, "FLUSHALL")
					got := collectReplies(t, env.addr, input)
					if want != got {
						t.Errorf("%s\n  direct %q\n   proxy %q", truncateForLog(strings.ReplaceAll(input, "\r\n", " ")), truncateForLog(want), truncateForLog(got))
					}
				}
			}
		})
	}
}

// collectReplies sends input, followed by a fixed closing sequence, and returns all replies with
// the client IDs removed.
func collectReplies(t *testing.T, addr, input string) string {
	t.Helper()
	c := dialTo(t, addr)
	defer c.close()
	c.send(input + encodePipeline("ECHO one", "ECHO two", "RESET", "QUIT"))
	for c.fillBuffer() == nil && !strings.HasSuffix(string(c.unreadInput), "+RESET\r\n+OK\r\n") {
	}
	return helloIDPattern.ReplaceAllString(string(c.unreadInput), "")
}

// TestClientReplyModeSurvivesFailover checks that replies stay off after a failover, and that state
// changed while they were off is restored.
func TestClientReplyModeSurvivesFailover(t *testing.T) {
	one, two := startRedis(t), startRedis(t)
	env := newTestEnv(t, one.Addr)
	c, d := env.dial(), env.dial()
	c.send(encodePipeline("SELECT 3", "CLIENT REPLY OFF", "SELECT 5", "SET k 1"))
	c.expect(ok)
	d.send(encodePipeline("SET k 0", "CLIENT REPLY SKIP"))
	d.expect(ok)
	eventually(t, "all commands to complete", func() bool { return env.counters().Answered == 6 })
	env.switchMaster(two.Addr)
	c.send(encodePipeline("SET k 2", "SELECT 99", "CLIENT REPLY ON", "GET k", "SELECT 0", "EXISTS k"))
	c.expect(ok, bulk("2"), ok, integer(0))
	d.send(encodePipeline("SET k 3", "GET k"))
	d.expect(bulk("3"))
}
