package proxy

import (
	"os"
	"strings"
	"syscall"
	"testing"

	"holdfast/config"
	"holdfast/internal/redistest"
)

// reloadWithHook hands the only client over to a new proxy. It calls hook while the client belongs
// to neither proxy.
func (env *world) reloadWithHook(hook func(next *world, c Client)) {
	next := env.startPeerProxy()
	env.p.HandOver(env.ctx, func(all []Client) []bool {
		hook(next, all[0])
		next.applied()
		return next.take(all)
	})
}

// offerClient offers the only client to a new proxy, which may refuse it.
func (env *world) offerClient(change func(*config.Config)) {
	next := env.startPeerProxy(change)
	env.p.HandOver(env.ctx, func(all []Client) []bool {
		if _, err := next.p.Accept(all[0]); err != nil {
			return []bool{false}
		}
		return next.take(all)
	})
}

func skipIfTLS(t *testing.T) {
	if secured {
		t.Skip("TLS connections stay in the old process")
	}
}

// WAIT must return 0 after a write to a former master, because the replicas of the current master
// may not have that write.
func TestHandoverRemembersWriteToFormerMaster(t *testing.T) {
	skipIfTLS(t)
	for name, transfer := range map[string]func(env *world, master string){
		"reload":                 func(env *world, master string) { env.move(master); env.succeed() },
		"migration":              func(env *world, master string) { env.move(master); env.migrateClients(env.startPeerProxy()) },
		"failover during reload": func(env *world, master string) { env.reloadWithHook(func(next *world, _ Client) { next.move(master) }) },
	} {
		t.Run(name, func(t *testing.T) {
			next := redistest.New(t, redistest.Options{Replicas: 1}).Nodes[0]
			env := newWorld(t, realRedis(t).Addr)
			c := env.dial()
			defer c.close()
			c.want(ok, "SET", "k", "v")
			transfer(env, next.Addr)
			c.want(integer(0), "WAIT", "1", "0")
		})
	}
}

// The reply to a write arrives while the new process sees the master as fenced. It is delivered
// once all replicas acknowledge the write.
func TestHandoverConfirmsWriteDuringFence(t *testing.T) {
	skipIfTLS(t)
	node := redistest.New(t, redistest.Options{Replicas: 1}).Nodes[0]
	env := newWorld(t, node.Addr, acknowledged(config.AckAll, patience), longFence)
	c := env.dial()
	defer c.close()
	c.cmd("BLPOP", "q", "0")
	env.blocked(node, 1)
	env.reloadWithHook(func(next *world, _ Client) { next.fence() })
	env.do(node, "RPUSH", "q", "v")
	c.expect(array(bulk("q"), bulk("v")))
}

// A client that connected before the listener had a password must not get holdfast's login when a
// reload adds one.
func TestAddedPasswordDoesNotAuthenticateClient(t *testing.T) {
	env := newWorld(t, lockedRedis(t, "theirs").Addr, func(cfg *config.Config) { cfg.Redis.Password = "theirs" })
	c := env.dial()
	defer c.close()
	c.wantPrefix("-NOAUTH", "SET", "k", "v")
	env.offerClient(withPassword)
	c.wantPrefix("-NOAUTH", "SET", "k", "v")
	c.want(ok, "AUTH", "theirs")
}

// The first reload adds a listener password, and the second gives holdfast its own login. A client
// that connected before both must not get that login.
func TestTwoReloadsDoNotGrantProxyLogin(t *testing.T) {
	skipIfTLS(t)
	env := newWorld(t, realRedis(t, strings.Fields("--user own on nopass ~* +@all")...).Addr)
	c := env.dial()
	defer c.close()
	c.want(pong, "PING")
	env.succeed(withPassword).offerClient(func(cfg *config.Config) { cfg.Redis.Username, cfg.Redis.Password = "own", "pw" })
	c.want(bulk("default"), "ACL", "WHOAMI")
}

