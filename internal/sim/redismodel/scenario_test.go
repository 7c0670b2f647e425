package redismodel

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"holdfast/internal/testkit/respclient"
)

// scene runs a scenario in one world, and records what must be the same in the other.
type scene struct {
	world
	t      *testing.T
	lines  []string
	admins map[int]wire
	ids    []string // replication ids in the order of their appearance
}

func (s *scene) note(format string, args ...any) {
	s.lines = append(s.lines, fmt.Sprintf(format, args...))
}

// run sends commands in one write, and records a frame for each.
func (s *scene) run(c wire, commands ...string) {
	s.post(c, commands...)
	for _, command := range commands {
		s.note("%.40s -> %q", command, c.next())
	}
}

// post sends commands. In them, <0>, <1> and <2> are the addresses of nodes.
func (s *scene) post(c wire, commands ...string) {
	commands = slices.Clone(commands)
	for i, command := range commands {
		if before, node, ok := strings.Cut(command, "<"); ok {
			commands[i] = before + strings.Replace(s.addr(int(node[0]-'0')), ":", " ", 1)
		}
	}
	c.send(requests(commands...))
}

// read records the next frames.
func (s *scene) read(c wire, frames int) {
	for range frames {
		s.note("%q", c.next())
	}
}

// admin returns a connection to a node that it has answered on.
func (s *scene) admin(node int) wire {
	for s.admins[node] == nil || do(s.admins[node], "ECHO", "x") == closed {
		s.admins[node] = s.dial(node)
	}
	return s.admins[node]
}

// settle returns when a node has read what was sent to it.
func (s *scene) settle(node int) { do(s.admin(node), "ECHO", "x") }

func (s *scene) info(node int) map[string]string {
	fields := map[string]string{}
	for line := range strings.Lines(respclient.Decode(do(s.admin(node), "INFO")).Text) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), ":")
		fields[name] = value
	}
	return fields
}

func (s *scene) number(node int, field string) int64 {
	n, _ := strconv.ParseInt(s.info(node)[field], 10, 64)
	return n
}

func (s *scene) until(what string, done func() bool) {
	for deadline := time.Now().Add(patience); !done(); s.pause() {
		if time.Now().After(deadline) {
			s.t.Errorf("%T: timed out waiting for %s", s.world, what)
			return
		}
	}
}

func (s *scene) awaitField(node int, field, value string) {
	s.until(field+":"+value, func() bool { return s.info(node)[field] == value })
}

// awaitSync waits until a replica has everything from a master, and the master knows that.
func (s *scene) awaitSync(replica, master int) {
	s.until("a sync", func() bool {
		r, m := s.info(replica), s.info(master)
		return r["master_link_status"] == "up" && r["master_replid"] == m["master_replid"] &&
			r["slave_repl_offset"] == m["master_repl_offset"] && !strings.Contains(m["slave0"]+m["slave1"], "_b")
	})
}

// describe records the state of a node, except offsets, which depend on time.
func (s *scene) describe(node int) {
	info := s.info(node)
	line := fmt.Sprint("node ", node)
	for _, name := range []string{"role", "master_link_status", "master_sync_in_progress", "repl_backlog_active",
		"sync_full", "sync_partial_ok", "sync_partial_err", "loading", "rdb_last_load_keys_loaded", "aof_enabled"} {
		line += " " + name + ":" + info[name]
	}
	for _, name := range []string{"master_replid", "master_replid2"} {
		if !slices.Contains(s.ids, info[name]) {
			s.ids = append(s.ids, info[name])
		}
		line += fmt.Sprintf(" %s:#%d", name, slices.Index(s.ids, info[name]))
	}
	keys, _, _ := strings.Cut(info["db0"], ",")
	s.note("%s %s noPosition:%t neverUp:%t noSecondOffset:%t", line, keys, info["slave_repl_offset"] == "1",
		info["master_link_down_since_seconds"] == "-1", info["second_repl_offset"] == "-1")
}

