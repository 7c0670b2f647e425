package proxy

import (
	"os"
	"strings"
	"syscall"
	"testing"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
	"holdfast/proxy/internal/sys"
)

// reloadWithHook hands the only client over to a new proxy. It calls hook while the client belongs
// to neither proxy.
func (env *testEnv) reloadWithHook(hook func(next *testEnv, c Client)) {
	next := env.startPeerProxy()
	env.proxy.HandOver(env.ctx, func(all []Client) []bool {
		hook(next, all[0])
		next.waitForViewApplied()
		return next.adoptClients(all)
	})
}

// offerClient offers the only client to a new proxy, which may refuse it.
func (env *testEnv) offerClient(override func(*config.Config)) {
	next := env.startPeerProxy(override)
	env.proxy.HandOver(env.ctx, func(all []Client) []bool {
		if _, err := next.proxy.Accept(all[0]); err != nil {
			return []bool{false}
		}
		return next.adoptClients(all)
	})
}

func skipIfTLS(t *testing.T) {
	if tlsEverywhere {
		t.Skip("TLS connections stay in the old process")
	}
}

// WAIT must return 0 after a write to a former master, because the replicas of the current master
// may not have that write.
func TestHandoverRemembersWriteToFormerMaster(t *testing.T) {
	skipIfTLS(t)
	for name, transfer := range map[string]func(env *testEnv, master string){
		"reload":    func(env *testEnv, master string) { env.switchMaster(master); env.reload() },
		"migration": func(env *testEnv, master string) { env.switchMaster(master); env.migrateClients(env.startPeerProxy()) },
		"failover during reload": func(env *testEnv, master string) {
			env.reloadWithHook(func(next *testEnv, _ Client) { next.switchMaster(master) })
		},
	} {
		t.Run(name, func(t *testing.T) {
			next := redistest.New(t, redistest.Options{Replicas: 1}).Nodes[0]
			env := newTestEnv(t, startRedis(t).Addr)
			c := env.dial()
			defer c.close()
			c.doExpect(ok, "SET", "k", "v")
			transfer(env, next.Addr)
			c.doExpect(integer(0), "WAIT", "1", "0")
		})
	}
}

// The reply to a write arrives while the new process sees the master as fenced. It is delivered
// once all replicas acknowledge the write.
func TestHandoverConfirmsWriteDuringFence(t *testing.T) {
	skipIfTLS(t)
	node := redistest.New(t, redistest.Options{Replicas: 1}).Nodes[0]
	env := newTestEnv(t, node.Addr, withAcknowledge(config.AckAll, testTimeout), withLongFence)
	c := env.dial()
	defer c.close()
	c.sendCommand("BLPOP", "q", "0")
	env.waitForBlockedClients(node, 1)
	env.reloadWithHook(func(next *testEnv, _ Client) { next.fenceMaster() })
	env.doOnNode(node, "RPUSH", "q", "v")
	c.expect(array(bulk("q"), bulk("v")))
}

// A client that connected before the listener had a password must not get holdfast's login when a
// reload adds one.
func TestAddedPasswordDoesNotAuthenticateClient(t *testing.T) {
	env := newTestEnv(t, startRedisWithPassword(t, "theirs").Addr, func(cfg *config.Config) { cfg.Redis.Password = "theirs" })
	c := env.dial()
	defer c.close()
	c.doExpectPrefix("-NOAUTH", "SET", "k", "v")
	env.offerClient(withListenerPassword)
	c.doExpectPrefix("-NOAUTH", "SET", "k", "v")
	c.doExpect(ok, "AUTH", "theirs")
}

// The first reload adds a listener password, and the second gives holdfast its own login. A client
// that connected before both must not get that login.
func TestTwoReloadsDoNotGrantProxyLogin(t *testing.T) {
	skipIfTLS(t)
	env := newTestEnv(t, startRedis(t, strings.Fields("--user own on nopass ~* +@all")...).Addr)
	c := env.dial()
	defer c.close()
	c.doExpect(pong, "PING")
	env.reload(withListenerPassword).offerClient(func(cfg *config.Config) { cfg.Redis.Username, cfg.Redis.Password = "own", "pw" })
	c.doExpect(bulk("default"), "ACL", "WHOAMI")
}

