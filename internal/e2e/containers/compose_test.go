//go:build containers && linux

package containers

import (
	"fmt"
	"os/exec"
	"strings"
	"testing"
)

// compose runs Docker Compose on deploy/compose.yaml. With podman, it uses podman's Docker API.
func compose(t *testing.T, args ...string) string {
	t.Helper()
	cmd := exec.Command("docker-compose")
	if *engine == "docker" {
		cmd = exec.Command("docker", "compose")
	}
	cmd.Args = append(append(cmd.Args, "-p", "holdfast-test", "-f", "deploy/compose.yaml"), args...)
	return mustOutput(t, cmd)
}

func service(t *testing.T, name string) container {
	t.Helper()
	return container(compose(t, "ps", "--all", "--quiet", name))
}

// composeMaster waits until one of the nodes is the master and the others are its replicas.
func composeMaster(t *testing.T, nodes ...string) (master string) {
	t.Helper()
	eventually(t, func() error {
		var masters, infos []string
		for _, node := range nodes {
			info, err := service(t, node).exec("redis-cli", "INFO", "replication")
			if err != nil {
				return err
			}
			if infos = append(infos, info); strings.Contains(info, "role:master") {
				masters = append(masters, node)
			}
		}
		if all := strings.Join(infos, "\n"); len(masters) != 1 || strings.Count(all, "master_link_status:up") != len(nodes)-1 {
			return fmt.Errorf("want one master with linked replicas, got:\n%s", all)
		}
		master = masters[0]
		return nil
	})
	return master
}

func TestComposeSurvivesKillsAndRestarts(t *testing.T) {
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(compose(t, "logs", "--tail", "60"))
		}
		compose(t, "down", "--volumes")
	})
	compose(t, "up", "-d")
	w := startWriter(t, "127.0.0.1:6379", "")
	all := []string{"redis-1", "redis-2", "redis-3"}

	// step checks that writes resume after the actions, and that the replicated ones are kept.
	step := func(name string, replicas int, actions ...[]string) {
		t.Helper()
		t.Log(name)
		replicated := w.replicated(t, replicas)
		for _, action := range actions {
			compose(t, action...)
		}
		w.awaitWrites(t)
		if w.checkStored(t, replicated); t.Failed() {
			t.FailNow()
		}
	}

	// As soon as a user could: the Sentinels have not yet polled the master a second time.
	step("kill the master", 2, []string{"kill", "redis-1"})
	promoted := composeMaster(t, "redis-2", "redis-3")

	step("restart the promoted node", 1, []string{"restart", promoted})
	if config, err := service(t, promoted).exec("cat", "/data/redis.conf"); err != nil || strings.Contains(config, ".101 6379") {
		t.Errorf("%s restarts as a replica of redis-1: %v\n%s", promoted, err, config)
	}
	promoted = composeMaster(t, "redis-2", "redis-3") // a slow restart causes another failover

	step("start the old master", 1, []string{"start", "redis-1"})
	if master := composeMaster(t, all...); master != promoted {
		t.Errorf("the master is %s after the old master has returned, want %s", master, promoted)
	}
	w.checkUndisturbed(t, 2)

	step("restart everything", 2, []string{"restart"})
	composeMaster(t, all...)

	step("recreate everything", 2, []string{"down"}, []string{"up", "-d"})
	master := composeMaster(t, all...)

	step("kill the master again", 2, []string{"kill", master})
}
