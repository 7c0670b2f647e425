package proxy

import (
	"strings"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/redistest"
)

// replicaListeners are the listeners whose clients replicas answer.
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

// replicaWorld is a proxy in front of a cluster in which every node has the key k.
type replicaWorld struct {
	*world
	c *redistest.Cluster
}

func newReplicaWorld(t *testing.T, kind string, o redistest.Options, changes ...func(*config.Config)) replicaWorld {
	t.Helper()
	c := redistest.New(t, o)
	w := replicaWorld{newWorld(t, c.Nodes[0].Addr, append([]func(*config.Config){func(cfg *config.Config) {
		replicaListeners[kind](&cfg.Listeners[0])
		cfg.Hold.MaxWait = config.Duration(200 * time.Millisecond)
	}}, changes...)...), c}
	w.do(c.Nodes[0], "SET", "k", "v")
	for _, n := range c.Nodes[1:] {
		eventually(t, "the replica to have the key", func() bool { return w.do(n, "EXISTS", "k") == int64(1) })
	}
	w.follow(c.Nodes[0], c.Nodes[1:]...)
	if w.cfg.Listeners[0].Role == config.RoleReplica {
		w.deputy(c, func(*redistest.Node) bool { return true })
	}
	return w
}

// connect returns a new client. A tunnel passes the nodes' TLS through.
func (w replicaWorld) connect() *client {
	if secured && w.cfg.Listeners[0].Mode == config.Tunnel {
		w.t.Skip("the test's client does not speak TLS through a tunnel")
	}
	return w.dial()
}

// get returns the reply to GET k, or "" if the client is closed. Any reply but the value or
// holdfast's -MASTERDOWN fails the test.
func (w replicaWorld) get(a *client) string {
	w.t.Helper()
	a.nc.Write([]byte(line("GET k"))) // a tunnel may be closed already
	reply, err := a.next()
	if err != nil && w.cfg.Listeners[0].Mode == config.Tunnel {
		return ""
	}
	if reply != bulk("v") && !strings.HasPrefix(reply, "-MASTERDOWN no ") {
		w.t.Fatalf("GET k is answered with %q, %v", reply, err)
	}
	return reply
}

// answeredByReplica returns a client that a replica has answered.
func (w replicaWorld) answeredByReplica() *client {
	w.t.Helper()
	a := w.connect()
	before, _ := w.readAt()
	eventually(w.t, "a replica to answer", func() bool {
		reply := w.get(a)
		if reply == "" {
			a = w.connect()
		}
		n, _ := w.readAt()
		return reply == bulk("v") && (n > before || !readsReplicas(w.cfg.Listeners[0]))
	})
	return a
}

// readOn reads on an old and on new connections for longer than holdfast needs to reconnect.
func (w replicaWorld) readOn(a *client) {
	w.t.Helper()
	for end := time.Now().Add(2 * maxBackoff); time.Now().Before(end); time.Sleep(20 * time.Millisecond) {
		w.get(a)
		b := w.connect()
		w.get(b)
		b.close()
	}
}

// refuseCopies makes replicas that need a full copy wait for it.
func (w replicaWorld) refuseCopies() {
	w.do(w.c.Nodes[0], "CONFIG", "SET", "repl-diskless-sync", "yes", "repl-diskless-sync-delay", "1000")
}

func (w replicaWorld) allowCopies() {
	w.do(w.c.Nodes[0], "CONFIG", "SET", "repl-diskless-sync-delay", "0")
}

// TestEmptyReplicaAnswersNobody from the moment of its restart, and serves again after its copy.
func TestEmptyReplicaAnswersNobody(t *testing.T) { restartEmpty(t, "shared", "dedicated", "tunnel") }

// TestEmptyReplicaAnswersNoBatch is the same for listeners that spread reads over replicas.
func TestEmptyReplicaAnswersNoBatch(t *testing.T) { restartEmpty(t, "spread", "session", "eventual") }

func restartEmpty(t *testing.T, kinds ...string) {
	for _, kind := range kinds {
		t.Run(kind, func(t *testing.T) {
			w := newReplicaWorld(t, kind, redistest.Options{Replicas: 1})
			a := w.answeredByReplica()
			w.refuseCopies()
			must(t, w.c.Nodes[1].Restart(t.Context(), redistest.WipeData))
			defer w.c.Nodes[1].Kill()
			w.readOn(a)
			if kind == "shared" || kind == "eventual" {
				w.allowCopies()
				w.answeredByReplica()
			}
		})
	}
}

