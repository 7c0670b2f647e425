package main

import (
	"fmt"
	"net"
	"net/http"
	"strings"
	"testing"

	"holdfast/health"
	"holdfast/internal/testkit/redistest"
)

// startWithoutVerifyTimeout starts a holdfast whose reloads fail if the successor waits for a master
// that does not become available.
func (p *process) startWithoutVerifyTimeout(t *testing.T) {
	t.Helper()
	p.setFault(t, faultNoVerifyTimeout)
	p.start(t, nil)
}

// addListener adds a listener with the given keys to the configuration, and returns it for dialling.
func (p *process) addListener(t *testing.T, keys string) *process {
	t.Helper()
	listener := &process{address: freeAddr(t)}
	p.editConfig(t, func(text string) string {
		return strings.Replace(text, "listeners: [", fmt.Sprintf("listeners: [{address: %q, %s}, ", listener.address, keys), 1)
	})
	return listener
}

func (p *process) wantReloadSuccess(t *testing.T) {
	t.Helper()
	if code, _, errOut := runCLI(t, "reload", "-a", p.health); code != exitOK {
		t.Fatalf("reload: exit code %d, stderr %q", code, errOut)
	}
}

func TestReloadDoesNotWaitForAMasterThatIsDown(t *testing.T) {
	c, other := startCluster(t, redistest.Options{}), redistest.New(t, redistest.Options{})
	host, port, _ := net.SplitHostPort(other.Nodes[0].Addr)
	_, err := c.Sentinels[0].Do(t.Context(), "SENTINEL", "MONITOR", "other", host, port, "1")
	noError(t, err)
	p := newProcess(t, c, "hold: {max_wait: 10m}\n")
	otherListener := p.addListener(t, "master: other")
	p.startWithoutVerifyTimeout(t)
	served, held := p.dialWhenReady(t), otherListener.dial(t)
	held.expect(t, "PING", "+PONG")
	other.Nodes[0].Kill()
	p.awaitReadyz(t, http.StatusOK, "but master other is not serving")
	held.SendRaw("INCR n\r\n")
	for range 2 {
		p.wantReloadSuccess(t)
		served.expect(t, "SET k v", "+OK")
	}
	noError(t, other.Nodes[0].Restart(t.Context(), redistest.KeepData))
	if got, err := held.Frame(); got != ":1\r\n" {
		t.Errorf("the held client got %q, %v", got, err)
	}
}

func (p *process) dialWhenReady(t *testing.T) *client {
	t.Helper()
	p.awaitReadyz(t, http.StatusOK, "ready")
	return p.dial(t)
}

func TestReloadDoesNotWaitForWhatTheOldProcessLacks(t *testing.T) {
	for name, c := range map[string]struct {
		prepare func(*testing.T, *process, *redistest.Cluster)
		trouble string
	}{
		"master":           {func(_ *testing.T, _ *process, c *redistest.Cluster) { c.Nodes[0].Kill() }, "refused"},
		"Sentinels":        {func(_ *testing.T, _ *process, c *redistest.Cluster) { c.Sentinels[0].Kill() }, "does not answer"},
		"monitored master": {func(t *testing.T, p *process, _ *redistest.Cluster) { p.addListener(t, "master: unknown") }, "does not monitor"},
		"replica": {func(t *testing.T, p *process, _ *redistest.Cluster) {
			p.addListener(t, "master: mymaster, role: replica")
		}, "the Sentinels list no replica"},
		"login": {func(t *testing.T, p *process, _ *redistest.Cluster) {
			p.editConfig(t, func(text string) string { return text + "redis: {password: outdated}\n" })
		}, "refuses holdfast's own login"},
	} {
		t.Run(name, func(t *testing.T) {
			cluster := startCluster(t, redistest.Options{Password: "secret"})
			p := newProcess(t, cluster, "")
			c.prepare(t, p, cluster)
			p.startWithoutVerifyTimeout(t)
			p.log.await(t, `"message":"listening"`)
			p.awaitTrouble(t, c.trouble)
			p.wantReloadSuccess(t)
			p.awaitTrouble(t, c.trouble)
		})
	}
}

// awaitTrouble waits until the status has a trouble that contains text.
func (p *process) awaitTrouble(t *testing.T, text string) {
	t.Helper()
	noError(t, p.Await(t.Context(), func() error { _, _, err := p.Get(t.Context(), "/status"); return err }))
	p.awaitStatus(t, "a trouble says "+text, func(st health.Status) bool { return strings.Contains(fmt.Sprint(st.Troubles), text) })
}

// The successor tries each master once, so it is ready when the reload that corrects a mistake
// returns.
func TestReloadThatCorrectsTheSentinelsEndsReady(t *testing.T) {
	c := startCluster(t, redistest.Options{SentinelPassword: "right"})
	p := newProcess(t, c, "")
	p.startWithoutVerifyTimeout(t)
	p.awaitTrouble(t, "requires a login")
	p.editConfig(t, func(text string) string {
		return strings.Replace(text, "sentinel: {", "sentinel: {password: right, timeout: 1m, ", 1)
	})
	p.wantReloadSuccess(t)
	if st := p.status(t); !st.Ready {
		t.Errorf("not ready: %q", st.NotReady)
	}
}