var scenarios = []struct {
	name  string
	nodes int
	play  func(*scene)
}{
	{"replica", 2, func(s *scene) {
		master, replica, subscriber := s.dial(0), s.dial(1), s.dial(1)
		s.run(subscriber, "SUBSCRIBE c", "SSUBSCRIBE c")
		s.run(master, "SET k 1", "RPUSH l a b", "LPOP l", "SCRIPT LOAD $get", "PUBLISH c x", "SPUBLISH c y", "SELECT 2", "EVAL $set 1 k 2", "WAIT 1 0")
		s.read(subscriber, 2)
		s.run(replica, "GET k", "LRANGE l 0 -1", "SET k 2", "BLPOP l 0", "WAIT 0 0", "EVALSHA $get.sha 1 k", "EVAL $set 1 k 2", "PUBLISH c z",
			"SELECT 2", "EVAL_RO $get 1 k", "WATCH k", "REPLICAOF <0>")
		s.run(master, "MULTI", "INCR k", "INCR k", "EXEC", "WAIT 1 0")
		s.run(replica, "MULTI", "GET k", "EXEC", "GET k")
		s.describe(0)
		s.describe(1)

		s.kill(0)
		s.awaitField(1, "master_link_status", "down")
		s.describe(1)
		s.run(replica, "GET k", "CONFIG SET replica-serve-stale-data no", "GET k", "PING", "SET k 1", "ECHO x")
	}},
	{"promotion", 3, func(s *scene) {
		s.run(s.dial(0), "SET k 1", "WAIT 2 0")
		s.describe(0)
		s.kill(0)
		s.awaitField(1, "master_link_status", "down")
		s.awaitField(2, "master_link_status", "down")
		promoted := choose(s.number(1, "slave_repl_offset") >= s.number(2, "slave_repl_offset"), 1, 2)
		offset, c := s.number(promoted, "slave_repl_offset"), s.dial(promoted)
		s.run(c, "REPLICAOF NO ONE", "INCR k", "WAIT 1 10")
		s.note("continues after %d", s.number(promoted, "second_repl_offset")-offset)
		do(s.dial(3-promoted), slices.Concat([]string{"REPLICAOF"}, strings.Split(s.addr(promoted), ":"))...)
		s.awaitSync(3-promoted, promoted)
		s.note("the other continues after %d", s.number(3-promoted, "second_repl_offset")-offset)
		s.run(c, "INCR k", "WAIT 1 0")
		s.run(s.dial(3-promoted), "GET k")
	}},
	{"demotion", 3, func(s *scene) {
		blocked, waiting, inMulti, watching, old := s.dial(0), s.dial(0), s.dial(0), s.dial(0), s.dial(0)
		s.run(old, "SET k 1", "WAIT 2 0")
		s.run(s.dial(1), "REPLICAOF NO ONE")
		s.awaitField(0, "connected_slaves", "1")
		s.run(old, "SET lost 1", "WAIT 1 0")
		s.run(inMulti, "MULTI", "SET k 2")
		s.run(watching, "WATCH k")
		s.post(blocked, "BLPOP l 0", "PING")
		s.post(waiting, "WAIT 3 0")
		s.settle(0)
		s.run(old, "REPLICAOF <1>")
		s.read(blocked, 2)
		s.read(waiting, 2)
		s.run(inMulti, "EXEC")
		s.awaitSync(0, 1)
		s.awaitSync(2, 0) // now a replica of a replica
		s.run(watching, "MULTI", "EXEC", "GET lost")
		s.run(s.dial(1), "SET k 3")
		s.awaitSync(2, 1)
		s.run(s.dial(2), "GET k", "GET lost")
		for node := range 3 {
			s.describe(node)
		}
	}},
	{"demotion with CLIENT KILL", 2, func(s *scene) {
		blocked, subscriber, old := s.dial(0), s.dial(0), s.dial(0)
		s.run(subscriber, "SUBSCRIBE c")
		s.post(blocked, "BLPOP l 0")
		s.settle(0)
		s.run(s.dial(1), "REPLICAOF NO ONE", "SET k 1")
		s.post(old, "MULTI", "REPLICAOF <1>", "CONFIG REWRITE", "CLIENT KILL TYPE pubsub", "CLIENT KILL TYPE normal", "EXEC")
		s.read(old, 5)
		s.note("%.22q", old.next()) // the last count includes connections of the test cluster
		s.read(blocked, 1)
		s.read(subscriber, 1)
		s.awaitSync(0, 1)
		s.kill(1)
		s.kill(0)
		s.start(0, Empty)
		s.describe(0)
	}},
	{"demotion before the promotion", 3, func(s *scene) {
		old, rights := s.dial(0), s.dial(0)
		s.run(rights, "MULTI", "REPLICAOF <1>", "CONFIG REWRITE", "CLIENT KILL TYPE normal")
		rights.closeWrite()
		s.run(old, "SET k 1", "WAIT 2 0")
		s.awaitSync(1, 0)
		s.run(old, "REPLICAOF <1>", "SET k 2")
		s.awaitField(0, "master_link_status", "up") // each is now a replica of the other
		s.run(s.dial(1), "REPLICAOF NO ONE", "SET k 3")
		s.awaitSync(0, 1)
		s.awaitSync(2, 1)
		s.run(s.dial(2), "GET k")
		for node := range 3 {
			s.describe(node)
		}
	}},
	{"subscription as a lease", 2, func(s *scene) {
		s.kill(0)
		s.awaitField(1, "master_link_status", "down")
		s.run(s.dial(1), "CONFIG SET replica-serve-stale-data no")
		first, second := s.dial(1), s.dial(1)
		s.run(first, "MULTI", "PUBSUB NUMSUB lease", "SUBSCRIBE lease", "EXEC", "PING")
		s.run(second, "MULTI", "PUBSUB NUMSUB lease other", "SUBSCRIBE lease", "EXEC")
		s.run(s.dial(1), "CLIENT KILL TYPE pubsub", "PUBSUB NUMSUB lease", "PUBSUB NUMSUB")
		s.read(first, 1)
	}},
	{"pause of all clients", 2, func(s *scene) {
		c := s.dial(0)
		s.run(c, "SET k 1", "WAIT 1 0", "CLIENT PAUSE 1 NONE")
		s.run(c, "CLIENT KILL TYPE replica", "CLIENT PAUSE 20")
		s.run(c, "SET k 2", "WAIT 1 0")
		s.describe(0)
	}},
	{"restart from a snapshot", 2, func(s *scene) {
		s.run(s.dial(0), "SET k 1", "SCRIPT LOAD $get", "WAIT 1 0")
		s.describe(0)
		before := s.number(0, "master_repl_offset")
		s.save(0)
		s.run(s.dial(0), "SET lost "+strings.Repeat("x", 1<<16), "WAIT 1 0")
		s.kill(0)
		s.start(0, Snapshot)
		s.awaitSync(1, 0)
		after := s.number(0, "second_repl_offset") - before
		s.note("continues the snapshot: %t", after > 0 && after < 1<<16)
		s.describe(0)
		s.describe(1)
		s.run(s.dial(0), "EVALSHA $get.sha 1 k", "REPLICAOF NO ONE")
		s.run(s.dial(1), "GET k", "GET lost", "CONFIG REWRITE")

		s.save(1)
		s.kill(1)
		s.run(s.dial(0), "SET later 1")
		s.start(1, Snapshot)
		s.awaitSync(1, 0)
		s.describe(0)
		s.describe(1)
	}},
	{"empty restart", 2, func(s *scene) {
		s.run(s.dial(0), "SET k 1", "WAIT 1 0")
		s.describe(1)
		s.kill(0)
		s.start(0, Empty)
		s.awaitSync(1, 0)
		s.describe(0)
		s.describe(1)
	}},
	{"WAIT and min-replicas-to-write", 2, func(s *scene) {
		writer := s.dial(0)
		s.run(writer, "CONFIG SET min-replicas-to-write 1", "SET k 1", "WAIT 1 0")
		s.freeze(1)
		s.run(writer, "SET k 2", "WAIT 1 20")
		s.run(s.dial(0), "WAIT 1 20", "PING", "WAIT 1 20", "PUBLISH c x", "WAIT 1 20")
		s.post(writer, "WAIT 1 0")
		s.thaw(1)
		s.read(writer, 1)
		s.run(writer, "MULTI", "SET k 3")
		s.kill(1)
		s.awaitField(0, "connected_slaves", "0")
		s.run(writer, "EXEC", "SET k 4", "EVAL $set 1 k 5", "PUBLISH c x", "GET k")
	}},
	{"WAIT after a pop that blocked", 2, func(s *scene) {
		c := s.dial(0)
		s.run(c, "SET k 1", "WAIT 1 0")
		s.freeze(1)
		s.post(c, "BLPOP l 0", "WAIT 1 20")
		s.settle(0)
		s.run(s.dial(0), "RPUSH l a")
		s.read(c, 2)
		s.thaw(1)
	}},
	{"connections", 1, func(s *scene) {
		c, large := s.dial(0), strings.Repeat("x", 1<<20)
		s.run(c, "BLPOP l 0.02", "SET k "+large)
		s.note("large value: %t", do(c, "GET", "k") == respclient.Bulk(large))
		c.send("PING\r\n\r\nECHO \"a b\"\r\n*1\r\n+PING\r\n")
		s.read(c, 4)

		c = s.dial(0)
		s.post(c, "PING", "BLPOP l 0", "SET behind 1")
		c.closeWrite()
		s.read(c, 2)
		c = s.dial(0)
		s.run(c, "RPUSH l a", "LLEN l", "GET behind", "CLIENT PAUSE 20 WRITE", "LPOP l", "CONFIG SET maxclients 1")
		s.read(s.dial(0), 2)
	}},
	{"busy script", 1, func(s *scene) {
		c, other := s.dial(0), s.dial(0)
		s.run(c, "EVAL $slow 1 k v 1", "GET k")
		s.run(other, "CONFIG SET busy-reply-threshold 10", "MULTI", "GET k")
		probe := s.dial(0)
		s.post(c, "EVAL $slow 1 k v 600000")
		s.until("BUSY", func() bool { return do(probe, "PING") == errBusy })
		s.run(other, "EXEC", "MULTI", "GET k", "DISCARD", "RESET", "INFO")
		s.kill(0)
		s.read(c, 1)
	}},
	{"loading", 2, func(s *scene) {
		master, replica := s.dial(0), s.dial(1)
		s.run(replica, "REPLICAOF NO ONE", "MULTI", "GET k")
		var sets []string
		for i := range 2000 {
			sets = append(sets, fmt.Sprint("SET ", i, " ", SHA(fmt.Sprint(i)), SHA(fmt.Sprint(-i))))
		}
		s.run(master, sets...)
		s.slowDownLoading(1)
		s.run(s.dial(1), "REPLICAOF <0>")
		s.awaitField(1, "loading", "1")
		s.run(replica, "EXEC", "PING", "GET k", "SET k 1", "SELECT 1", "EVAL $get 1 k", "REPLICAOF NO ONE", "PUBLISH c x")
		info := s.info(1)
		s.note("%v", []string{info["master_link_status"], info["master_sync_in_progress"], info["slave_repl_offset"], info["repl_backlog_active"]})
		s.note("%v", respclient.Decode(do(replica, "ROLE")).Elems[3:])
		s.kill(1)
	}},
	{"INFO", 2, func(s *scene) {
		s.run(s.dial(0), "SET k 1", "WAIT 1 0")
		for node := range 2 {
			var names []string
			for line := range strings.Lines(respclient.Decode(do(s.admin(node), "INFO")).Text) {
				if name, _, _ := strings.Cut(strings.TrimSpace(line), ":"); slices.Contains(infoOrder, name) {
					names = append(names, name)
				}
			}
			role := respclient.Decode(do(s.admin(node), "ROLE"))
			s.note("%v", names)
			for _, e := range role.Elems {
				s.note("ROLE %s: %c with %d elements", role.Elems[0].Text, e.Kind, len(e.Elems))
			}
		}
	}},
}

// infoOrder has the lines of INFO whose order holdfast relies on.
var infoOrder = strings.Fields("run_id loading role master_host master_port master_link_status master_sync_in_progress " +
	"slave_repl_offset connected_slaves slave0 master_replid master_replid2 master_repl_offset second_repl_offset db0")

func TestScenarios(t *testing.T) {
	forEachVersion(t, func(t *testing.T, version, server string) {
		for _, scenario := range scenarios {
			t.Run(scenario.name, func(t *testing.T) {
				play := func(w world) []string {
					s := &scene{world: w, t: t, admins: map[int]wire{}, ids: []string{strings.Repeat("0", 40)}}
					scenario.play(s)
					return s.lines
				}
				var model []string
				withModel(t, Options{Version: version}, scenario.nodes, func(w *modelWorld) { model = play(w) })
				real := play(newRealWorld(t, version, server, scenario.nodes))
				for i := range min(len(real), len(model)) {
					if real[i] != model[i] {
						t.Errorf("line %d:\nserver: %s\nmodel:  %s", i, real[i], model[i])
					}
				}
				if len(real) != len(model) {
					t.Errorf("server:\n%s\nmodel:\n%s", strings.Join(real, "\n"), strings.Join(model, "\n"))
				}
			})
		}
	})
}
