package proxy

import (
	"os"
	"strings"
	"syscall"
	"testing"

	"holdfast/config"
	"holdfast/internal/redistest"
)

// succeedAfter is succeed. meanwhile runs while the only client is nowhere.
func (w *world) succeedAfter(meanwhile func(next *world, c Client)) {
	next := w.beside()
	w.p.HandOver(w.ctx, func(all []Client) []bool {
		meanwhile(next, all[0])
		next.applied()
		return next.take(all)
	})
}

// offer is succeed for a successor that may refuse the only client.
func (w *world) offer(change func(*config.Config)) {
	next := w.beside(change)
	w.p.HandOver(w.ctx, func(all []Client) []bool {
		if _, err := next.p.Accept(all[0]); err != nil {
			return []bool{false}
		}
		return next.take(all)
	})
}

func withoutTLS(t *testing.T) {
	if secured {
		t.Skip("a connection with TLS stays with its process")
	}
}

// TestSuccessorKnowsThatAWriteWentToAFormerMaster: no replica of the present one need have it.
func TestSuccessorKnowsThatAWriteWentToAFormerMaster(t *testing.T) {
	withoutTLS(t)
	for name, travel := range map[string]func(w *world, master string){
		"reload":     func(w *world, master string) { w.move(master); w.succeed() },
		"move":       func(w *world, master string) { w.move(master); w.leave(w.beside()) },
		"on the way": func(w *world, master string) { w.succeedAfter(func(next *world, _ Client) { next.move(master) }) },
	} {
		t.Run(name, func(t *testing.T) {
			next := redistest.New(t, redistest.Options{Replicas: 1}).Nodes[0]
			w := newWorld(t, realRedis(t).Addr)
			c := w.dial()
			defer c.close()
			c.want(ok, "SET", "k", "v")
			travel(w, next.Addr)
			c.want(integer(0), "WAIT", "1", "0")
		})
	}
}

// TestWriteThatArrivesDuringAFenceIsConfirmed by all replicas.
func TestWriteThatArrivesDuringAFenceIsConfirmed(t *testing.T) {
	withoutTLS(t)
	node := redistest.New(t, redistest.Options{Replicas: 1}).Nodes[0]
	w := newWorld(t, node.Addr, acknowledged(config.AckAll, patience), longFence)
	c := w.dial()
	defer c.close()
	c.cmd("BLPOP", "q", "0")
	w.blocked(node, 1)
	w.succeedAfter(func(next *world, _ Client) { next.fence() })
	w.do(node, "RPUSH", "q", "v")
	c.expect(array(bulk("q"), bulk("v")))
}

// TestNewPasswordLetsNoStrangerIn, who was connected before the listener had one.
func TestNewPasswordLetsNoStrangerIn(t *testing.T) {
	w := newWorld(t, lockedRedis(t, "theirs").Addr, func(cfg *config.Config) { cfg.Redis.Password = "theirs" })
	c := w.dial()
	defer c.close()
	c.wantPrefix("-NOAUTH", "SET", "k", "v")
	w.offer(withPassword)
	c.wantPrefix("-NOAUTH", "SET", "k", "v")
	c.want(ok, "AUTH", "theirs")
}

// TestTwoReloadsLetNoStrangerIn either: the listener gets its password first, and holdfast its login then.
func TestTwoReloadsLetNoStrangerIn(t *testing.T) {
	withoutTLS(t)
	w := newWorld(t, realRedis(t, strings.Fields("--user own on nopass ~* +@all")...).Addr)
	c := w.dial()
	defer c.close()
	c.want(pong, "PING")
	w.succeed(withPassword).offer(func(cfg *config.Config) { cfg.Redis.Username, cfg.Redis.Password = "own", "pw" })
	c.want(bulk("default"), "ACL", "WHOAMI")
}