// TestEmptyReplicaIsFoundWithEitherLogin: holdfast may have no login, or the client's user no +info.
func TestEmptyReplicaIsFoundWithEitherLogin(t *testing.T) {
	for name, kind := range map[string]string{"client": "dedicated", "holdfast": "eventual"} {
		t.Run(name, func(t *testing.T) {
			o := redistest.Options{Replicas: 1, Password: "secret", Args: []string{"--user", "app", "on", ">pass", "~*", "+@all", "-info"}}
			login := []string{"AUTH", "secret"}
			w := newReplicaWorld(t, kind, o, func(cfg *config.Config) {
				if name == "holdfast" {
					cfg.Redis.Password, login = "secret", []string{"AUTH", "app", "pass"}
				}
			})
			a := w.dial()
			a.want(ok, login...)
			eventually(t, "a replica to answer", func() bool {
				a.want(bulk("v"), "GET", "k")
				n, _ := w.readAt()
				return n > 0 || name == "client"
			})
			w.refuseCopies()
			must(t, w.c.Nodes[1].Restart(t.Context(), redistest.WipeData))
			defer w.c.Nodes[1].Kill()
			for end := time.Now().Add(3 * maxBackoff); time.Now().Before(end); time.Sleep(20 * time.Millisecond) {
				b := w.dial()
				if b.ask(login...) == ok {
					w.get(b)
				}
				w.get(a)
			}
		})
	}
}

// TestReplicaOfAnotherMasterAnswersNobody, although its connections stay open.
func TestReplicaOfAnotherMasterAnswersNobody(t *testing.T) {
	for _, kind := range []string{"shared", "spread", "eventual"} {
		t.Run(kind, func(t *testing.T) {
			other := realRedis(t)
			w := newReplicaWorld(t, kind, redistest.Options{Replicas: 1})
			a := w.answeredByReplica()
			follow(t, w.c.Nodes[1], other.Addr)
			if kind != "eventual" {
				eventually(t, "no replica to serve", func() bool { return !w.group.ReplicaSelector(w.cfg.Listeners[0]).View().Serving() })
			}
			w.readOn(a)
		})
	}
}

// slowLoading makes a node take a millisecond for each key that it loads, and answer in between.
var slowLoading = []string{"--enable-debug-command", "yes", "--rdbcompression", "no", "--key-load-delay", "1000",
	"--loading-process-events-interval-bytes", "1024"}

// beginCopy returns when the replica loads a full copy, which takes half a minute.
func (w replicaWorld) beginCopy(replica *redistest.Node) {
	w.t.Helper()
	w.do(w.c.Nodes[0], "DEBUG", "POPULATE", "30000", "ballast", "64")
	host, port, _ := strings.Cut(w.c.Nodes[0].Addr, ":")
	w.do(replica, "REPLICAOF", "NO", "ONE")
	w.do(replica, "REPLICAOF", host, port)
	eventually(w.t, "the replica to load", func() bool {
		info, err := replica.Info(w.ctx, "persistence")
		return err == nil && info["loading"] == "1"
	})
	began := time.Now()
	eventually(w.t, "the master to report it as linked", func() bool {
		return w.group.Stats().Masters[0].Affirmed.After(began) && countLinkedReplicas(w.tracker.View()) == len(w.c.Nodes)-1
	})
}

// TestLoadingReplicaIsReplaced by the one that is not loading.
func TestLoadingReplicaIsReplaced(t *testing.T) {
	for _, kind := range []string{"shared", "dedicated"} {
		t.Run(kind, func(t *testing.T) {
			w := newReplicaWorld(t, kind, redistest.Options{Replicas: 2, Args: slowLoading}, func(cfg *config.Config) {
				cfg.Hold.MaxWait = config.Duration(patience)
			})
			a := w.answeredByReplica()
			loading := w.deputy(w.c, func(*redistest.Node) bool { return true })
			w.beginCopy(loading)
			a.want(bulk("v"), "GET", "k")
			if v := w.group.ReplicaSelector(w.cfg.Listeners[0]).View(); v.Master == loading.Addr {
				t.Errorf("the loading replica serves: %+v", v)
			}
		})
	}
}

// TestStaleReplicaKeepsServing without its master, also after a restart from its own RDB file.
func TestStaleReplicaKeepsServing(t *testing.T) {
	for _, kind := range []string{"shared", "eventual"} {
		t.Run(kind, func(t *testing.T) {
			w := newReplicaWorld(t, kind, redistest.Options{Replicas: 1})
			a := w.answeredByReplica()
			w.c.Nodes[0].Kill()
			eventually(t, "the master to be missed", func() bool { return !w.tracker.View().Serving() })
			a.want(bulk("v"), "GET", "k")
			must(t, w.c.Nodes[1].Restart(t.Context(), redistest.KeepData))
			defer w.c.Nodes[1].Kill()
			eventually(t, "the replica to answer", func() bool { return w.get(a) == bulk("v") })
		})
	}
}
