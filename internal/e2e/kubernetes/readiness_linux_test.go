package kubernetes

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/rig"
)

// probedPod is a holdfast with the chart's configuration, and the path of its readiness probe.
type probedPod struct {
	*rig.Holdfast
	probe string
}

func startPod(t *testing.T, cluster *redistest.Cluster, host *redistest.Host, values string) probedPod {
	t.Helper()
	all := render(t, twoValues, "--set="+values, "--set=sentinel.addresses={"+strings.Join(cluster.SentinelAddrs(), ",")+"}")
	file := writeFile(t, t.TempDir()+"/holdfast.yaml", all.mount(t, all.pod(t)))
	h := rig.New(t, rig.Options{ConfigFile: file, HealthAddr: "127.0.0.1:9121", Host: host})
	return probedPod{h, at(all.pod(t), "containers 0 readinessProbe httpGet path").(string)}
}

func (p probedPod) responds(ctx context.Context, path string, code int, text string) error {
	got, body, err := p.Get(ctx, path)
	if err == nil && (got != code || !strings.Contains(body, text)) {
		err = fmt.Errorf("GET %s = %d %q, want %d with %q", path, got, body, code, text)
	}
	return err
}

func (p probedPod) await(ctx context.Context, t *testing.T, path string, code int, text string) {
	t.Helper()
	check(t, p.Await(ctx, func() error { return p.responds(ctx, path, code, text) }))
}

// The Sentinels wait for an hour, so no time limit can end an outage or a pod's readiness.
func TestReadinessProbe(t *testing.T) {
	redistest.RequireRoot(t)
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	cluster := redistest.New(t, redistest.Options{Replicas: 1, Sentinels: 3, DownAfter: time.Hour, Namespaces: true, Endpoints: 3})
	master, hosts := cluster.Nodes[0], cluster.Endpoints()
	holding := startPod(t, cluster, hosts[0], "replicaPort.enabled=true")
	failingFast := startPod(t, cluster, hosts[1], "listener.fail_fast_after=200ms,listener.max_wait=1s")
	check(t, holding.AwaitReady(ctx))
	check(t, failingFast.AwaitReady(ctx))

	t.Log("one pod is cut off from the master")
	check(t, cluster.Partition(hosts[:1], redistest.Hosts(master)))
	holding.await(ctx, t, holding.probe, http.StatusServiceUnavailable, "but not to this holdfast")
	check(t, failingFast.responds(ctx, failingFast.probe, http.StatusOK, "ready"))
	check(t, cluster.Heal())
	holding.await(ctx, t, holding.probe, http.StatusOK, "ready")

	t.Log("the master crashes")
	master.Kill()
	for _, p := range []probedPod{holding, failingFast} {
		p.await(ctx, t, "/readyz", http.StatusServiceUnavailable, "is not serving")
		check(t, p.responds(ctx, p.probe, http.StatusOK, "but master mymaster is not serving"))
	}
	failingFast.await(ctx, t, "/status", http.StatusOK, `"failing_fast": true`)
	late := startPod(t, cluster, hosts[2], "replicaPort.enabled=true")
	late.await(ctx, t, "/status", http.StatusOK, `"down_at"`)
	check(t, late.responds(ctx, late.probe, http.StatusServiceUnavailable, "is not serving"))

	t.Log("the Sentinels fail over")
	for _, s := range cluster.Sentinels {
		_, err := s.Do(ctx, "SENTINEL", "SET", "mymaster", "down-after-milliseconds", "5000")
		check(t, err)
	}
	check(t, late.Await(ctx, func() error {
		for _, p := range []probedPod{holding, failingFast} {
			check(t, p.responds(ctx, p.probe, http.StatusOK, "ready"))
		}
		return late.responds(ctx, late.probe, http.StatusOK, "ready")
	}))
}
