package proxy

import (
	"strings"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
)

// newOwnUserCluster starts a master with a replica, and a user that has the rights for ack requests,
// changed by rules.
func newOwnUserCluster(t *testing.T, opts redistest.Options, rules ...any) *redistest.Cluster {
	opts.Replicas = 1
	c := redistest.New(t, opts)
	_, err := c.Nodes[0].Do(t.Context(), append([]any{"ACL", "SETUSER", "own", "on", ">own-word", "resetchannels", "&holdfast:wait", "+@all"}, rules...)...)
	must(t, err)
	return c
}

func withOwnUser(cfg *config.Config) { cfg.Redis.Username, cfg.Redis.Password = "own", "own-word" }

// expectAckRefusal reads an error that begins with prefix, and names holdfast's login and the cause.
func (c *client) expectAckRefusal(prefix, cause string) {
	c.t.Helper()
	if got := c.expectPrefix(prefix); !strings.Contains(got, cause) || !strings.Contains(got, "redis.username") || strings.Contains(got, "own-word") {
		c.t.Errorf("got %q, want it to name %s and redis.username, and no password", got, cause)
	}
}

func TestFirstWriteIsRefusedWithoutAckRights(t *testing.T) {
	for _, tc := range []struct{ revoke, grant, cause string }{
		{"-wait", "+wait", "'wait'"},
		{"-role", "+role", "'role'"},
		{"-spublish", "+spublish", "'spublish'"},
		{"resetchannels", "&holdfast:wait", "channel"},
		{"resetpass", ">own-word", "WRONGPASS"},
	} {
		t.Run(tc.revoke, func(t *testing.T) {
			c := newOwnUserCluster(t, redistest.Options{}, tc.revoke)
			env := newTestEnv(t, c.Nodes[0].Addr, withAcknowledge(1, testTimeout/2), withOwnUser)
			a := env.dial()
			a.send(encodePipeline("INCR n", "MULTI", "INCR n", "EXEC", "EXISTS n"))
			a.expectAckRefusal("-NOREPLICAS", tc.cause)
			a.expect(ok)
			a.expectAckRefusal("-NOREPLICAS", tc.cause)
			a.expectPrefix("-EXECABORT")
			a.expect(integer(0))
			env.doOnNode(c.Nodes[0], "ACL", "SETUSER", "own", tc.grant)
			a.retryUntilPrefix(integer(1), "INCR", "n")
		})
	}
}

func TestFirstWriteIsRefusedWithoutOwnLogin(t *testing.T) {
	c := redistest.New(t, redistest.Options{Replicas: 1, Password: "secret"})
	a := newTestEnv(t, c.Nodes[0].Addr, withAcknowledge(1, time.Second)).dial()
	a.send(encodePipeline("AUTH secret", "INCR n", "EXISTS n"))
	a.expect(ok)
	a.expectAckRefusal("-NOREPLICAS", "NOAUTH")
	a.expect(integer(0))
}

func TestAckWithRenamedCommands(t *testing.T) {
	dial := func(t *testing.T, renamed string) *client {
		c := redistest.New(t, redistest.Options{Replicas: 1, Args: []string{"--rename-command", renamed, "HIDDEN"}})
		return newTestEnv(t, c.Nodes[0].Addr, withAcknowledge(1, testTimeout/2)).dial()
	}
	t.Run("WAIT", func(t *testing.T) {
		a := dial(t, "WAIT")
		a.sendCommand("SET", "k", strings.Repeat("x", 1<<20))
		a.expectAckRefusal("-NOREPLICAS", "unknown command")
		a.doExpect(integer(0), "EXISTS", "k")
	})
	t.Run("SPUBLISH", func(t *testing.T) { dial(t, "SPUBLISH").doExpect(integer(1), "INCR", "n") })
}

func TestAckRightsRevokedWhileIdle(t *testing.T) {
	c := newOwnUserCluster(t, redistest.Options{})
	env := newTestEnv(t, c.Nodes[0].Addr, withAcknowledge(1, testTimeout/2), withOwnUser)
	a := env.dial()
	a.doExpect(integer(1), "INCR", "n")
	env.doOnNode(c.Nodes[0], "ACL", "SETUSER", "own", "-spublish")
	a.expectNoReply(1200 * time.Millisecond) // longer than the rights are trusted
	a.sendCommand("INCR", "n")
	a.expectAckRefusal("-NOREPLICAS", "'spublish'")
	a.doExpect(bulk("1"), "GET", "n")
}

