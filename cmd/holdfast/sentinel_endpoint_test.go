package main

import (
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"holdfast/health"
	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/rig"
)

// dialAt connects to another of the process's addresses, or to one in front of it.
func dialAt(t *testing.T, address string) *client {
	t.Helper()
	return (&process{address: address}).dial(t)
}

func (c *client) expectMasterAt(t *testing.T, address string) {
	t.Helper()
	host, port, _ := net.SplitHostPort(address)
	c.expect(t, "SENTINEL GET-MASTER-ADDR-BY-NAME mymaster", fmt.Sprintf("*2\r\n$%d\r\n%s\r\n$%d\r\n%s", len(host), host, len(port), port))
}

// No Sentinel and no node is running.
func TestSentinelEndpointWithoutFile(t *testing.T) {
	t.Parallel()
	for _, how := range []string{"variable", "flag"} {
		data, endpoint, healthAddr := freeAddr(t), freeAddr(t), freeAddr(t)
		cmd := exec.Command(os.Args[0], "run")
		cmd.Env = append(os.Environ(), runMainEnvVar+"=1", "HOLDFAST_SENTINELS="+freeAddr(t), "HOLDFAST_MASTER=mymaster", "HOLDFAST_LISTEN="+data, "HOLDFAST_HEALTH="+healthAddr)
		if how == "flag" {
			cmd.Args = append(cmd.Args, "--sentinel-listen", endpoint)
		} else {
			cmd.Env = append(cmd.Env, "HOLDFAST_SENTINEL_LISTEN="+endpoint)
		}
		p, err := rig.StartProcess(nil, cmd)
		if err != nil {
			t.Fatal(err)
		}
		defer p.Kill()
		if err := p.AwaitLog(t.Context(), `"mode":"sentinel"`); err != nil {
			t.Fatal(err)
		}
		c := dialAt(t, endpoint)
		c.expectMasterAt(t, data)
		if err := p.Signal(syscall.SIGTERM); err != nil {
			t.Fatal(err)
		}
		if c.wantClosed(t); p.Wait() != nil {
			t.Errorf("%s: exit: %v\n%s", how, p.Wait(), p.Tail())
		}
	}
}

func TestSentinelEndpointAcrossReload(t *testing.T) {
	t.Parallel()
	endpoint, passwordFile := freeAddr(t), writeTempFile(t, "secret\n")
	p := startWithListener(t, startCluster(t, redistest.Options{}),
		fmt.Sprintf("master: mymaster, announce: 'old.example.com:6379'}, {address: %q, master: mymaster, role: sentinel, password_file: %q", endpoint, passwordFile), "")
	data, before := p.dial(t), dialAt(t, endpoint)
	data.expect(t, "SET k v", "+OK")
	before.expect(t, "PING", "-NOAUTH Authentication required.")
	before.expect(t, "AUTH secret", "+OK")
	before.expectMasterAt(t, "old.example.com:6379")

	_, status, _ := runCLI(t, "status", "-a", p.health)
	status = strings.Join(strings.Fields(status), " ")
	_, metrics, _ := p.Get(t.Context(), "/metrics")
	labels := fmt.Sprintf(`{listener=%q,master="mymaster",mode="sentinel"}`, endpoint)
	for _, want := range []string{endpoint + " mymaster sentinel 1 listening", "announced as old.example.com:6379", "holdfast_clients" + labels + " 1", "holdfast_listener_bound" + labels + " 1"} {
		if !strings.Contains(status+metrics, want) {
			t.Errorf("%q is missing:\n%s\n%s", want, status, metrics)
		}
	}

	p.reloadWithChange(t, "old.example.com", "new.example.com", 1)
	before.wantClosed(t)
	data.expect(t, "GET k", "$1\r\nv")
	after := dialAt(t, endpoint)
	after.expect(t, "AUTH secret", "+OK")
	after.expectMasterAt(t, "new.example.com:6379")
	p.awaitReadyz(t, http.StatusOK, "ready")
	p.awaitStatus(t, "one client was handed over and none stayed", func(st health.Status) bool { return st.Reload.Clients == 1 && st.Reload.Stayed == 0 })
}
