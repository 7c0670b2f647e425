//go:build containers && linux

package containers

import (
	"encoding/json"
	"fmt"
	"os/exec"
	"strings"
	"testing"
)

// redisPod starts a pod with a node and a Sentinel, as the common charts have, patched with
// deploy/redis-sidecar.yaml. An empty masterIP makes it the master.
func redisPod(t *testing.T, name, masterIP string) pod {
	t.Helper()
	node, monitored := nodeConfig(password)+"replicaof "+masterIP+" 6379", masterIP
	if masterIP == "" {
		// serverCommand quotes the configuration, and the address is known only in the pod.
		node, monitored = nodeConfig(password), `'"$(grep -m1 "$(cat /proc/sys/kernel/hostname)" /etc/hosts | grep -o '^[0-9.]*')"'`
	}
	sentinel := fmt.Sprintf(sentinelConfig, monitored) + "sentinel auth-pass mymaster " + password
	containers, err := json.Marshal([]map[string]any{
		{"name": "redis", "image": redisImage, "command": serverCommand("redis", node, "")},
		{"name": "sentinel", "image": redisImage, "command": serverCommand("sentinel", sentinel, "--sentinel")},
	})
	if err != nil {
		t.Fatal(err)
	}
	// podman has no StatefulSet, but a Deployment has the same pod template.
	patch := exec.Command("kubectl", "patch", "--local", "-o", "yaml", "-f", "-", "--patch-file", "deploy/redis-sidecar.yaml")
	patch.Stdin = strings.NewReader(fmt.Sprintf("apiVersion: apps/v1\nkind: Deployment\nmetadata: {name: %s}\nspec: {template: {spec: {containers: %s}}}", name, containers))
	return play(t, mustOutput(t, patch), "redis-sentinel")
}

func TestSidecarSwitchesOverBeforeRedisStops(t *testing.T) {
	requirePodman(t)
	createNetwork(t, redisNetwork)
	createSecret(t)
	master := redisPod(t, "redis0", "")
	pods := []pod{master, redisPod(t, "redis1", master.ip), redisPod(t, "redis2", master.ip)}
	for _, p := range pods {
		p.containers["sentinel"].awaitOutput(t, "slaves=2", "redis-cli", "-p", "26379", "INFO", "sentinel")
		awaitSentinel(t, p.containers["sentinel"])
	}
	master.containers["holdfast"].awaitOutput(t, "", "/holdfast", "switchover", "--dry-run")
	proxy := play(t, chartWithSecret(t))
	w := startWriter(t, proxy.ip+":6379", password)

	currentMaster := func(p pod) string {
		reply, err := p.containers["sentinel"].exec("redis-cli", "-p", "26379", "SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster")
		if err != nil {
			t.Error(err)
		}
		ip, _, _ := strings.Cut(reply, "\n")
		return ip
	}
	master.terminate(t, func(name string) {
		if currentMaster(pods[1]) == master.ip {
			t.Errorf("%s gets TERM while its pod has the master", name)
		}
	})
	w.awaitWrites(t)

	// A pod with a replica stops without a failover.
	promoted, replica := pods[1], pods[2]
	if currentMaster(promoted) != promoted.ip {
		promoted, replica = replica, promoted
	}
	// A StatefulSet first replaces the stopped pod. Here a new pod has a new address and the old Sentinel
	// still counts, so a majority needs two. Without one, holdfast would fence the master.
	for _, name := range []string{"redis3", "redis4"} {
		redisPod(t, name, promoted.ip).containers["redis"].awaitOutput(t, "master_link_status:up", "redis-cli", "-a", password, "INFO", "replication")
	}
	w.replicated(t, 3)
	replica.terminate(t, func(string) {})
	w.awaitWrites(t)
	if got := currentMaster(promoted); got != promoted.ip {
		t.Errorf("the master is %s after a replica has stopped, want %s", got, promoted.ip)
	}
	w.checkStored(t, w.written())
	w.checkUndisturbed(t, 0)
}
