package proxy

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"holdfast/proxy/command"
)

const forgetAll = ">2\r\n$10\r\ninvalidate\r\n_\r\n"

// TestTrackingPrefixesAccumulate checks that prefixes from several CLIENT TRACKING calls are
// combined on replay, as Redis combines them.
func TestTrackingPrefixesAccumulate(t *testing.T) {
	for name, tc := range map[string]struct {
		tracking    []string
		invalidated []string
	}{
		"several calls":         {[]string{"BCAST PREFIX a:", "BCAST PREFIX b: PREFIX c:"}, []string{"a:1", "b:1", "c:1"}},
		"then without a prefix": {[]string{"BCAST PREFIX a:", "BCAST"}, []string{"a:1", "b:1", "c:1", "d:1", "prefix1", "redirect1"}},
		"named like options":    {[]string{"BCAST PREFIX redirect", "BCAST PREFIX prefix"}, []string{"prefix1", "redirect1"}},
	} {
		t.Run(name, func(t *testing.T) {
			one, two := realRedis(t), realRedis(t)
			env := newWorld(t, one.Addr)
			c := env.dial()
			c.wantPrefix("%7", "HELLO", "3")
			for _, options := range tc.tracking {
				c.want(ok, strings.Fields("CLIENT TRACKING on "+options)...)
			}
			env.move(two.Addr)
			c.expect(forgetAll)
			for _, k := range []string{"a:1", "b:1", "c:1", "d:1", "prefix1", "redirect1"} {
				env.do(two, "SET", k, "v")
				if slices.Contains(tc.invalidated, k) {
					c.expect(push(bulk("invalidate"), array(bulk(k))))
				}
			}
			c.want(pong, "PING")
		})
	}
}

// TestClientCachingAppliesToNextCommand checks that CLIENT CACHING applies to the next command or
// transaction, even if a failover happens in between.
func TestClientCachingAppliesToNextCommand(t *testing.T) {
	for name, tc := range map[string]struct{ before, after string }{
		"a command":                    {lines("CLIENT CACHING yes"), lines("GET k")},
		"after another CLIENT command": {lines("CLIENT CACHING yes", "CLIENT GETNAME"), lines("GET k")},
		"a transaction":                {lines("CLIENT CACHING yes"), lines("MULTI", "GET other", "GET k", "EXEC")},
		"an open transaction":          {lines("CLIENT CACHING yes", "MULTI", "GET other"), lines("GET k", "EXEC")},
		"none, already consumed":       {lines("CLIENT CACHING yes", "GET other"), lines("GET k")},
	} {
		t.Run(name, func(t *testing.T) {
			one, two := realRedis(t), realRedis(t)
			env := newWorld(t, one.Addr)
			c := env.dial()
			c.wantPrefix("%7", "HELLO", "3")
			c.want(ok, "CLIENT", "TRACKING", "on", "OPTIN")
			c.sendAndDiscardReplies(tc.before)
			env.move(two.Addr)
			c.sendAndDiscardReplies(tc.after)
			env.do(two, "SET", "k", "v")
			if c.cmd("ECHO", "end"); !strings.HasPrefix(name, "none") {
				c.expect(push(bulk("invalidate"), array(bulk("k"))))
			}
			c.expect(bulk("end"))
		})
	}
}

// sendAndDiscardReplies sends requests and reads one reply for each, skipping invalidateAllPush
// frames.
func (c *client) sendAndDiscardReplies(requests string) {
	c.t.Helper()
	c.send(requests)
	for range strings.Count(requests, "*") {
		if c.read() == forgetAll {
			c.read()
		}
	}
}

// cachedScripts returns the scripts that would be loaded on the next master.
func (env *world) cachedScripts() []string {
	sc := &env.p.masters[0].scripts
	sc.mu.Lock()
	defer sc.mu.Unlock()
	return slices.Clone(sc.order)
}

// TestScriptCacheIgnoresRefusedCommands checks that a refused script is not cached, and that a
// refused SCRIPT FLUSH does not clear the cache.
func TestScriptCacheIgnoresRefusedCommands(t *testing.T) {
	one := lockedRedis(t, "", strings.Fields("--user weak on >pw ~* +@all -script|flush -eval")...)
	two := realRedis(t)
	env := newWorld(t, one.Addr)
	c, restricted := env.dial(), env.dial()
	load := func(c *client, body string) string { return strings.Split(c.ask("SCRIPT", "LOAD", body), "\r\n")[1] }
	sha := load(c, "return 1")
	restricted.want(ok, "AUTH", "weak", "pw")
	restricted.wantPrefix("-NOPERM ", "SCRIPT", "FLUSH")
	restricted.wantPrefix("-NOPERM ", "EVAL", "return 'refused'", "0")
	c.wantPrefix("-ERR ", "SCRIPT", "LOAD", "this is no script")
	c.send(lines("MULTI", "SCRIPT FLUSH", "DISCARD", "MULTI") + string(command.Encode("EVAL", "return 2", "0")) + lines("EXEC"))
	c.expect(ok, queued, ok, ok, queued, array(integer(2)))
	// Scripts that return an error and read-only scripts are cached too.
	c.want("-ERR 3\r\n", "EVAL", "return {err='ERR 3'}", "0")
	c.want(integer(4), "EVAL_RO", "return 4", "0")
	c.wantPrefix("-ERR ", "EVAL", "return 'never run'", "1")
	c.send(line("MULTI") + string(command.Encode("EVAL_RO", "return {err='ERR 5'}", "0")) + line("EXEC"))
	c.expect(ok, queued, array("-ERR 5\r\n"))
	env.move(two.Addr)
	c.want(pong, "PING")
	if got := fmt.Sprint(env.cachedScripts()); got != "[return 1 return 2 return {err='ERR 3'} return 4 return {err='ERR 5'}]" {
		t.Errorf("cached scripts = %s, want the five that the server accepted", got)
	}
	c.want(array(integer(1)), "SCRIPT", "EXISTS", sha)
	c.want(ok, "SCRIPT", "FLUSH")
	if got := env.cachedScripts(); len(got) > 0 {
		t.Errorf("cached scripts = %q after SCRIPT FLUSH, want none", got)
	}
}

// TestSubscriptionsInATransaction covers EXEC replies that announce one element per command but
// contain one per channel.
func TestSubscriptionsInATransaction(t *testing.T) {
	for _, hello := range []string{"HELLO 2", "HELLO 3"} {
		for _, cmds := range [][]string{
			{"SUBSCRIBE a b"},
			{"SUBSCRIBE a b", "PING"},
			{"SUBSCRIBE a b c", "SELECT 3", "PSUBSCRIBE p q"},
			{"SUBSCRIBE a b c", "UNSUBSCRIBE", "SELECT 3"},
			{"SUBSCRIBE a", "UNSUBSCRIBE a x y", "SELECT 99", "SELECT 3"},
			{"SELECT 3", "SUBSCRIBE a b c", "UNSUBSCRIBE a b", "PING"},
		} {
			t.Run(hello+" "+strings.Join(cmds, " "), func(t *testing.T) {
				one := realRedis(t)
				env := newWorld(t, one.Addr)
				direct, c := dialTo(t, one.Addr), env.dial()
				for _, c := range []*client{direct, c} {
					c.ask(strings.Fields(hello)...)
					c.send(line("MULTI") + lines(cmds...) + lines("EXEC", "CLIENT SETNAME x", "PING end"))
				}
				for last := false; !last; {
					frame := direct.read()
					c.expect(frame)
					last = strings.Contains(frame, "end")
				}
			})
		}
	}
}
