package main

import (
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast/doctor"
	"holdfast/health"
	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/suite"
)

// startWithHiddenReplica hides the second of two replicas, and then starts holdfast.
func startWithHiddenReplica(t *testing.T, priority int, lag time.Duration, extraConfig string) (env *switchoverEnv, hidden *redistest.Node) {
	t.Helper()
	suite.Slow(t)
	o := redistest.Options{Replicas: 2, Sentinels: 3, DownAfter: time.Minute, Priorities: []int{100, 100, priority}}
	if lag > 0 {
		o.Lags = []time.Duration{0, 0, lag}
	}
	c := redistest.New(t, o)
	mustDo(t, c.Nodes[2], "CONFIG", "SET", "replica-announced", "no")
	for _, sentinel := range c.Sentinels {
		mustDo(t, sentinel, "SENTINEL", "DEBUG", "info-period", "1000")
	}
	env = &switchoverEnv{c, startProcess(t, c, extraConfig), t, c.Nodes[0]}
	env.awaitReadyz(t, 200, "ready")
	env.awaitStatus(t, "the replica is hidden", func(s health.Status) bool { return len(s.Masters[0].Replicas) == 1 })
	env.wantDryRunPasses()
	return env, c.Nodes[2]
}

func (env *switchoverEnv) wantDryRunPasses() (output string) {
	env.t.Helper()
	code, output := env.switchover("--dry-run")
	if code != exitOK {
		env.t.Fatalf("dry run: exit code %d", code)
	}
	return output
}

// wantRefusal checks that a dry run and a real one both refuse, before they hold any client.
func (env *switchoverEnv) wantRefusal(reason string) {
	env.t.Helper()
	for _, flags := range [][]string{{"--dry-run"}, nil} {
		code, output := env.switchover(flags...)
		if _, failure, _ := strings.Cut(output, "switchover failed"); code != exitFailure || !strings.Contains(failure, reason) || strings.Contains(output, "fenced:") {
			env.t.Fatalf("%v: exit code %d, want a refusal with %q", flags, code, reason)
		}
	}
	env.wantMasterUnchanged()
}

func (env *switchoverEnv) wantPromoted(n *redistest.Node, flags ...string) {
	env.t.Helper()
	code, _ := env.switchover(flags...)
	if role, err := n.Role(env.t.Context()); code != exitOK || role != "master" {
		env.t.Errorf("exit code %d, and %s has role %s (%v)", code, n, role, err)
	}
}

func (env *switchoverEnv) awaitTroubleText(id doctor.ID, text string) {
	env.t.Helper()
	env.awaitStatus(env.t, string(id)+" is reported", func(s health.Status) bool {
		return slices.ContainsFunc(s.Troubles, func(t doctor.Trouble) bool { return t.ID == id && strings.Contains(t.Text, text) })
	})
}

func (env *switchoverEnv) breakLink(n *redistest.Node) {
	env.t.Helper()
	mustDo(env.t, n, "CONFIG", "SET", "masterauth", "wrong")
	mustDo(env.t, n, "CLIENT", "KILL", "TYPE", "master")
}

func (env *switchoverEnv) replicateFrom(n, source *redistest.Node) {
	env.t.Helper()
	host, port, _ := strings.Cut(source.Addr, ":")
	mustDo(env.t, n, "REPLICAOF", host, port)
	env.awaitStatus(env.t, "the replica is linked", func(health.Status) bool {
		info, _ := n.Info(env.t.Context(), "replication")
		return info["master_link_status"] == "up"
	})
}

func TestPreflightCoversLaggingHiddenReplica(t *testing.T) {
	env, hidden := startWithHiddenReplica(t, 50, 300*time.Millisecond, "")
	writer, stop, done := &listWriter{key: "list"}, make(chan struct{}), make(chan struct{})
	go func() {
		defer close(done)
		writer.write(env.address, stop)
	}()
	env.wantPromoted(hidden)
	close(stop)
	<-done
	writer.wantNoWritesLost(t, hidden, true)
}

