package proxy

import (
	"fmt"
	"sync"
	"testing"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
)

// checkSharedPools fails the test if a session uses a shared upstream of another user, database or
// protocol. It returns the number of shared pools.
func (env *testEnv) checkSharedPools() (numPools int) {
	env.t.Helper()
	for _, l := range env.proxy.loops {
		env.runOnLoop(l, func(l *loop) {
			numPools += len(l.backends[0].sharedPools)
			members := map[*upstream]int{}
			for _, slot := range l.slots {
				s := slot.session
				if s == nil || s.upstream == nil || s.upstream.shared == nil {
					continue
				}
				members[s.upstream]++
				if k := sharedPoolKey(s); s.upstream.shared.pool.key != k {
					env.t.Errorf("a session with key %+v uses the pool with key %+v", k, s.upstream.shared.pool.key)
				}
			}
			for k, pool := range l.backends[0].sharedPools {
				if pool.key != k {
					env.t.Errorf("the pool with key %+v is stored under %+v and has %d upstreams", pool.key, k, len(pool.upstreams))
				}
				for _, u := range pool.upstreams {
					if len(u.shared.members) != members[u] {
						env.t.Errorf("an upstream lists %d members, but %d sessions use it", len(u.shared.members), members[u])
					}
				}
			}
		})
	}
	return numPools
}

// TestPoolKeysAreNotMixed checks that clients with different users, databases and protocols each
// get their own replies.
func TestPoolKeysAreNotMixed(t *testing.T) {
	skipUnlessShared(t)
	node := startRedis(t)
	for i := range 3 {
		user := fmt.Sprint("user", i)
		if _, err := node.Do(t.Context(), "ACL", "SETUSER", user, "on", ">secret", "~"+user+":*", "+@all"); err != nil {
			t.Fatal(err)
		}
	}
	env := newTestEnv(t, node.Addr)
	var wg sync.WaitGroup
	for i := range 36 {
		c := env.dial()
		wg.Go(func() {
			user, db, proto := fmt.Sprint("user", i%3), fmt.Sprint(i/3%4), i/12%2+2
			c.send(encodePipeline("AUTH "+user+" secret", "SELECT "+db, fmt.Sprint("HELLO ", proto)))
			c.expect(ok, ok)
			c.read()
			null := "$-1\r\n"
			if proto == 3 {
				null = "_\r\n"
			}
			for n := range 50 {
				key, value := fmt.Sprintf("%s:%d", user, i), fmt.Sprint(db, "-", n)
				c.send(encodePipeline("SET "+key+" "+value, "GET "+key, "GET "+user+":none", "ACL WHOAMI"))
				c.expect(ok, bulk(value), null, bulk(user))
				c.doExpectPrefix("-NOPERM ", "GET", "nobodys")
			}
		})
	}
	wg.Wait()
	if n := env.checkSharedPools(); n != 24 {
		t.Errorf("%d pools for 3 users, 4 databases and 2 protocols, want 24", n)
	}
	if st := env.proxy.Stats(); st.Shared > 24+8 {
		t.Errorf("%d shared upstreams, want at most 32", st.Shared)
	}
}

// TestEverySelectReachesRedis checks that Redis validates every SELECT, that SELECT pins no
// session, and that clients that select a new database at the same time share one dial.
func TestEverySelectReachesRedis(t *testing.T) {
	skipUnlessShared(t)
	env, a, _ := newTwoNodeEnv(t)
	var clients []*client
	for range 20 {
		c := env.dial()
		c.doExpect(pong, "PING")
		c.sendCommand("SELECT", "7")
		clients = append(clients, c)
	}
	for i, c := range clients {
		c.expect(ok)
		c.doExpect(ok, "SET", "k", fmt.Sprint(i))
	}
	if got := a.CountCommands("SELECT"); got != len(clients)+1 {
		t.Errorf("the node received %d SELECTs for %d clients, want one each plus one for the dial", got, len(clients))
	}
	if st, pins := env.proxy.Stats(), env.pinCounts(); st.Upstreams > 3 || len(pins) > 0 {
		t.Errorf("%d upstreams, pins = %v; want at most 3 and no pins", st.Upstreams, pins)
	}
	a.Handle("SELECT", redistest.Error("ERR DB index is out of range"))
	for _, db := range []string{"8", "0"} { // database 8 needs a new upstream; database 0 has one
		c := env.dial()
		c.send(encodePipeline("SELECT "+db, "GET k", "SELECT "+db, "GET k"))
		c.expect("-ERR DB index is out of range\r\n", bulk("19"), "-ERR DB index is out of range\r\n", bulk("19"))
	}
	env.checkSharedPools()
}

