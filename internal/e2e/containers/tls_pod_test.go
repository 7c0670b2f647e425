//go:build containers && linux

package containers

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"holdfast/internal/testkit/pki"
)

// The pod has the values of the example for redis-ha with TLS, and every port and login for clients.
func TestPodWithTLSAndEveryPort(t *testing.T) {
	requirePodman(t)
	const service = "holdfast.default.svc.cluster.local"
	dir := t.TempDir()
	ca, err := pki.New(dir, "ca")
	if err == nil {
		err = ca.IssueForHost("leaf", service) // not for the nodes' addresses, hence tls.verify=ca
	}
	if err != nil {
		t.Fatal(err)
	}
	read := func(name string) string {
		data, err := os.ReadFile(ca.File(name))
		if err != nil {
			t.Fatal(err)
		}
		return string(data)
	}

	createNetwork(t, redisNetwork)
	start := func(alias, config, options string) container {
		config += "\nport 0\ntls-replication yes\ntls-ca-cert-file /tls/ca.pem\ntls-cert-file /tls/leaf.pem\ntls-key-file /tls/leaf.key"
		args := []string{"--network", redisNetwork, "--network-alias", alias, "--volume", dir + ":/tls:ro", redisImage}
		return startContainer(t, append(args, serverCommand(alias, config, options)...)...)
	}
	cli := func(host, port, password string, command ...string) []string {
		return append([]string{"redis-cli", "--tls", "--cacert", "/tls/ca.pem", "--cert", "/tls/leaf.pem", "--key", "/tls/leaf.key",
			"-h", host, "-p", port, "-a", password}, command...)
	}
	master := start("redis-1", nodeConfig(password)+"tls-port 6379", "")
	replica := start("redis-2", nodeConfig(password)+"tls-port 6379\nreplicaof "+master.ip(t)+" 6379", "")
	master.awaitOutput(t, "state=online", cli("localhost", "6379", password, "INFO", "replication")...)
	config := fmt.Sprintf(sentinelConfig, master.ip(t)) + "tls-port 26385\nrequirepass watcher\nsentinel auth-pass mymaster " + password
	for i := range 3 {
		start(fmt.Sprint("redis-redis-ha-announce-", i), config, "--sentinel")
	}

	secrets := mountedSecret("redis-redis-ha", map[string]string{"auth": password}) +
		mountedSecret("redis-redis-ha-sentinel", map[string]string{"SENTINELAUTH": "watcher"}) +
		mountedSecret("redis-tls", map[string]string{"ca.crt": read("ca.pem"), "redis.crt": read("leaf.pem"), "redis.key": read("leaf.key")}) +
		mountedSecret("server-tls", map[string]string{"tls.crt": read("leaf.pem"), "tls.key": read("leaf.key")}) +
		mountedSecret("clients", map[string]string{"password": "client", "endpoint": "finder"})
	render := func(options ...string) string {
		return secrets + mustOutput(t, helmTemplate(append(options, "-f", "deploy/helm/holdfast/examples/redis-ha-tls.yaml",
			"--set", "clients.auth.existingSecret=clients,clients.tls.enabled=true,clients.tls.existingSecret=server-tls",
			"--set", "replicaPort.enabled=true,sentinelEndpoint.enabled=true",
			"--set", "sentinelEndpoint.auth.existingSecret=clients,sentinelEndpoint.auth.existingSecretPasswordKey=endpoint")...))
	}
	holdfast := play(t, render("--skip-tests"), service).containers["holdfast"]

	master.awaitOutput(t, service+"\n6379", cli(service, "26379", "finder", "SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster")...)
	master.awaitOutput(t, service+":6380", cli(service, "26379", "finder", "SENTINEL", "REPLICAS", "mymaster")...)
	master.awaitOutput(t, "NOAUTH", cli(service, "26379", "client", "SENTINEL", "MASTERS")...)
	master.awaitOutput(t, "NOAUTH", cli(service, "6379", password, "GET", "key")...)
	master.awaitOutput(t, "NOAUTH", cli(service, "6380", password, "GET", "key")...)
	serves := func(value string) {
		master.awaitOutput(t, "OK", cli(service, "6379", "client", "SET", "key", value)...)
		master.awaitOutput(t, value, cli(service, "6380", "client", "GET", "key")...)
		master.awaitOutput(t, "READONLY", cli(service, "6380", "client", "DEL", "key")...)
	}
	serves("before")

	t.Run("helm test", func(t *testing.T) {
		c := play(t, render("-s", "templates/configmap.yaml", "-s", "templates/tests/pod.yaml")).containers["test"]
		if code := runEngine(t, "wait", string(c)); code != "0" || strings.Count(c.log(), service) < 3 {
			t.Errorf("exit code %s, want 0 and a line for each port:\n%s", code, c.log())
		}
	})
	holdfast.awaitOutput(t, "", "/holdfast", "switchover")
	replica.awaitOutput(t, "role:master", cli("localhost", "6379", password, "INFO", "replication")...)
	serves("after")
}
