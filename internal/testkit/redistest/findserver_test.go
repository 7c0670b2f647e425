package redistest

import (
	"path/filepath"
	"slices"
	"testing"
)

// Every available server must work as master, replica and Sentinel.
func TestEveryAvailableServerFailsOver(t *testing.T) {
	extra := []string{Redis60, Redis62, Redis88}
	for _, server := range append(AvailableServers(t), extra...) {
		t.Run(server, func(t *testing.T) {
			if slices.Contains(extra, server) {
				RequireServer(t, server)
			}
			t.Parallel()
			ctx := timeoutContext(t, failoverTestTimeout)
			c := New(t, Options{Server: server, Replicas: 1, Sentinels: 1})
			if err := c.Failover(ctx); err != nil {
				t.Fatal(err)
			}
			if _, err := c.AwaitMaster(ctx, func(n *Node) bool { return n == c.Nodes[1] }); err != nil {
				t.Error(err)
			}
		})
	}
}

func TestFindServerByNameAndPath(t *testing.T) {
	t.Setenv("HOLDFAST_TEST_SERVER", "")
	for _, name := range AvailableServers(t) {
		path, err := FindServer(name)
		if err != nil || !filepath.IsAbs(path) {
			t.Errorf("FindServer(%s) = %q, %v, want an absolute path", name, path, err)
		}
		if again, err := FindServer(path); err != nil || again != path {
			t.Errorf("FindServer(%s) = %q, %v, want the same path", path, again, err)
		}
		t.Setenv("HOLDFAST_TEST_SERVER", name)
		if chosen, err := FindServer(""); err != nil || chosen != path || !slices.Equal(AvailableServers(t), []string{name}) {
			t.Errorf("with HOLDFAST_TEST_SERVER=%s, the default server is %q, %v; want only that server", name, chosen, err)
		}
		t.Setenv("HOLDFAST_TEST_SERVER", "")
	}
	if _, err := FindServer("valkey-0"); err == nil {
		t.Error("FindServer succeeded for a server that does not exist")
	}
}
