package kubernetes

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/rig"
)

// The commands of the Deployment and of the test pod run as processes in one network namespace,
// where loopback takes the place of the Services.
func TestHelmTestPassesOnlyWithMaster(t *testing.T) {
	redistest.RequireRoot(t)
	for values, want := range map[string]string{
		"replicaPort.enabled=true,sentinelEndpoint.enabled=true":                                    "read a key from a replica",
		"clients.auth.existingSecret=clients,clients.tls.enabled=true,clients.tls.existingSecret=a": "read a key from mymaster",
		"listener.networks=192.0.2.0/24":                                                            "ready",
	} {
		t.Run(values, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
			defer cancel()
			cluster := redistest.New(t, redistest.Options{Replicas: 1, Sentinels: 1, Password: "redis/redis-password", Namespaces: true})
			all := render(t, twoValues, "--set=auth.existingSecret=redis,config.hold.max_wait=1s,"+values, "--set=sentinel.addresses="+cluster.SentinelAddrs()[0])
			testPod := at(all.find(t, "Pod"), "spec")
			equal(t, "mounts of the test pod", at(testPod, "containers 0 volumeMounts"), at(all.pod(t), "containers 0 volumeMounts"))
			file := filepath.Join(t.TempDir(), "holdfast.yaml")
			local := strings.NewReplacer("holdfast.apps.svc.cluster.local", "127.0.0.1", "holdfast-metrics.apps.svc.cluster.local", "127.0.0.1", "/etc/holdfast/holdfast.yaml", file)
			writeFile(t, file, local.Replace(all.mount(t, testPod)))
			args := func(pod any) (args []string) {
				for _, arg := range list(at(pod, "containers 0 args")) {
					args = append(args, local.Replace(arg.(string)))
				}
				return args
			}
			helmTest := func() (string, error) {
				return run(t, cluster.Endpoint(), "", append([]string{rig.Binary(t)}, args(testPod)...)...)
			}

			if out, err := helmTest(); err == nil {
				t.Errorf("the test passes without holdfast: %s", out)
			}
			h := rig.New(t, rig.Options{Args: args(all.pod(t)), HealthAddr: "127.0.0.1:9121", Host: cluster.Endpoint()})
			check(t, h.Await(ctx, func() error {
				out, err := helmTest()
				if err == nil && !strings.Contains(out, want) {
					t.Errorf("want %q in: %s", want, out)
				}
				return err
			}))
			for _, node := range cluster.Nodes {
				node.Kill()
			}
			check(t, h.Await(ctx, func() error {
				if out, err := helmTest(); err == nil {
					return fmt.Errorf("the test passes without a master: %s", out)
				}
				return nil
			}))
		})
	}
}
