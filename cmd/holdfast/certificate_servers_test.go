package main

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"holdfast/internal/testkit/pki"
	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/rig"
	"holdfast/internal/testkit/suite"
)

// commonNameCluster is a master, a replica and a Sentinel whose certificate has only a common name.
// It expires in an hour, and its authority in a day.
type commonNameCluster struct {
	*redistest.Cluster
	ca *pki.Authority
}

func startCommonNameCluster(t *testing.T) commonNameCluster {
	ca, err := pki.New(t.TempDir(), "ca")
	if err == nil {
		err = ca.IssueCommonName("server", time.Now().Add(time.Hour))
	}
	if err != nil {
		t.Fatal(err)
	}
	saved := redistest.TLS
	redistest.TLS = ca
	t.Cleanup(func() { redistest.TLS = saved })
	return commonNameCluster{startCluster(t, redistest.Options{Replicas: 1}), ca}
}

// start starts holdfast with further keys for sentinel.tls and redis.tls, and with a shared, a
// dedicated and a tunnel listener.
func (c commonNameCluster) start(t *testing.T, maxWait time.Duration, sentinelKeys, redisKeys string) *certEnv {
	env := &certEnv{t: t, cluster: c.Cluster, listeners: []string{freeAddr(t), freeAddr(t), freeAddr(t)}}
	env.Holdfast = rig.New(t, rig.Options{Config: fmt.Sprintf(`
sentinel: {addresses: [%q], poll_interval: 100ms, tls: {enabled: true, %s}}
redis: {tls: {enabled: true, %s}}
limits: {max_clients: 100, loops: 1}
hold: {max_wait: %v}
listeners:
  - {address: %q, master: mymaster}
  - {address: %q, master: mymaster, mode: dedicated}
  - {address: %q, master: mymaster, mode: tunnel, announce: %[7]q}
`, c.SentinelAddrs()[0], sentinelKeys, redisKeys, maxWait, env.listeners[0], env.listeners[1], env.listeners[2])})
	return env
}

// awaitPage waits until the health server's page at path contains all parts.
func (env *certEnv) awaitPage(path string, parts ...string) {
	env.t.Helper()
	if err := env.Await(env.t.Context(), func() error {
		_, body, err := env.Get(env.t.Context(), path)
		for _, part := range parts {
			if err == nil && !strings.Contains(body, part) {
				err = fmt.Errorf("%s lacks %s:\n%s", path, part, body)
			}
		}
		return err
	}); err != nil {
		env.t.Fatal(err)
	}
}

func TestVerifyCAServesAndReportsExpiry(t *testing.T) {
	suite.Slow(t)
	c := startCommonNameCluster(t)
	keys := fmt.Sprintf("verify: ca, ca_file: %q", c.ca.File("ca.pem"))
	env := c.start(t, time.Minute, keys, keys)
	if err := env.AwaitReady(t.Context()); err != nil {
		t.Fatal(err)
	}
	shared, dedicated := env.dial(0).want("OK", "SET", "k", "v"), env.dial(1).want(`"v"`, "GET", "k")

	const metric = "holdfast_tls_certificate_expiry_timestamp_seconds"
	series := []string{metric + `{key="redis.tls.ca_file"}`, metric + `{key="sentinel.tls.ca_file"}`, fmt.Sprintf("%s{sentinel=%q}", metric, c.SentinelAddrs()[0])}
	troubles := []string{"redis.tls.ca_file: the CA certificate", "sentinel.tls.ca_file: the CA certificate", "Sentinel " + c.SentinelAddrs()[0] + ": its TLS certificate"}
	for _, n := range c.Nodes {
		series = append(series, fmt.Sprintf("%s{node=%q}", metric, n.Addr))
		troubles = append(troubles, "node "+n.Addr+" of mymaster: its TLS certificate")
	}
	env.awaitPage("/metrics", series...)
	env.awaitPage("/status", troubles...)
	out := doctorOutput(t, env.ConfigFile)
	t.Log(out)
	for _, want := range troubles {
		if !strings.Contains(out, want) {
			t.Errorf("doctor does not report %s", want)
		}
	}
	if strings.Contains(out, "x509") || strings.Contains(out, "critical") {
		t.Error("doctor cannot connect")
	}

	env.failOver()
	shared.want("OK", "SET", "k", "w")
	dedicated.want(`"w"`, "GET", "k")
}

// The log, the status, doctor and the client's error all give the cause.
func TestRejectedServerCertificateIsExplained(t *testing.T) {
	suite.FullOnly(t, "doctor waits five seconds for a master in each case")
	c := startCommonNameCluster(t)
	other, err := pki.New(t.TempDir(), "other")
	if err != nil {
		t.Fatal(err)
	}
	full, foreign := fmt.Sprintf("ca_file: %q", c.ca.File("ca.pem")), fmt.Sprintf("verify: ca, ca_file: %q", other.File("other.pem"))
	verifyCA := "verify: ca, " + full
	expect := func(name, sentinelKeys, redisKeys, want string) {
		t.Run(name, func(t *testing.T) {
			env := c.start(t, 100*time.Millisecond, sentinelKeys, redisKeys)
			env.awaitPage("/readyz", want)
			if err := env.AwaitLog(t.Context(), want); err != nil {
				t.Error(err)
			}
			if err := env.AwaitLog(t.Context(), fmt.Sprintf(`"address":%q`, env.listeners[0])); err != nil { // the listener may be bound later
				t.Fatal(err)
			}
			env.dial(0).want(want, "GET", "k")
			if err := env.Stop(); err != nil { // so that doctor does not wait at the listeners
				t.Fatal(err)
			}
			if out := doctorOutput(t, env.ConfigFile); !strings.Contains(out, want) || strings.Contains(out, "firewall") {
				t.Errorf("doctor:\n%s", out)
			}
		})
	}
	expect("name of the Sentinel", full, verifyCA, "set sentinel.tls.verify: ca")
	expect("name of the master", verifyCA, full, "set redis.tls.verify: ca")
	expect("another authority", verifyCA, foreign, "unknown authority")
	if err := c.ca.IssueCommonName("server", time.Now().Add(-time.Minute)); err != nil {
		t.Fatal(err)
	}
	if _, err := c.Nodes[0].Do(t.Context(), "CONFIG", "SET", "tls-cert-file", c.ca.File("server.pem")); err != nil {
		t.Fatal(err)
	}
	expect("expired", verifyCA, verifyCA, "has expired; renew it")
}