func TestPreflightRefusesUnlinkedHiddenReplica(t *testing.T) {
	env, hidden := startWithHiddenReplica(t, 50, 0, "")
	env.breakLink(hidden)
	env.wantRefusal("hidden replica " + hidden.Addr + " could be promoted, but its link")
	env.awaitTroubleText("failover-unsafe", hidden.Addr)

	env.process = startProcess(t, env.Cluster, "") // which has never seen that replica
	env.awaitReadyz(t, 200, "ready")
	env.awaitTroubleText("failover-unsafe", "SENTINEL RESET")
	env.wantRefusal("1 replica with replica-announced no")
	for _, sentinel := range env.Sentinels {
		mustDo(t, sentinel, "SENTINEL", "RESET", "mymaster")
	}
	env.wantDryRunPasses()
}

func TestPreflightSkipsHiddenReplicaWithPriority0(t *testing.T) {
	env, hidden := startWithHiddenReplica(t, 0, 0, "")
	env.breakLink(hidden)
	env.wantPromoted(env.Nodes[1])
}

func TestPreflightAcceptsHiddenTarget(t *testing.T) {
	env, hidden := startWithHiddenReplica(t, 200, 0, "")
	env.wantPromoted(hidden, "--to", hidden.Addr)
}

func TestPreflightAllowsRequestWithHiddenReplica(t *testing.T) {
	env, _ := startWithHiddenReplica(t, 50, 0, onCrashRequest)
	c := env.dial(t)
	env.writeReplicated(c, "1", "2")
	mustDo(t, env.oldMaster, "CLIENT", "PAUSE", "60000", "WRITE") // so that the offsets stay equal
	env.oldMaster.Kill()
	c.expect(t, "GET kept", "$1\r\n1")
}

func TestPreflightRefusesAnotherHistoryButNotChain(t *testing.T) {
	suite.Slow(t)
	c := redistest.New(t, redistest.Options{Replicas: 2, Sentinels: 3, DownAfter: time.Minute, FailoverTimeout: 3 * time.Minute, Priorities: []int{100, 100, 50}})
	env := &switchoverEnv{c, startProcess(t, c, ""), t, c.Nodes[0]}
	env.awaitReadyz(t, 200, "ready")
	other := redistest.New(t, redistest.Options{}).Nodes[0]
	env.replicateFrom(c.Nodes[2], other)
	mustDo(t, other, "SET", "for a higher offset", strings.Repeat("x", 1<<20))
	env.wantRefusal("another data set than the master")
	env.awaitTroubleText("replica-unlinked", "refuses a switchover, because this node could be promoted, but it has another data set")
	env.replicateFrom(c.Nodes[2], c.Nodes[1])
	env.wantPromoted(c.Nodes[2])
}

func TestPreflightSkipsDeadReplica(t *testing.T) {
	suite.Slow(t)
	env := startSwitchoverEnv(t, "")
	env.Nodes[2].Kill()
	env.awaitStatus(t, "all Sentinels have noticed", func(health.Status) bool {
		return !slices.ContainsFunc(env.Sentinels, func(s *redistest.Node) bool {
			records, _ := env.SentinelReplicas(t.Context(), s)
			return !slices.ContainsFunc(records, func(r map[string]string) bool { return strings.Contains(r["flags"], "disconnected") })
		})
	})
	env.wantPromoted(env.Nodes[1])
}

func TestPreflightRefusesWithoutRights(t *testing.T) {
	suite.Slow(t)
	env := startSwitchoverEnv(t, "")
	setUser := func(servers []*redistest.Node, rules ...any) {
		for _, n := range servers {
			mustDo(t, n, append([]any{"ACL", "SETUSER"}, rules...)...)
		}
	}
	mustDo(t, env.oldMaster, "CONFIG", "SET", "masterauth", "word")
	env.wantRefusal("use --force")
	mustDo(t, env.oldMaster, "CONFIG", "SET", "masteruser", "copy")
	env.wantRefusal("WRONGPASS")
	setUser(env.Nodes, "copy", "on", ">word", "+ping", "+replconf")
	env.wantRefusal("user copy may not run PSYNC")
	setUser(env.Nodes, "copy", "+psync")
	env.wantDryRunPasses()

	setUser(env.Sentinels, "default", "-sentinel|failover")
	env.wantRefusal("may not send SENTINEL FAILOVER")
	setUser(env.Sentinels, "default", "+sentinel|failover")

	setUser(env.Nodes, "default", "-config|get")
	if code, output := env.switchover(); code != exitOK || !strings.Contains(output, "may not read its masterauth") {
		t.Errorf("without CONFIG GET: exit code %d", code)
	}
}
