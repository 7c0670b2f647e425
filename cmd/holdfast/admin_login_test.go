package main

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/suite"
)

// startAdminEnv starts a holdfast whose first listener logs in for its clients as a user without dangerous commands.
func startAdminEnv(t *testing.T, admin string) *switchoverEnv {
	c := startCluster(t, redistest.Options{Replicas: 1, DownAfter: time.Minute, Password: "secret",
		Args: strings.Fields("--user app on >pass ~* +@all -@dangerous --user own on >first ~* &* +@all")})
	p := &process{log: newLogBuffer(), address: freeAddr(t), health: freeAddr(t)}
	p.file = writeTempFile(t, fmt.Sprintf(`sentinel: {addresses: [%q]}
redis: {admin: {username: own, %s}}
listeners:
  - {address: %q, master: mymaster, trust: true, acknowledge: 1, acknowledge_timeout: 20s, redis: {username: app, password: pass}}
  - {address: %q, master: mymaster, mode: tunnel}
health: {address: %q}
limits: {max_clients: 100}
`, c.SentinelAddrs()[0], admin, p.address, freeAddr(t), p.health))
	p.start(t, nil)
	p.awaitReadyz(t, 200, "ready")
	return &switchoverEnv{c, p, t, c.Nodes[0]}
}

func TestAdminLoginReplacesThatOfTheFirstListener(t *testing.T) {
	suite.Slow(t)
	secret := newMountedSecret(t, "first")
	env := startAdminEnv(t, fmt.Sprintf("password_file: %q", secret.file))
	c := env.dial(t)
	c.expect(t, "SET k 1", "+OK")
	secret.swap(t, "second")
	env.log.await(t, "reloaded the password file")
	doOnAll(t, env.Nodes, "ACL SETUSER own resetpass >second")
	if code, _ := env.switchover(); code != exitOK {
		t.Fatalf("exit code %d", code)
	}
	c.expect(t, "SET k 2", "+OK")
	c.expect(t, "ACL WHOAMI", "$3\r\napp")
	if entries := doOnAll(t, env.Nodes, "ACL LOG"); strings.Contains(entries, "username app") {
		t.Errorf("ACL LOG: %s", entries)
	}
}

func TestReloadWithWrongLoginForClientsIsRefused(t *testing.T) {
	env := startAdminEnv(t, "password: first")
	c := env.dial(t)
	c.expect(t, "SET k 1", "+OK")
	env.editConfig(t, func(text string) string { return strings.Replace(text, "password: pass", "password: wrong", 1) })
	if code, _, stderr := runCLI(t, "reload", "-a", env.health); code != exitFailure || !strings.Contains(stderr, "refuses the login for the clients of "+env.address) {
		t.Errorf("exit code %d: %s", code, stderr)
	}
	c.expect(t, "SET k 2", "+OK")
	env.editConfig(t, func(text string) string { return strings.Replace(text, "password: wrong", "password: pass", 1) })
	env.reload(t)
}

func TestSwitchoverWithoutLoginNamesTheVariable(t *testing.T) {
	c := startCluster(t, redistest.Options{Replicas: 1, DownAfter: time.Minute, Password: "secret"})
	env := &switchoverEnv{c, startProcess(t, c, ""), t, c.Nodes[0]}
	env.awaitReadyz(t, 200, "ready")
	if code, out := env.switchover(); code != exitFailure || !strings.Contains(out, "HOLDFAST_REDIS_PASSWORD") {
		t.Errorf("exit code %d", code)
	}
}

func TestCertificateUserReadsFromReplicasBesideAdminLogin(t *testing.T) {
	o := certLoginOptions(t)
	o.Replicas, o.Password = 1, "secret"
	env := startCertEnvWithAdmin(t, o, "{password: secret}", "trust: true, reads: replicas")
	c := env.dial(0).want(`"holdfast"`, "ACL", "WHOAMI").want("OK", "SET", "k", "v")
	noError(t, env.Await(t.Context(), func() error {
		if c.want("v", "GET", "k"); !strings.Contains(doOnAll(t, env.cluster.Nodes[1:], "INFO commandstats"), "cmdstat_get:") {
			return errors.New("the replica has answered no read")
		}
		return nil
	}))
}
