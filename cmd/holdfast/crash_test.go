package main

import (
	"slices"
	"strings"
	"testing"

	"holdfast/doctor"
	"holdfast/health"
	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/respclient"
	"holdfast/internal/testkit/suite"
)

// In these tests down-after-milliseconds exceeds all timeouts, so only a request ends an outage.
const onCrashRequest = "failover: {on_crash: request}\n"

// writeReplicated writes the key "kept" through holdfast, and waits until the replicas have it.
func (env *switchoverEnv) writeReplicated(c *client, value, replicas string) {
	env.t.Helper()
	c.expect(env.t, "SET kept "+value, "+OK")
	c.expect(env.t, "WAIT "+replicas+" 0", ":"+replicas)
}

// holdLease takes the lease on all replicas, as another holdfast would on one of them.
func (env *switchoverEnv) holdLease() (release func()) {
	env.t.Helper()
	var conns []*respclient.Conn
	for _, n := range env.Nodes[1:] {
		c, err := respclient.Dial(n.Addr, testTimeout)
		if err != nil {
			env.t.Fatal(err)
		}
		(&client{c}).expect(env.t, "SUBSCRIBE holdfast:failover", "*3")
		conns = append(conns, c)
	}
	release = func() {
		for _, c := range conns {
			c.Close()
		}
	}
	env.t.Cleanup(release)
	return release
}

func TestHoldfastsRequestOneFailoverAfterCrash(t *testing.T) {
	env := startEnvWithNodeArgs(t, onCrashRequest)
	all := []*process{env.process, startProcess(t, env.Cluster, onCrashRequest), startProcess(t, env.Cluster, onCrashRequest)}
	var clients []*client
	for _, p := range all {
		p.awaitReadyz(t, 200, "ready")
		clients = append(clients, p.dial(t))
		env.writeReplicated(clients[len(clients)-1], "1", "2")
	}
	env.oldMaster.Kill()
	requests := 0
	for i, p := range all {
		clients[i].expect(t, "GET kept", "$1\r\n1")
		p.log.await(t, "master is available", `"epoch":1`)
		requests += len(p.log.matching("requested a failover", "refuses connections"))
	}
	if requests != 1 {
		t.Errorf("%d requests, want 1", requests)
	}
}

// The replica that lags has the lower run id, so Sentinel prefers it until it knows the offsets.
func TestRequestedFailoverPromotesReplicaWithMostData(t *testing.T) {
	env := startEnvWithNodeArgs(t, onCrashRequest)
	lagging := slices.MinFunc(env.Nodes[1:], func(a, b *redistest.Node) int { return strings.Compare(env.replicaRunID(a), env.replicaRunID(b)) })
	c := env.dial(t)
	env.writeReplicated(c, "1", "2")
	mustDo(t, lagging, "CONFIG", "SET", "masterauth", "wrong")
	mustDo(t, lagging, "CLIENT", "KILL", "TYPE", "master")
	env.writeReplicated(c, "2", "1")
	env.oldMaster.Kill()
	c.expect(t, "GET kept", "$1\r\n2")
	env.log.await(t, "requested a failover")
}

// restartMasterEmpty restarts the master while holdfast cannot request a failover.
func (env *switchoverEnv) restartMasterEmpty(syncDelay int) (releaseLease func()) {
	env.t.Helper()
	mustDo(env.t, env.oldMaster, "CONFIG", "SET", "repl-diskless-sync", "yes", "repl-diskless-sync-delay", syncDelay)
	mustDo(env.t, env.oldMaster, "CONFIG", "REWRITE")
	releaseLease = env.holdLease()
	if err := env.oldMaster.Restart(env.t.Context(), redistest.WipeData); err != nil {
		env.t.Fatal(err)
	}
	return releaseLease
}

func TestMasterThatRestartsEmptyIsReplaced(t *testing.T) {
	env := startEnvWithNodeArgs(t, onCrashRequest)
	c := env.dial(t)
	env.writeReplicated(c, "1", "2")
	releaseLease := env.restartMasterEmpty(60)
	c.SendRaw("GET kept\r\n")
	env.awaitReadyz(t, 503, "restarted with less data than")
	env.log.await(t, "not requesting a failover yet", "another holdfast")
	env.log.await(t, "paused the restarted master")
	if code, stdout, stderr := runCLI(t, "reload", "-a", env.health); code != exitOK {
		t.Fatalf("reload: %s%s", stdout, stderr)
	}
	env.awaitReadyz(t, 503, "restarted with less data than")
	releaseLease()
	if reply, err := c.Frame(); reply != "$1\r\n1\r\n" {
		t.Errorf("GET = %q, %v; want the value that the replicas had", reply, err)
	}
	env.log.await(t, "requested a failover", "restarted with less data")
	for _, trouble := range env.status(t).Troubles {
		if trouble.ID == "data-lost" || trouble.ID == "lineage-broken" {
			t.Errorf("no data was lost, but the status says: %s", trouble.Text)
		}
	}
}

// Once the replicas have copied the empty master, holding commands saves nothing.
func TestMasterThatRestartsEmptyIsServedOnceTheDataIsLost(t *testing.T) {
	suite.Slow(t)
	env := startEnvWithNodeArgs(t, onCrashRequest)
	c := env.dial(t)
	env.writeReplicated(c, "1", "2")
	env.restartMasterEmpty(2)
	c.expect(t, "GET kept", "$-1")
	for _, n := range env.Nodes[1:] {
		if got := mustDo(t, n, "INFO", "persistence"); !strings.Contains(got, "loading:1") && mustDo(t, n, "DBSIZE") != "0" {
			t.Errorf("the master is served, but %s still has the data", n)
		}
	}
	env.awaitStatus(t, "the loss is reported", func(st health.Status) bool {
		return slices.ContainsFunc(st.Troubles, func(trouble doctor.Trouble) bool { return trouble.ID == "data-lost" })
	})
}

// The Sentinels name a node that is a replica of one of its own replicas, as after a promotion that
// one of them has reverted.
func TestFailoverIsRequestedIfMasterIsDemoted(t *testing.T) {
	env := startEnvWithNodeArgs(t, onCrashRequest)
	c := env.dial(t)
	env.writeReplicated(c, "1", "2")
	host, port, _ := strings.Cut(env.Nodes[1].Addr, ":")
	mustDo(t, env.oldMaster, "FAILOVER", "TO", host, port)
	env.log.await(t, "requested a failover", "reports role:slave")
	c.expect(t, "INCR kept", ":2")
}

func TestMissingRightsForRequestAreLogged(t *testing.T) {
	env := startEnvWithNodeArgs(t, onCrashRequest+"redis: {username: holdfast, password: secret}\n", "--user", "holdfast", "on", ">secret", "resetchannels", "+@all")
	env.oldMaster.Kill()
	env.log.await(t, "not requesting a failover yet", "cannot be taken", "NOPERM")
	if found := env.log.matching("requested a failover"); len(found) > 0 {
		t.Errorf("a request was sent without the lease: %s", found)
	}
}