// A client that has not authenticated already has an upstream with holdfast's login. Removing the
// listener's password must not let it use that upstream.
func TestRemovedPasswordDoesNotGrantProxyLogin(t *testing.T) {
	env := newTestEnv(t, startRedisWithPassword(t, "theirs").Addr, withListenerPassword, func(cfg *config.Config) {
		cfg.Redis.Password, cfg.Listeners[0].Mode = "theirs", config.Dedicated
	})
	c := env.dial()
	defer c.close()
	c.doExpectPrefix("-NOAUTH", "PING")
	eventually(t, "the client to get an upstream, as it would with many unread replies", func() (attached bool) {
		env.proxy.forEachSession(func(l *loop, s *session) {
			l.requestUpstream(s)
			attached = s.upstream != nil
		})
		return attached
	})
	env.offerClient(func(cfg *config.Config) { cfg.Listeners[0].Password = "" })
	c.doExpectPrefix("-NOAUTH", "SET", "k", "v")
}

func TestRemovedPasswordIsNoLongerRequired(t *testing.T) {
	env := newTestEnv(t, startRedis(t).Addr, withListenerPassword)
	c := env.dial()
	defer c.close()
	c.doExpectPrefix("-NOAUTH", "PING")
	env.reload(func(cfg *config.Config) { cfg.Listeners[0].Password = "" })
	c.doExpect(pong, "PING")
}

// An upstream that is handed over with holdfast's former login must not be used for other clients.
func TestUpstreamWithFormerLoginIsNotReused(t *testing.T) {
	skipIfTLS(t)
	node := startRedis(t, strings.Fields("--user old on nopass ~* +@all --user new on nopass ~* +@all")...)
	env := newTestEnv(t, node.Addr, func(cfg *config.Config) {
		cfg.Redis.Username, cfg.Redis.Password, cfg.Listeners[0].Trust = "old", "pw", true
	})
	c := env.dial()
	defer c.close()
	c.doExpect(ok, "MULTI")
	next := env.reload(func(cfg *config.Config) { cfg.Redis.Username = "new" })
	c.doExpect(array(), "EXEC")
	other := next.dial()
	other.send(encodePipeline("MULTI", "ACL WHOAMI", "EXEC"))
	other.expect(ok, queued, array(bulk("new")))
}

func TestDedicatedClientSharesAfterAReload(t *testing.T) {
	skipIfTLS(t)
	env := newTestEnv(t, startRedis(t).Addr, func(cfg *config.Config) { cfg.Listeners[0].Mode = config.Dedicated })
	c := env.dial()
	defer c.close()
	c.doExpect(pong, "PING")
	next := env.reload(func(cfg *config.Config) { cfg.Listeners[0].Mode = config.Shared })
	c.doExpect(pong, "PING")
	c.doExpect(pong, "PING")
	if n := next.proxy.Stats().Shared; n != 1 {
		t.Errorf("Shared = %d, want 1", n)
	}
}

// A client that was notified of a failover's start must be notified of its end, even if the new
// process never saw the failover.
func TestSuccessorSendsFailoverEndNotification(t *testing.T) {
	skipIfTLS(t)
	env := newTestEnv(t, startRedis(t).Addr)
	c := env.dialWithNotifications()
	defer c.close()
	env.publishTryFailover()
	c.expectNotification(failingOverPush)
	env.reload()
	c.expectNotification(failedOverPush)
}

func TestQueuedClientKillSurvivesHandover(t *testing.T) {
	skipIfTLS(t)
	env := newTestEnv(t, startRedis(t).Addr)
	c, victim := env.dial(), env.dial()
	defer c.close()
	c.doExpect(ok, "MULTI")
	c.doExpect(queued, "CLIENT", "KILL", "ID", clientIDFromReply(t, victim.do("CLIENT", "ID")))
	env.reload()
	c.doExpect(array(integer(1)), "EXEC")
	victim.expectClosed()
}

// If the new process cannot poll a handed-over upstream, a write that was sent on it is reported as
// uncertain and is not resent.
func TestUnpollableUpstreamIsTreatedAsLost(t *testing.T) {
	skipIfTLS(t)
	env, a, _ := newTwoNodeEnv(t, func(cfg *config.Config) { cfg.Listeners[0].Mode = config.Dedicated })
	a.Handle("INCR", redistest.Sequence(redistest.Hang, redistest.Raw(integer(2))))
	c := env.dial()
	defer c.close()
	c.sendCommand("INCR", "k")
	env.awaitCommand(a, "INCR")
	env.reloadWithHook(func(_ *testEnv, c Client) {
		file, err := syscall.Open(os.DevNull, syscall.O_CLOEXEC, 0) // epoll rejects this file
		must(t, err)
		sys.Close(c.Files[1])
		c.Files[1] = file
	})
	c.expectPrefix("-UNCERTAIN ")
}