// TestRemovedPasswordLetsNoStrangerIn, for whom a connection with holdfast's login stood ready.
func TestRemovedPasswordLetsNoStrangerIn(t *testing.T) {
	w := newWorld(t, lockedRedis(t, "theirs").Addr, withPassword, func(cfg *config.Config) {
		cfg.Redis.Password, cfg.Listeners[0].Mode = "theirs", config.Dedicated
	})
	c := w.dial()
	defer c.close()
	c.wantPrefix("-NOAUTH", "PING")
	eventually(t, "a connection for it, as if it had left many replies unread", func() (has bool) {
		w.p.forEachSession(func(l *loop, s *session) {
			l.hold.requestUpstream(s)
			has = s.upstream != nil
		})
		return has
	})
	w.offer(func(cfg *config.Config) { cfg.Listeners[0].Password = "" })
	c.wantPrefix("-NOAUTH", "SET", "k", "v")
}

func TestRemovedPasswordIsNotAskedFor(t *testing.T) {
	w := newWorld(t, realRedis(t).Addr, withPassword)
	c := w.dial()
	defer c.close()
	c.wantPrefix("-NOAUTH", "PING")
	w.succeed(func(cfg *config.Config) { cfg.Listeners[0].Password = "" })
	c.want(pong, "PING")
}

// TestFormerLoginIsLentToNobodyElse, though a connection with it has come along.
func TestFormerLoginIsLentToNobodyElse(t *testing.T) {
	withoutTLS(t)
	node := realRedis(t, strings.Fields("--user old on nopass ~* +@all --user new on nopass ~* +@all")...)
	w := newWorld(t, node.Addr, func(cfg *config.Config) {
		cfg.Redis.Username, cfg.Redis.Password, cfg.Listeners[0].Trust = "old", "pw", true
	})
	c := w.dial()
	defer c.close()
	c.want(ok, "MULTI")
	next := w.succeed(func(cfg *config.Config) { cfg.Redis.Username = "new" })
	c.want(array(), "EXEC")
	other := next.dial()
	other.send(lines("MULTI", "ACL WHOAMI", "EXEC"))
	other.expect(ok, queued, array(bulk("new")))
}

func TestDedicatedClientSharesAfterAReload(t *testing.T) {
	withoutTLS(t)
	w := newWorld(t, realRedis(t).Addr, func(cfg *config.Config) { cfg.Listeners[0].Mode = config.Dedicated })
	c := w.dial()
	defer c.close()
	c.want(pong, "PING")
	next := w.succeed(func(cfg *config.Config) { cfg.Listeners[0].Mode = config.Shared })
	c.want(pong, "PING")
	c.want(pong, "PING")
	if n := next.p.Stats().Shared; n != 1 {
		t.Errorf("%d connections are shared", n)
	}
}

// TestSuccessorEndsAFailoverThatItHasNotSeen: each beginning that a client is told has an end.
func TestSuccessorEndsAFailoverThatItHasNotSeen(t *testing.T) {
	withoutTLS(t)
	w := newWorld(t, realRedis(t).Addr)
	c := w.notified()
	defer c.close()
	w.tryFailover()
	c.told(failingOver)
	w.succeed()
	c.told(failedOver)
}

func TestQueuedKillTravels(t *testing.T) {
	withoutTLS(t)
	w := newWorld(t, realRedis(t).Addr)
	c, victim := w.dial(), w.dial()
	defer c.close()
	c.want(ok, "MULTI")
	c.want(queued, "CLIENT", "KILL", "ID", idIn(t, victim.ask("CLIENT", "ID")))
	w.succeed()
	c.want(array(integer(1)), "EXEC")
	victim.expectEnd()
}

// TestUpstreamThatCannotBeWatchedIsLost: a write that was sent on it is not sent again.
func TestUpstreamThatCannotBeWatchedIsLost(t *testing.T) {
	withoutTLS(t)
	w, a, _ := twoNodes(t, func(cfg *config.Config) { cfg.Listeners[0].Mode = config.Dedicated })
	a.Handle("INCR", redistest.Sequence(redistest.Hang, redistest.Raw(integer(2))))
	c := w.dial()
	defer c.close()
	c.cmd("INCR", "k")
	w.await(a, "INCR")
	w.succeedAfter(func(_ *world, c Client) {
		file, err := syscall.Open(os.DevNull, syscall.O_CLOEXEC, 0) // epoll takes no files
		must(t, err)
		closeFD(c.Files[1])
		c.Files[1] = file
	})
	c.expectPrefix("-UNCERTAIN ")
}
