package proxy

import (
	"bytes"
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/suite"
	"holdfast/sentinel"
)

// newAccessEnv starts a master and a replica with the same users, and the key k. app may not run
// ACL LIST, and neither may limited, which is meant for holdfast.
func newAccessEnv(t *testing.T, kind string, overrides ...func(*config.Config)) replicaEnv {
	users := "--user app on >pass ~* +@all -acl --user limited on >pass ~* +@all -acl"
	return newReplicaEnv(t, kind, redistest.Options{Replicas: 1, Password: "secret", Args: strings.Fields(users)},
		append([]func(*config.Config){func(cfg *config.Config) {
			cfg.Redis.Password, cfg.Limits.Loops, cfg.Hold.MaxWait = "secret", 2, config.Duration(testTimeout)
		}}, overrides...)...)
}

var ownLogins = map[string]func(*config.Config){
	"all rights":  func(*config.Config) {},
	"no ACL LIST": func(cfg *config.Config) { cfg.Redis.Username, cfg.Redis.Password = "limited", "pass" },
	"no login":    func(cfg *config.Config) { cfg.Redis.Password = "" },
}

// dialReaderAs returns a client that has logged in, and has read k from a replica.
func (env replicaEnv) dialReaderAs(login ...string) *client {
	env.t.Helper()
	a := env.dial()
	a.doExpect(ok, append([]string{"AUTH"}, login...)...)
	env.awaitReplicaReads(3, func() { a.doExpect(bulk("v"), "GET", "k") })
	return a
}

// getsValue reports whether GET k returns the value, and not an error or a close.
func getsValue(a *client) bool {
	_ = a.nc.SetWriteDeadline(time.Now().Add(testTimeout))
	_, _ = a.nc.Write([]byte(encodeCommand("GET k")))
	reply, err := a.tryRead()
	if errors.Is(err, os.ErrDeadlineExceeded) {
		a.t.Fatal("GET k got no reply")
	}
	return reply == bulk("v")
}

// expectNoValue reads k for a while, because replicas may be used again after a pause.
func expectNoValue(t *testing.T, clients ...*client) {
	t.Helper()
	for range 10 {
		for i, a := range clients {
			if getsValue(a) {
				t.Fatalf("client %d has read a key that the master refuses it", i)
			}
		}
		time.Sleep(10 * time.Millisecond)
	}
}

func (env replicaEnv) killMasterAndWait() {
	env.cluster.Nodes[0].Kill()
	env.waitForView("without a master", func(v *sentinel.View) bool { return !v.Serving() })
	env.waitForViewApplied()
}

func TestUserChangeAppliesToNextReplicaRead(t *testing.T) {
	suite.Slow(t)
	changes := [][]string{
		{"ACL SETUSER app resetkeys ~pub:*"},
		{"PING", "acl setuser app -get", "PING"},
		{"MULTI", "ACL SETUSER app resetkeys %W~* (+get ~pub:*)", "EXEC"},
		{"ACL SETUSER app resetkeys >" + strings.Repeat("x", 2<<20)},
		{"ACL DELUSER app"},
	}
	for name, login := range ownLogins {
		for _, consistency := range []config.Consistency{config.BySession, config.Strong, config.Eventual} {
			t.Run(name+"/"+string(consistency), func(t *testing.T) {
				env := newAccessEnv(t, "session", login, func(cfg *config.Config) {
					cfg.Listeners = append(cfg.Listeners, cfg.Listeners[0])
					cfg.Listeners[0].Consistency, cfg.Listeners[1].Reads = consistency, config.FromMaster
				})
				admin := dialTo(t, env.proxy.Stats().Listeners[1].Address)
				admin.doExpect(ok, "AUTH", "secret")
				for _, change := range changes {
					admin.doExpect(ok, strings.Fields("ACL SETUSER app reset on >pass ~* +@all -acl")...)
					a, b := env.dialReaderAs("app", "pass"), env.dialReaderAs("app", "pass")
					admin.send(encodePipeline(change...))
					for range change {
						admin.read()
					}
					expectNoValue(t, a, b)
					late := env.dial()
					late.do("AUTH", "app", "pass")
					expectNoValue(t, late)
				}
			})
		}
	}
}

