package clients

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/rig"
)

// With their defaults, GLIDE loses pops in a switchover, and Socket.IO exits after a freeze.
func TestGlideAndSocketIOSurviveSwitchoverAndFreeze(t *testing.T) {
	redistest.RequirePrograms(t, "node")
	requireInstalled(t, "node/node_modules/@valkey/valkey-glide", "node/node_modules/socket.io")
	c := redistest.New(t, redistest.Options{Replicas: 2, Sentinels: 3, DownAfter: 3 * time.Second})
	var plain, closing string
	must(t, rig.FreeAddrs(nil, &plain, &closing))
	h := rig.New(t, rig.Options{Config: fmt.Sprintf(`sentinel: {addresses: [%s]}
listeners:
  - {address: %q, master: mymaster}
  - {address: %q, master: mymaster, on_failure: close}
`, strings.Join(c.SentinelAddrs(), ", "), plain, closing)})
	must(t, h.AwaitReady(t.Context()))
	var apps []*application
	for _, spec := range []applicationSpec{
		{name: "Valkey GLIDE", backlog: 20, program: "node ../node/glide.js"},
		{name: "Socket.IO", backlog: 20, program: "node ../node/socketio.js"},
	} {
		a := startApplication(t, spec, "", map[string]string{"DEFAULT": plain, "CLOSE": closing})
		a.fillBacklog()
		apps = append(apps, a)
	}
	awaitProgress := func(when string) {
		t.Helper()
		for _, a := range apps {
			a.markProgress()
			a.awaitProgress(when)
		}
	}
	awaitProgress("at the start")
	must(t, h.AwaitLog(t.Context(), "set its requestTimeout above"))

	master := switchOver(t, c, h)
	awaitProgress("after the switchover")
	for _, a := range apps {
		a.awaitPending()
		a.expectNoErrors()
	}

	_, err := h.RunCommand(t.Context(), "reload")
	must(t, err)
	eventually(t, func() (bool, string) {
		out, err := h.RunCommand(t.Context(), "status")
		return err == nil && strings.Contains(out, "library-timeout"), fmt.Sprintf("status after the reload (%v): %s", err, out)
	})

	must(t, c.AwaitReady(t.Context()))
	must(t, master.Freeze())
	_, err = c.AwaitMaster(t.Context(), func(n *redistest.Node) bool { return n != master })
	must(t, err)
	awaitProgress("after the freeze")
	for _, a := range apps {
		a.expectDocumented("GLIDE and Socket.IO")
	}
}

// awaitPending waits until every job that is pending now has run.
func (a *application) awaitPending() {
	a.t.Helper()
	a.mu.Lock()
	jobs := a.pending()
	a.mu.Unlock()
	a.await(func() error {
		if jobs = slices.DeleteFunc(jobs, func(job string) bool { return a.done[job] > 0 }); len(jobs) > 0 {
			return fmt.Errorf("lost: %v", jobs)
		}
		return nil
	})
}