// TestSelectInFlightDuringFailover checks that no client ends up in the wrong database when a
// SELECT is interrupted by a failover or refused.
func TestSelectInFlightDuringFailover(t *testing.T) {
	env, a, b := newTwoNodeEnv(t)
	c, other := env.dial(), env.dial()
	c.doExpect(pong, "PING")
	other.doExpect(ok, "SELECT", "5")
	a.Handle("SELECT", redistest.Hang)
	c.send(encodePipeline("SELECT 5", "ECHO x"))
	env.awaitCommand(a, "SELECT")
	env.awaitCommand(a, "SELECT")
	env.switchMaster(b.Addr())
	c.expect(ok, bulk("x"))
	env.checkSharedPools()
	b.Handle("SELECT", redistest.Error("NOPERM no"))
	c.doExpectPrefix("-NOPERM ", "SELECT", "0")
	c.doExpect(pong, "PING")
	env.checkSharedPools()
}

// TestSelectInAPipelineKeepsTheOrder checks that each command runs in the database selected at its
// position, whichever upstream that requires.
func TestSelectInAPipelineKeepsTheOrder(t *testing.T) {
	env := newTestEnv(t, startRedis(t).Addr)
	for round := range 3 {
		c := env.dial()
		var cmds, want []string
		for i := range 60 {
			db := i % 4
			cmds = append(cmds, fmt.Sprint("SELECT ", db), fmt.Sprintf("SET k%d %d-%d", db, round, i), fmt.Sprint("GET k", db), fmt.Sprint("EXISTS k", (db+1)%4))
			want = append(want, ok, ok, bulk(fmt.Sprintf("%d-%d", round, i)), integer(0))
		}
		c.send(encodePipeline(cmds...))
		c.expect(want...)
	}
}

// TestHelloSwitchesProtocolMidPipeline checks that commands before HELLO get replies in the old
// protocol, and commands after it in the new one.
func TestHelloSwitchesProtocolMidPipeline(t *testing.T) {
	env := newTestEnv(t, startRedis(t).Addr)
	others := []*client{env.dial(), env.dial()}
	others[1].doExpectPrefix("%7", "HELLO", "3")
	c := env.dial()
	for range 10 {
		c.send(encodePipeline("GET none", "HELLO 3", "GET none", "HELLO 2", "GET none"))
		c.expect("$-1\r\n")
		c.expectPrefix("%7\r\n")
		c.expect("_\r\n")
		c.expectPrefix("*14\r\n")
		c.expect("$-1\r\n")
		others[0].doExpect("$-1\r\n", "GET", "none")
		others[1].doExpect("_\r\n", "GET", "none")
	}
}

// TestUpstreamsAreSharedPerLogin checks that unauthenticated clients get no access and that
// authenticated clients share upstreams only with the same login, whether or not holdfast has its
// own login.
func TestUpstreamsAreSharedPerLogin(t *testing.T) {
	skipUnlessShared(t)
	node := startRedisWithPassword(t, "secret")
	if _, err := node.Do(t.Context(), "ACL", "SETUSER", "alice", "on", ">pw", "~*", "&*", "+@all"); err != nil {
		t.Fatal(err)
	}
	for name, override := range map[string]func(*config.Config){
		"without a holdfast login": func(*config.Config) {},
		"with a holdfast login":    func(cfg *config.Config) { cfg.Redis.Password = "secret" },
	} {
		t.Run(name, func(t *testing.T) {
			env := newTestEnv(t, node.Addr, override)
			var unauthenticated, defaults, alices []*client
			for range 5 {
				unauthenticated, defaults, alices = append(unauthenticated, env.dial()), append(defaults, env.dial()), append(alices, env.dial())
			}
			for range 3 {
				for i := range unauthenticated {
					unauthenticated[i].doExpect("-NOAUTH Authentication required.\r\n", "GET", "k")
					defaults[i].doExpect(ok, "AUTH", "secret")
					defaults[i].doExpect(bulk("default"), "ACL", "WHOAMI")
					alices[i].doExpect(ok, "AUTH", "alice", "pw")
					alices[i].doExpect(bulk("alice"), "ACL", "WHOAMI")
					unauthenticated[i].doExpectPrefix("-WRONGPASS ", "AUTH", "alice", "secret")
					alices[i].doExpectPrefix("-WRONGPASS ", "AUTH", "wrong")
					alices[i].doExpect(bulk("alice"), "ACL", "WHOAMI")
				}
			}
			env.checkSharedPools()
			if st := env.proxy.Stats(); st.Shared > 4 {
				t.Errorf("%d shared upstreams for two logins, want at most 4", st.Shared)
			}
			alices[0].doExpect("+RESET\r\n", "RESET")
			alices[0].doExpect("-NOAUTH Authentication required.\r\n", "GET", "k")
			alices[1].doExpect(bulk("alice"), "ACL", "WHOAMI")
			unauthenticated[0].doExpect("-NOAUTH Authentication required.\r\n", "GET", "k")
		})
	}
}