// TestUnseenUserChangeAppliesToNextReplicaRead covers changes through holdfast that this process does
// not parse.
func TestUnseenUserChangeAppliesToNextReplicaRead(t *testing.T) {
	suite.Slow(t)
	skipIfTLS(t)
	for _, kind := range []string{"session", "eventual"} {
		for _, way := range []string{"tunnel", "during a reload", "after a reload"} {
			t.Run(kind+"/"+way, func(t *testing.T) {
				env := newAccessEnv(t, kind, func(cfg *config.Config) {
					cfg.Listeners = append(cfg.Listeners, cfg.Listeners[0])
					cfg.Listeners[1].Reads, cfg.Listeners[1].Mode = config.FromMaster, config.Tunnel
				})
				a := env.dialReaderAs("app", "pass")
				addr, endOverlap := env.proxy.Stats().Listeners[1].Address, func() {}
				if way != "tunnel" {
					addr, endOverlap = env.cluster.Nodes[0].Addr, env.proxy.BeginOverlap()
				}
				admin := dialTo(t, addr)
				admin.doExpect(ok, "AUTH", "secret")
				admin.doExpect(ok, "ACL", "SETUSER", "app", "resetkeys")
				if way == "after a reload" {
					endOverlap()
				}
				expectNoValue(t, a)
			})
		}
	}
}

func TestDirectUserChangeAppliesToReplicaReads(t *testing.T) {
	suite.Slow(t)
	for name, login := range ownLogins {
		t.Run(name, func(t *testing.T) {
			env := newAccessEnv(t, "eventual", login)
			a := env.dialReaderAs("app", "pass")
			env.doOnNode(env.cluster.Nodes[0], "ACL", "SETUSER", "app", "resetkeys", "~pub:*")
			eventually(t, "the read to be refused", func() bool { return !getsValue(a) })
			expectNoValue(t, a)
			env.killMasterAndWait()
			a.sendCommand("GET", "k")
			a.expectNoReply(300 * time.Millisecond)
			a.close()
		})
	}
}

func TestListenerLoginLosesReplicaReads(t *testing.T) {
	for _, name := range []string{"password", "trust"} {
		t.Run(name, func(t *testing.T) {
			env := newAccessEnv(t, "eventual", func(cfg *config.Config) {
				if cfg.Listeners[0].Trust = name == "trust"; name == "password" {
					cfg.Listeners[0].Password = "front"
				}
			})
			a := env.dial()
			if name == "password" {
				a.doExpect(ok, "AUTH", "front")
			}
			env.awaitReadsOfNewKeys(a)
			a.doExpect(ok, "ACL", "SETUSER", "default", "resetkeys")
			expectNoValue(t, a)
		})
	}
}

// awaitReadsOfNewKeys waits until replicas answer reads that the master has never seen.
func (env *testEnv) awaitReadsOfNewKeys(a *client) {
	env.t.Helper()
	env.awaitReplicaReads(5, func() { a.doExpect("$-1\r\n", "GET", time.Now().String()) })
}

func TestUsersAreListedWithClientLogin(t *testing.T) {
	env := newAccessEnv(t, "session", ownLogins["no login"])
	a := env.dialReaderAs("app", "pass")
	env.awaitReadsOfNewKeys(env.dialReaderAs("secret"))
	env.awaitReadsOfNewKeys(a)
}

func TestUsersAreListedWithTopLevelLogin(t *testing.T) {
	env := newAccessEnv(t, "session", func(cfg *config.Config) { cfg.Listeners[0].Redis = config.Login{Username: "limited", Password: "pass"} })
	env.awaitReadsOfNewKeys(env.dialReaderAs("app", "pass"))
}

func TestLogNamesRightForReplicaReads(t *testing.T) {
	env := newAccessEnv(t, "session", ownLogins["no ACL LIST"], func(cfg *config.Config) { cfg.Limits.Loops = 1 })
	var log bytes.Buffer
	env.runOnLoop(env.proxy.loops[0], func(l *loop) { l.log = zerolog.New(&log) })
	env.dialReaderAs("app", "pass")
	env.runOnLoop(env.proxy.loops[0], func(*loop) {
		if !strings.Contains(log.String(), "+acl|list") {
			t.Errorf("the log does not name the missing right: %s", &log)
		}
	})
}

