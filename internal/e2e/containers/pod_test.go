//go:build containers && linux

package containers

import (
	"encoding/base64"
	"fmt"
	"os/exec"
	"strings"
	"testing"
)

const password = "secret"

// createSecret creates the Secret that the kustomize base and the sidecar read into variables.
// podman 4.3 finds it for that only if it is stored as JSON.
func createSecret(t *testing.T) {
	t.Helper()
	cmd := exec.Command("podman", "secret", "create", "redis", "-")
	cmd.Stdin = strings.NewReader(fmt.Sprintf(`{"password": %q}`, base64.StdEncoding.EncodeToString([]byte(password))))
	mustOutput(t, cmd)
	t.Cleanup(func() { runEngine(t, "secret", "rm", "redis") })
}

// mountedSecret returns the ConfigMap that play mounts in place of a Secret.
func mountedSecret(name string, data map[string]string) string {
	text := "---\napiVersion: v1\nkind: ConfigMap\nmetadata: {name: " + name + "}\ndata:\n"
	for key, value := range data {
		text += fmt.Sprintf("  %s: %q\n", key, value)
	}
	return text
}

// chartWithSecret renders the chart and the Secret that it mounts.
func chartWithSecret(t *testing.T) string {
	t.Helper()
	return mountedSecret("login", map[string]string{"redis-password": password}) +
		renderChart(t, "--skip-tests", "--set", "auth.existingSecret=login")
}

// renderChart renders the chart with its two required values, and further options of helm template.
func renderChart(t *testing.T, options ...string) string {
	t.Helper()
	return mustOutput(t, helmTemplate(append([]string{"--set", "sentinel.addresses=redis-sentinel", "--set", "sentinel.masterSet=mymaster"}, options...)...))
}

func helmTemplate(options ...string) *exec.Cmd {
	return exec.Command("helm", append([]string{"template", "holdfast", "deploy/helm/holdfast"}, options...)...)
}

func TestPodServesThroughFailovers(t *testing.T) {
	requirePodman(t)
	for name, tc := range map[string]struct {
		manifests string
		password  string
	}{
		"chart with two values": {renderChart(t, "--skip-tests"), ""},
		"chart with a Secret":   {chartWithSecret(t), password},
		"kustomize base":        {mustOutput(t, exec.Command("kubectl", "kustomize", "deploy/kubernetes")), password},
	} {
		t.Run(name, func(t *testing.T) {
			cluster := startCluster(t, tc.password)
			createSecret(t)
			p := play(t, tc.manifests)
			// This needs holdfast's own login, and all Sentinels.
			p.containers["holdfast"].awaitOutput(t, "", "/holdfast", "switchover", "--dry-run")
			w := startWriter(t, p.ip+":6379", tc.password)
			role := []string{"redis-cli", "-a", tc.password, "INFO", "replication"}

			w.replicated(t, 1)
			cluster.sentinels[0].awaitOutput(t, "OK", "redis-cli", "-p", "26379", "SENTINEL", "FAILOVER", "mymaster")
			cluster.master.awaitOutput(t, "master_link_status:up", role...)
			w.awaitWrites(t)
			w.checkStored(t, w.written())
			w.checkUndisturbed(t, 0)

			for _, s := range cluster.sentinels {
				awaitSentinel(t, s)
			}
			replicated := w.replicated(t, 1)
			runEngine(t, "kill", string(cluster.replica)) // the master since the failover
			cluster.master.awaitOutput(t, "role:master", role...)
			w.awaitWrites(t)
			w.checkStored(t, replicated)
			w.checkUndisturbed(t, 1)

			// Kubernetes may send new clients to a stopping pod for some seconds.
			if seconds := p.workload.Spec.Template.Spec.Containers[0].Lifecycle.PreStop.Sleep.Seconds; seconds == "" {
				t.Error("the pod gets TERM as soon as it is stopped")
			}
			p.terminate(t, func(string) {
				if _, err := w.do("PING"); err != nil {
					t.Errorf("after the preStop hook: %v", err)
				}
			})
		})
	}
}

func TestHelmTestPod(t *testing.T) {
	requirePodman(t)
	cluster := startCluster(t, "")
	options := []string{"--set", "sentinelEndpoint.enabled=true"}
	// helmTest returns the exit code and the log of the test pod.
	helmTest := func(t *testing.T) (code, log string) {
		c := play(t, renderChart(t, append(options, "-s", "templates/configmap.yaml", "-s", "templates/tests/pod.yaml")...)).containers["test"]
		return runEngine(t, "wait", string(c)), c.log()
	}

	t.Run("fails without holdfast", func(t *testing.T) {
		if code, log := helmTest(t); code != "1" || !strings.Contains(log, "holdfast.default.svc") {
			t.Errorf("exit code %s, want 1 and the Service's name:\n%s", code, log)
		}
	})
	p := play(t, renderChart(t, append(options, "--skip-tests")...), "holdfast.default.svc.cluster.local")
	cluster.master.awaitOutput(t, "PONG", "redis-cli", "-h", p.ip, "PING")
	t.Run("passes with holdfast", func(t *testing.T) {
		if code, log := helmTest(t); code != "0" {
			t.Errorf("exit code %s, want 0:\n%s", code, log)
		}
	})
}
