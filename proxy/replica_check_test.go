package proxy

import (
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
	"holdfast/sentinel"
)

// replicaListeners configures each kind of listener that sends reads to replicas. The first four
// have role: replica. "session" and "eventual" send writes to the master, and reads to replicas
// with that consistency.
var replicaListeners = map[string]func(*config.Listener){
	"shared":    func(l *config.Listener) { l.Role, l.Mode = config.RoleReplica, config.Shared },
	"dedicated": func(l *config.Listener) { l.Role, l.Mode = config.RoleReplica, config.Dedicated },
	"spread": func(l *config.Listener) {
		l.Role, l.Mode, l.Consistency = config.RoleReplica, config.Shared, config.Eventual
	},
	"tunnel": func(l *config.Listener) {
		l.Role, l.Mode, l.TLS = config.RoleReplica, config.Tunnel, config.ServerTLS{}
	},
	"session": func(l *config.Listener) { l.Reads, l.Mode = config.FromReplicas, config.Shared },
	"eventual": func(l *config.Listener) {
		l.Reads, l.Mode, l.Consistency = config.FromReplicas, config.Shared, config.Eventual
	},
}

// replicaEnv is a proxy in front of a cluster in which every node has the key k with the value v.
type replicaEnv struct {
	*testEnv
	cluster *redistest.Cluster
}

// newReplicaEnv starts a cluster and a proxy whose listener is replicaListeners[kind].
func newReplicaEnv(t *testing.T, kind string, opts redistest.Options, overrides ...func(*config.Config)) replicaEnv {
	t.Helper()
	c := redistest.New(t, opts)
	env := replicaEnv{newTestEnv(t, c.Nodes[0].Addr, append([]func(*config.Config){func(cfg *config.Config) {
		replicaListeners[kind](&cfg.Listeners[0])
		cfg.Hold.MaxWait = config.Duration(200 * time.Millisecond)
	}}, overrides...)...), c}
	env.doOnNode(c.Nodes[0], "SET", "k", "v")
	for _, n := range c.Nodes[1:] {
		eventually(t, "the replica to have the key", func() bool { return env.doOnNode(n, "EXISTS", "k") == int64(1) })
	}
	env.announceReplicas(c.Nodes[0], c.Nodes[1:]...)
	if env.cfg.Listeners[0].Role == config.RoleReplica {
		env.waitForServingReplica(c, func(*redistest.Node) bool { return true })
	}
	return env
}

// dialOrSkip returns a new client. It skips the test for a tunnel when the nodes use TLS.
func (env replicaEnv) dialOrSkip() *client {
	if tlsEverywhere && env.cfg.Listeners[0].Mode == config.Tunnel {
		env.t.Skip("the test's client does not speak TLS through a tunnel")
	}
	return env.dial()
}

// checkedGet returns the reply to GET k, or "" if the client is closed. Any reply but the value or
// holdfast's -MASTERDOWN fails the test.
func (env replicaEnv) checkedGet(a *client) string {
	env.t.Helper()
	a.nc.Write([]byte(encodeCommand("GET k"))) // a tunnel may be closed already
	reply, err := a.tryRead()
	if err != nil && env.cfg.Listeners[0].Mode == config.Tunnel {
		return ""
	}
	if reply != bulk("v") && !strings.HasPrefix(reply, "-MASTERDOWN no ") {
		env.t.Fatalf("GET k = %q, %v; want the value or -MASTERDOWN", reply, err)
	}
	return reply
}

// dialReplicaReader returns a client that has received a reply from a replica.
func (env replicaEnv) dialReplicaReader() *client {
	env.t.Helper()
	a := env.dialOrSkip()
	before, _ := env.replicaReadCounts()
	eventually(env.t, "a replica to answer", func() bool {
		reply := env.checkedGet(a)
		if reply == "" {
			a = env.dialOrSkip()
		}
		n, _ := env.replicaReadCounts()
		return reply == bulk("v") && (n > before || !readsReplicas(env.cfg.Listeners[0]))
	})
	return a
}

// keepReading reads on a and on new connections for longer than holdfast needs to reconnect.
func (env replicaEnv) keepReading(a *client) {
	env.t.Helper()
	for deadline := time.Now().Add(2 * maxBackoff); time.Now().Before(deadline); time.Sleep(20 * time.Millisecond) {
		env.checkedGet(a)
		b := env.dialOrSkip()
		env.checkedGet(b)
		b.close()
	}
}

// delayFullSync makes the master postpone full synchronizations.
func (env replicaEnv) delayFullSync() {
	env.doOnNode(env.cluster.Nodes[0], "CONFIG", "SET", "repl-diskless-sync", "yes", "repl-diskless-sync-delay", "1000")
}