func TestRestartedReplicaDoesNotRestoreRights(t *testing.T) {
	env := newAccessEnv(t, "eventual")
	a := env.dialReaderAs("app", "pass")
	for _, n := range env.cluster.Nodes {
		env.doOnNode(n, "ACL", "SETUSER", "app", "resetkeys", "~??*")
	}
	env.dialReaderAs("secret").doExpect(ok, "ACL", "SETUSER", "app", "on")
	env.awaitReadsOfNewKeys(a)
	must(t, env.cluster.Nodes[1].Restart(t.Context(), redistest.KeepData))
	defer env.cluster.Nodes[1].Kill()
	env.awaitReplicaReads(1, func() {
		a.doExpectPrefix("-NOPERM", "GET", "k")
		a.doExpect("$-1\r\n", "GET", "none")
	})
	expectNoValue(t, a)
}

func TestNewMasterDecidesOnReplicaReads(t *testing.T) {
	env := newAccessEnv(t, "eventual")
	old, promoted := env.cluster.Nodes[0], env.cluster.Nodes[1]
	a := env.dialReaderAs("app", "pass")
	env.doOnNode(promoted, "ACL", "SETUSER", "app", "resetkeys")
	env.doOnNode(promoted, "REPLICAOF", "NO", "ONE")
	makeReplicaOf(t, old, promoted.Addr)
	env.switchMaster(promoted.Addr)
	env.announceReplicas(promoted, old)
	env.dialReaderAs("secret")
	expectNoValue(t, a)
}

func TestRestrictedUserReadsWithoutMaster(t *testing.T) {
	env := newAccessEnv(t, "eventual")
	a := env.dialReaderAs("app", "pass")
	env.awaitReadsOfNewKeys(a)
	env.killMasterAndWait()
	time.Sleep(2500 * time.Millisecond) // longer than the users of a running master are valid
	a.doExpect(integer(1), "STRLEN", "k")
}

func TestOpenReplicaDoesNotAdmitClientsWithoutLogin(t *testing.T) {
	env := newAccessEnv(t, "eventual", func(cfg *config.Config) {
		cfg.Redis.Password, cfg.Listeners[0].Redis.Password = "", "secret"
	})
	env.doOnNode(env.cluster.Nodes[1], "CONFIG", "SET", "requirepass", "")
	env.dialReaderAs("app", "pass")
	expectNoValue(t, env.dial())
	env.killMasterAndWait()
	a := env.dial()
	a.sendCommand("GET", "k")
	a.expectNoReply(500 * time.Millisecond)
	a.close()
}

func TestRequirepassAppliesToReplicaReadsInOutage(t *testing.T) {
	env := newReplicaEnv(t, "eventual", redistest.Options{Replicas: 1})
	env.dialReplicaReader().doExpect(ok, "CONFIG", "SET", "requirepass", "secret")
	env.killMasterAndWait()
	env.dial().doExpectPrefix("-MASTERDOWN", "GET", "k")
}

// TestRewrittenCallNeedsItsOwnRight covers FCALL, which a replica gets as FCALL_RO.
func TestRewrittenCallNeedsItsOwnRight(t *testing.T) {
	env := newAccessEnv(t, "session")
	env.doOnNode(env.cluster.Nodes[1], "ACL", "SETUSER", "app", "-fcall")
	admin := env.dialReaderAs("secret")
	admin.doExpect(ok, "ACL", "SETUSER", "app", "-fcall")
	admin.doExpect(bulk("lib"), "FUNCTION", "LOAD", "#!lua name=lib\nredis.register_function{function_name='f', callback=function() return 1 end, flags={'no-writes'}}")
	a := env.dialReaderAs("app", "pass")
	env.awaitReplicaReads(3, func() { a.doExpect(integer(1), "FCALL_RO", "f", "0") })
	a.doExpectPrefix("-NOPERM", "FCALL", "f", "0")
}