// A client that has not authenticated already has an upstream with holdfast's login. Removing the
// listener's password must not let it use that upstream.
func TestRemovedPasswordDoesNotGrantProxyLogin(t *testing.T) {
	env := newWorld(t, lockedRedis(t, "theirs").Addr, withPassword, func(cfg *config.Config) {
		cfg.Redis.Password, cfg.Listeners[0].Mode = "theirs", config.Dedicated
	})
	c := env.dial()
	defer c.close()
	c.wantPrefix("-NOAUTH", "PING")
	eventually(t, "the client to get an upstream, as it would with many unread replies", func() (has bool) {
		env.p.forEachSession(func(l *loop, s *session) {
			l.hold.requestUpstream(s)
			has = s.upstream != nil
		})
		return has
	})
	env.offerClient(func(cfg *config.Config) { cfg.Listeners[0].Password = "" })
	c.wantPrefix("-NOAUTH", "SET", "k", "v")
}

func TestRemovedPasswordIsNoLongerRequired(t *testing.T) {
	env := newWorld(t, realRedis(t).Addr, withPassword)
	c := env.dial()
	defer c.close()
	c.wantPrefix("-NOAUTH", "PING")
	env.succeed(func(cfg *config.Config) { cfg.Listeners[0].Password = "" })
	c.want(pong, "PING")
}

// An upstream that is handed over with holdfast's former login must not be used for other clients.
func TestUpstreamWithFormerLoginIsNotReused(t *testing.T) {
	skipIfTLS(t)
	node := realRedis(t, strings.Fields("--user old on nopass ~* +@all --user new on nopass ~* +@all")...)
	env := newWorld(t, node.Addr, func(cfg *config.Config) {
		cfg.Redis.Username, cfg.Redis.Password, cfg.Listeners[0].Trust = "old", "pw", true
	})
	c := env.dial()
	defer c.close()
	c.want(ok, "MULTI")
	next := env.succeed(func(cfg *config.Config) { cfg.Redis.Username = "new" })
	c.want(array(), "EXEC")
	other := next.dial()
	other.send(lines("MULTI", "ACL WHOAMI", "EXEC"))
	other.expect(ok, queued, array(bulk("new")))
}

func TestDedicatedClientSharesAfterAReload(t *testing.T) {
	skipIfTLS(t)
	env := newWorld(t, realRedis(t).Addr, func(cfg *config.Config) { cfg.Listeners[0].Mode = config.Dedicated })
	c := env.dial()
	defer c.close()
	c.want(pong, "PING")
	next := env.succeed(func(cfg *config.Config) { cfg.Listeners[0].Mode = config.Shared })
	c.want(pong, "PING")
	c.want(pong, "PING")
	if n := next.p.Stats().Shared; n != 1 {
		t.Errorf("Shared = %d, want 1", n)
	}
}

// A client that was notified of a failover's start must be notified of its end, even if the new
// process never saw the failover.
func TestSuccessorSendsFailoverEndNotification(t *testing.T) {
	skipIfTLS(t)
	env := newWorld(t, realRedis(t).Addr)
	c := env.notified()
	defer c.close()
	env.tryFailover()
	c.told(failingOver)
	env.succeed()
	c.told(failedOver)
}

func TestQueuedClientKillSurvivesHandover(t *testing.T) {
	skipIfTLS(t)
	env := newWorld(t, realRedis(t).Addr)
	c, victim := env.dial(), env.dial()
	defer c.close()
	c.want(ok, "MULTI")
	c.want(queued, "CLIENT", "KILL", "ID", idIn(t, victim.ask("CLIENT", "ID")))
	env.succeed()
	c.want(array(integer(1)), "EXEC")
	victim.expectEnd()
}

// If the new process cannot poll a handed-over upstream, a write that was sent on it is reported as
// uncertain and is not resent.
func TestUnpollableUpstreamIsTreatedAsLost(t *testing.T) {
	skipIfTLS(t)
	env, a, _ := twoNodes(t, func(cfg *config.Config) { cfg.Listeners[0].Mode = config.Dedicated })
	a.Handle("INCR", redistest.Sequence(redistest.Hang, redistest.Raw(integer(2))))
	c := env.dial()
	defer c.close()
	c.cmd("INCR", "k")
	env.await(a, "INCR")
	env.reloadWithHook(func(_ *world, c Client) {
		file, err := syscall.Open(os.DevNull, syscall.O_CLOEXEC, 0) // epoll rejects this file
		must(t, err)
		closeFD(c.Files[1])
		c.Files[1] = file
	})
	c.expectPrefix("-UNCERTAIN ")
}