// TestEmptyReplicaIsDetectedWithEitherLogin covers two setups: holdfast has no login, or the
// client's user may not run INFO.
func TestEmptyReplicaIsDetectedWithEitherLogin(t *testing.T) {
	for name, kind := range map[string]string{"client": "dedicated", "holdfast": "eventual"} {
		t.Run(name, func(t *testing.T) {
			opts := redistest.Options{Replicas: 1, Password: "secret", Args: []string{"--user", "app", "on", ">pass", "~*", "+@all", "-info"}}
			login := []string{"AUTH", "secret"}
			env := newReplicaEnv(t, kind, opts, func(cfg *config.Config) {
				if name == "holdfast" {
					cfg.Redis.Password, login = "secret", []string{"AUTH", "app", "pass"}
				}
			})
			a := env.dial()
			a.doExpect(ok, login...)
			eventually(t, "a replica to answer", func() bool {
				a.doExpect(bulk("v"), "GET", "k")
				n, _ := env.replicaReadCounts()
				return n > 0 || name == "client"
			})
			env.delayFullSync()
			must(t, env.cluster.Nodes[1].Restart(t.Context(), redistest.WipeData))
			defer env.cluster.Nodes[1].Kill()
			for deadline := time.Now().Add(3 * maxBackoff); time.Now().Before(deadline); time.Sleep(20 * time.Millisecond) {
				b := env.dial()
				if b.do(login...) == ok {
					env.checkedGet(b)
				}
				env.checkedGet(a)
			}
		})
	}
}

// slowLoadingArgs makes a node take a millisecond to load each key, and reply to clients while it
// loads.
var slowLoadingArgs = []string{"--enable-debug-command", "yes", "--rdbcompression", "no", "--key-load-delay", "1000",
	"--loading-process-events-interval-bytes", "1024"}

// startFullSync starts a full synchronization that takes half a minute, and returns once the
// replica is loading.
func (env replicaEnv) startFullSync(replica *redistest.Node) {
	env.t.Helper()
	env.doOnNode(env.cluster.Nodes[0], "DEBUG", "POPULATE", "30000", "ballast", "64")
	host, port, _ := strings.Cut(env.cluster.Nodes[0].Addr, ":")
	env.doOnNode(replica, "REPLICAOF", "NO", "ONE")
	env.doOnNode(replica, "REPLICAOF", host, port)
	eventually(env.t, "the replica to load", func() bool {
		info, err := replica.Info(env.ctx, "persistence")
		return err == nil && info["loading"] == "1"
	})
	startedAt := time.Now()
	eventually(env.t, "the master to report the replica as connected", func() bool {
		return env.group.Stats().Masters[0].Affirmed.After(startedAt) &&
			!slices.ContainsFunc(env.tracker.View().Replicas(), func(r sentinel.Replica) bool { return r.Sync != "online" })
	})
}

// TestLoadingReplicaIsReplaced checks that clients move from a loading replica to another one.
func TestLoadingReplicaIsReplaced(t *testing.T) {
	for _, kind := range []string{"shared", "dedicated"} {
		t.Run(kind, func(t *testing.T) {
			env := newReplicaEnv(t, kind, redistest.Options{Replicas: 2, Args: slowLoadingArgs}, func(cfg *config.Config) {
				cfg.Hold.MaxWait = config.Duration(testTimeout)
			})
			a := env.dialReplicaReader()
			loading := env.waitForServingReplica(env.cluster, func(*redistest.Node) bool { return true })
			env.startFullSync(loading)
			a.doExpect(bulk("v"), "GET", "k")
			if v := env.group.ReplicaSelector(env.cfg.Listeners[0]).View(); v.Master == loading.Addr {
				t.Errorf("the loading replica is still selected: %+v", v)
			}
		})
	}
}

// TestStaleReplicaKeepsServing checks that a replica serves reads without its master, even after a
// restart from its own RDB file.
func TestStaleReplicaKeepsServing(t *testing.T) {
	for _, kind := range []string{"shared", "eventual"} {
		t.Run(kind, func(t *testing.T) {
			env := newReplicaEnv(t, kind, redistest.Options{Replicas: 1})
			a := env.dialReplicaReader()
			env.cluster.Nodes[0].Kill()
			eventually(t, "the View to stop serving", func() bool { return !env.tracker.View().Serving() })
			a.doExpect(bulk("v"), "GET", "k")
			must(t, env.cluster.Nodes[1].Restart(t.Context(), redistest.KeepData))
			defer env.cluster.Nodes[1].Kill()
			eventually(t, "the replica to answer", func() bool { return env.checkedGet(a) == bulk("v") })
		})
	}
}