// TestListenersOfOneMasterDoNotShareLogins checks that holdfast's login, which clients of some
// listeners use, is not available to other clients.
func TestListenersOfOneMasterDoNotShareLogins(t *testing.T) {
	skipUnlessShared(t)
	node := startRedisWithPassword(t, "secret")
	env := newTestEnv(t, node.Addr, func(cfg *config.Config) {
		cfg.Redis.Password = "secret"
		trusted, withOwnPassword := cfg.Listeners[0], cfg.Listeners[0]
		trusted.Trust, withOwnPassword.Password = true, "front"
		cfg.Listeners = append(cfg.Listeners, trusted, withOwnPassword)
	})
	addr := make([]string, 3)
	eventually(t, "all listeners to be bound", func() bool {
		allBound := true
		for i, l := range env.proxy.Stats().Listeners {
			addr[i], allBound = l.Address, allBound && l.Bound
		}
		return allBound
	})
	plain, trusted, withOwnPassword := dialTo(t, addr[0]), dialTo(t, addr[1]), dialTo(t, addr[2])
	env.clients = append(env.clients, plain, trusted, withOwnPassword)
	for range 3 {
		trusted.doExpect(ok, "SET", "k", "v")
		plain.doExpect("-NOAUTH Authentication required.\r\n", "GET", "k")
		withOwnPassword.doExpect("-NOAUTH Authentication required.\r\n", "GET", "k")
	}
	withOwnPassword.doExpectPrefix("-WRONGPASS ", "AUTH", "secret")
	withOwnPassword.doExpect(ok, "AUTH", "front")
	withOwnPassword.doExpect(bulk("v"), "GET", "k")
	plain.doExpectPrefix("-WRONGPASS ", "AUTH", "front")
	plain.doExpect(ok, "AUTH", "secret")
	plain.doExpect(bulk("v"), "GET", "k")
	env.checkSharedPools()
}

// TestUnauthenticatedLimitsDoNotAffectOthers covers an unauthenticated client that sends a command
// over Redis's size limit. Redis closes that connection, so no other client may be using it.
func TestUnauthenticatedLimitsDoNotAffectOthers(t *testing.T) {
	skipUnlessShared(t)
	node := startRedisWithPassword(t, "secret")
	env := newTestEnv(t, node.Addr)
	loggedIn, reset := env.dial(), env.dial()
	loggedIn.doExpect(ok, "AUTH", "secret")
	loggedIn.doExpect(pong, "PING")
	reset.doExpect(ok, "AUTH", "secret")
	reset.doExpect("+RESET\r\n", "RESET")
	var bystanders []*client
	for range 5 {
		c := env.dial()
		c.doExpect("-NOAUTH Authentication required.\r\n", "GET", "k")
		bystanders = append(bystanders, c)
	}
	offender := env.dial()
	offender.send(encodePipeline("MGET 1 2 3 4 5 6 7 8 9 10 11 12"))
	offender.read()
	for _, c := range append(bystanders, reset) {
		c.doExpect("-NOAUTH Authentication required.\r\n", "GET", "k")
	}
	loggedIn.doExpect(pong, "PING")
	if st := env.counters(); st.Refused["uncertain"] > 0 || st.Closed["client"] > 0 {
		t.Errorf("counters = %+v, want no uncertain commands or closed clients", st)
	}
}

// TestDisconnectWhileDialingLeaksNoUpstream checks that an upstream dialed for a client that has
// disconnected is retained no longer than any other unused upstream.
func TestDisconnectWhileDialingLeaksNoUpstream(t *testing.T) {
	skipUnlessShared(t)
	env, a, _ := newTwoNodeEnv(t)
	env.dial().doExpect(ok, "SET", "k", "v")
	c := env.dial()
	c.doExpect(ok, "SELECT", "5")
	env.runOnLoop(env.proxy.loops[0], func(l *loop) { l.pruneSpares(l.backends[0], true) })
	gate := env.gateCommand(a, "SELECT", redistest.OK)
	env.awaitCommand(a, "SELECT") // the earlier SELECT
	c.send(encodeCommand("GET k"))
	env.awaitCommand(a, "SELECT")
	c.reset()
	eventually(t, "the client to be closed", func() bool { return env.proxy.Stats().Clients == 1 })
	gate.open()
	eventually(t, "the unused upstream to leave the pool", func() bool {
		idle := 0
		env.forEachSharedUpstream(func(u *upstream) {
			if len(u.shared.members) == 0 {
				idle++
			}
		})
		return idle == 0 && env.activeDials() == 0
	})
	if n := env.checkSharedPools(); n != 1 {
		t.Errorf("%d pools for one client, want 1", n)
	}
}