func TestAckRightsRevokedDuringWrite(t *testing.T) {
	env, n, _, _ := newScriptedAckEnv(t, withAcknowledge(1, 2*time.Second))
	n.Handle("INCR", func(c *redistest.Conn, _ []string) {
		n.Handle("WAIT", redistest.Error("NOPERM no wait"))
		c.WriteInt(1)
	})
	a := env.dial()
	for _, prefix := range []string{"-UNCERTAIN", "-NOREPLICAS"} {
		a.sendCommand("INCR", "n")
		a.expectAckRefusal(prefix, "NOPERM no wait")
	}
}

func TestContinueWithoutAckRights(t *testing.T) {
	c := newOwnUserCluster(t, redistest.Options{}, "-wait")
	env := newTestEnv(t, c.Nodes[0].Addr, withAcknowledge(1, 2*testTimeout), withOwnUser, func(cfg *config.Config) { cfg.Listeners[0].AcknowledgeWithout = config.Continue })
	env.dial().doExpect(integer(1), "INCR", "n")
}

// An error that passes, or that says that the node is no master, must not waive a confirmation.
func TestTransientAckErrorIsNoShortage(t *testing.T) {
	env, n, _, _ := newScriptedAckEnv(t, withAcknowledge(1, 200*time.Millisecond), func(cfg *config.Config) { cfg.Listeners[0].AcknowledgeWithout = config.Continue })
	for _, text := range []string{"BUSY Redis is busy running a script", "ERR WAIT cannot be used with replica instances"} {
		n.Handle("WAIT", redistest.Error(text))
		env.dial().doExpectPrefix("-UNCERTAIN", "INCR", "n")
	}
}

func TestMaxUnreplicatedNamesMissingAckRight(t *testing.T) {
	c := newOwnUserCluster(t, redistest.Options{}, "-wait")
	a := newTestEnv(t, c.Nodes[0].Addr, withOwnUser, func(cfg *config.Config) { cfg.Listeners[0].MaxUnreplicated = config.Duration(50 * time.Millisecond) }).dial()
	eventually(t, "an error that names the right", func() bool { return strings.Contains(a.do("INCR", "n"), "'wait'") })
	_, err := c.Nodes[0].Do(t.Context(), "ACL", "SETUSER", "own", "+wait")
	must(t, err)
	a.retryUntilPrefix(":", "INCR", "n")
}

// The check of the rights is no outage, in which the commands of a client that has left are dropped.
func TestHalfCloseDuringRightsCheckLosesNoWrite(t *testing.T) {
	c := redistest.New(t, redistest.Options{Replicas: 1})
	env := newTestEnv(t, c.Nodes[0].Addr, withAcknowledge(1, testTimeout))
	a := env.dial()
	a.doExpect(integer(1), "INCR", "n")
	eventually(t, "the replica to be usable", func() bool { return env.tracker.View().ReplicaSet().Usable == 1 })
	a.expectNoReply(1200 * time.Millisecond)
	env.doOnNode(c.Nodes[0], "CLIENT", "PAUSE", "200", "WRITE")
	a.sendCommand("INCR", "n")
	a.closeWrite()
	a.expect(integer(2))
}

// Until a connection has fetched the command table, holdfast cannot tell a read from a write.
func TestFirstReadIsServedWithoutAckRights(t *testing.T) {
	for _, password := range []string{"", "secret"} {
		t.Run("password="+password, func(t *testing.T) {
			c := newOwnUserCluster(t, redistest.Options{Password: password}, "off")
			env := newTestEnv(t, c.Nodes[0].Addr, withAcknowledge(1, time.Second), withOwnUser)
			a := env.dial()
			if password != "" {
				a.doExpectPrefix("-NOAUTH", "INCR", "n")
				a.doExpect(ok, "AUTH", password)
			}
			a.doExpect(integer(0), "EXISTS", "n")
			a.doExpectPrefix("-NOREPLICAS", "INCR", "n")
		})
	}
}
