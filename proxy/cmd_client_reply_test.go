package proxy

import (
	"strings"
	"testing"

	"holdfast/config"
	"holdfast/internal/redistest"
	"holdfast/internal/suite"
	"holdfast/proxy/command"
)

// clientReplyCommands are run under each of clientReplyContexts. They include commands that affect
// CLIENT REPLY, that the server or holdfast may answer, and that get no reply.
var clientReplyCommands = []string{
	line("GET k"), line("SET k v"), line("INCR n"), line("ECHO x"), line("PING"), "PING\r\n", "\r\n", "*0\r\n", "*-1\r\n",
	line("NOSUCHCOMMAND"), line("GET"), line("EVAL return{1,2} 0"), line("BLPOP nothing 0.01"), line("WAIT 0 1"), line("WAIT"),
	line("SUBSCRIBE a b"), line("SUBSCRIBE"), line("PSUBSCRIBE p*"), line("UNSUBSCRIBE a"), line("SSUBSCRIBE"),
	line("AUTH secret"), line("AUTH wrong"), line("AUTH"), line("AUTH a b c"), line("AUTH default secret"),
	line("HELLO 2"), line("HELLO 9"), line("HELLO 2 AUTH default wrong"), line("HELLO 2 AUTH default secret"), line("HELLO 2 NONSENSE"),
	line("SELECT 3"), line("SELECT 99"), line("SELECT x"), line("SELECT"), line("RESET"),
	line("CLIENT SETNAME me"), string(command.Encode("CLIENT", "SETNAME", "not good")), line("CLIENT GETNAME"), line("CLIENT NO-EVICT on"),
	line("CLIENT TRACKING on"), line("CLIENT REPLY nonsense"), line("CLIENT REPLY"), line("CLIENT"), line("CLIENT NOSUCHSUB"),
	line("MULTI"), line("EXEC"), line("DISCARD"), line("WATCH k"), line("UNWATCH"), line("READONLY"),
	string(command.Encode("SET", "large", strings.Repeat("x", 100_000))), lines("EVAL return(string.rep('x',100000)) 0"),
}

// clientReplyContexts are the commands sent before and after each of clientReplyCommands.
var clientReplyContexts = []struct{ before, after string }{
	{lines("CLIENT REPLY SKIP"), ""},
	{lines("CLIENT REPLY SKIP", "CLIENT REPLY SKIP"), ""},
	{lines("CLIENT REPLY SKIP", "CLIENT REPLY ON"), ""},
	{lines("INCR m", "CLIENT REPLY SKIP"), lines("INCR m")},
	{lines("CLIENT REPLY OFF"), lines("CLIENT REPLY ON")},
	{lines("CLIENT REPLY OFF", "CLIENT REPLY SKIP"), lines("ECHO y", "CLIENT REPLY ON")},
	{lines("CLIENT REPLY SKIP", "CLIENT REPLY OFF", "INCR m"), lines("INCR m", "CLIENT REPLY ON", "GET m")},
	{lines("CLIENT REPLY SKIP", "MULTI"), lines("EXEC")},
	{lines("MULTI"), lines("EXEC", "CLIENT REPLY SKIP", "GET k")},
	{lines("CLIENT REPLY OFF", "MULTI"), lines("EXEC", "CLIENT REPLY ON")},
	{lines("WATCH k", "CLIENT REPLY SKIP"), lines("MULTI", "SET k w", "EXEC")},
	{lines("HELLO 3", "CLIENT REPLY SKIP"), ""},
	{lines("HELLO 3", "CLIENT REPLY OFF"), lines("CLIENT REPLY ON")},
}

// TestClientReplyMatchesDirectConnection checks that the client receives exactly the bytes that the
// server would send, whether the server or holdfast generates the reply.
func TestClientReplyMatchesDirectConnection(t *testing.T) {
	suite.NoRepeat(t, suite.Mode) // The test covers both modes itself.
	for name, override := range map[string]func(*config.Config){
		"shared":    func(cfg *config.Config) { cfg.Listeners[0].Mode = config.Shared },
		"dedicated": func(cfg *config.Config) { cfg.Listeners[0].Mode = config.Dedicated },
		"password":  withPassword,
	} {
		t.Run(name, func(t *testing.T) {
			if (testing.Short() || suite.Basic()) && name != "shared" {
				t.Skip("repeats about 700 cases that the shared mode covers")
			}
			direct, proxied, login := realRedis(t), realRedis(t), ""
			if name == "password" {
				direct, login = lockedRedis(t, "secret"), line("AUTH secret")
			}
			env := newWorld(t, proxied.Addr, override)
			emptyRequestEndsSkip := collectReplies(t, direct.Addr, login+lines("CLIENT REPLY SKIP")+"\r\n") != collectReplies(t, direct.Addr, login+lines("CLIENT REPLY SKIP"))
			dropsWrongPass := !strings.Contains(collectReplies(t, direct.Addr, login+lines("PING", "AUTH default wrong")), "-WRONGPASS")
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
					for _, n := range []*redistest.Node{direct, proxied} {
						env.do(n, "FLUSHALL")
					}
					want, got := collectReplies(t, direct.Addr, input), collectReplies(t, env.addr, input)
					if want != got {
						t.Errorf("%s\n  direct %q\n   proxy %q", cropped(strings.ReplaceAll(input, "\r\n", " ")), cropped(want), cropped(got))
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
	c.send(input + lines("ECHO one", "ECHO two", "RESET", "QUIT"))
	for c.fill() == nil && !strings.HasSuffix(string(c.in), "+RESET\r\n+OK\r\n") {
	}
	return ids.ReplaceAllString(string(c.in), "")
}

// TestClientReplyModeSurvivesFailover checks that replies stay off after a failover, and that state
// changed while they were off is restored.
func TestClientReplyModeSurvivesFailover(t *testing.T) {
	one, two := realRedis(t), realRedis(t)
	env := newWorld(t, one.Addr)
	c, d := env.dial(), env.dial()
	c.send(lines("SELECT 3", "CLIENT REPLY OFF", "SELECT 5", "SET k 1"))
	c.expect(ok)
	d.send(lines("SET k 0", "CLIENT REPLY SKIP"))
	d.expect(ok)
	eventually(t, "all commands to complete", func() bool { return env.counters().Answered == 6 })
	env.move(two.Addr)
	c.send(lines("SET k 2", "SELECT 99", "CLIENT REPLY ON", "GET k", "SELECT 0", "EXISTS k"))
	c.expect(ok, bulk("2"), ok, integer(0))
	d.send(lines("SET k 3", "GET k"))
	d.expect(bulk("3"))
}
