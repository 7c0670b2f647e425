package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"holdfast/health"
	"holdfast/internal/testkit/pki"
	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/suite"
)

// editConfig changes the configuration file.
func (p *process) editConfig(t *testing.T, change func(string) string) {
	t.Helper()
	text, err := os.ReadFile(p.file)
	if err == nil {
		err = os.WriteFile(p.file, []byte(change(string(text))), 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// reload sends SIGHUP and waits until the successor has taken over.
func (p *process) reload(t *testing.T) {
	t.Helper()
	const doneMessage = "took over from the old process"
	n := len(p.log.matching(doneMessage))
	p.signal(t, syscall.SIGHUP)
	p.log.awaitAfter(t, n, doneMessage)
}

// The last message of a reload must not look as if holdfast had stopped.
func TestReloadLogsWhichProcessFinished(t *testing.T) {
	p := startProcess(t, startCluster(t, redistest.Options{}), "")
	p.awaitReadyz(t, http.StatusOK, "ready")
	p.reload(t)
	p.log.await(t, "the old process has finished", fmt.Sprintf(`"pid":%d,`, p.Pid()))
	if lines := p.log.matching("holdfast has stopped"); len(lines) > 0 {
		t.Errorf("logged after a reload: %q", lines)
	}
	newPID := p.status(t).PID
	p.signal(t, syscall.SIGTERM)
	p.log.await(t, "holdfast has stopped", fmt.Sprintf(`"pid":%d,`, newPID))
}

// A SIGHUP at any stage of a reload applies the configuration that is on disk at that time.
func TestSIGHUPAppliesConfigAtAnyStageOfReload(t *testing.T) {
	p := startProcess(t, startCluster(t, redistest.Options{}), "")
	p.awaitReadyz(t, http.StatusOK, "ready")
	for _, stage := range []string{
		"holdfast is starting", "the new process is serving; handing over clients", "handed over clients to the new process", "took over from the old process", "the old process has finished",
	} {
		n := len(p.log.matching(stage))
		p.signal(t, syscall.SIGHUP)
		p.log.awaitAfter(t, n, stage)
		newAddr := freeAddr(t)
		p.editConfig(t, func(text string) string {
			return strings.Replace(text, "listeners: [", `listeners: [{address: "`+newAddr+`", master: mymaster}, `, 1)
		})
		if stage != "holdfast is starting" {
			p.signal(t, syscall.SIGHUP)
		} else if code, out, errOut := runCLI(t, "reload", "-a", p.health); code != exitOK || p.status(t).Listeners[0].Address != newAddr {
			t.Errorf("reload: exit code %d, stdout %q, stderr %q; want success with the new listener in place", code, out, errOut)
		}
		p.log.await(t, `"message":"listening"`, newAddr)
	}
	if failures := p.log.matching("cannot listen"); len(failures) > 0 {
		t.Errorf("a socket was not handed over: %s", failures)
	}
	p.signal(t, syscall.SIGTERM)
	if code := p.awaitExit(t); code != exitOK {
		t.Errorf("exit code %d", code)
	}
}

// SIGHUP starts a new process with the current configuration. Clients are unaffected, whether they
// are idle, in a transaction, blocked or subscribed.
func TestSIGHUPHandsOverClients(t *testing.T) {
	servers := startCluster(t, redistest.Options{})
	p := startProcess(t, servers, "")
	p.awaitReadyz(t, http.StatusOK, "ready")
	plain, inTx, blocked, subscriber := p.dial(t), p.dial(t), p.dial(t), p.dial(t)
	plain.expect(t, "SET key value", "+OK")
	inTx.expect(t, "MULTI", "+OK")
	inTx.expect(t, "INCR counter", "+QUEUED")
	subscriber.expect(t, "SUBSCRIBE news", "*3")
	blocked.SendRaw("BLPOP queue 0\r\n")

	second := freeAddr(t)
	p.editConfig(t, func(text string) string {
		return strings.Replace(text, "listeners: [", `listeners: [{address: "`+second+`", master: mymaster}, `, 1)
	})
	commandCalls := func() (calls int) {
		info, _ := servers.Nodes[0].Info(t.Context(), "commandstats")
		_, _ = fmt.Sscanf(info["cmdstat_command"], "calls=%d", &calls)
		return calls
	}
	before := commandCalls()
	for range 3 {
		p.reload(t)
		plain.expect(t, "GET key", "$5\r\nvalue")
	}
	if n := commandCalls() - before; n > 3 { // the table may have changed since the predecessor read it
		t.Errorf("three successors sent COMMAND %d times, want at most once each", n)
	}
	inTx.expect(t, "EXEC", "*1")
	plain.expect(t, "PUBLISH news hello", ":1")
	if got, err := subscriber.Next(); !got.HasPrefix("message", "news", "hello") {
		t.Errorf("the subscriber got %s, %v", got, err)
	}
	plain.expect(t, "RPUSH queue x", ":1")
	if got, err := blocked.Next(); !got.HasPrefix("queue", "x") {
		t.Errorf("the blocked client got %s, %v", got, err)
	}
	p.awaitReadyz(t, http.StatusOK, "ready")
	if conn, err := net.Dial("tcp", second); err != nil {
		t.Errorf("dialing the new listener: %v", err)
	} else {
		conn.Close()
	}
	p.signal(t, syscall.SIGTERM)
	plain.wantClosed(t)
	if code := p.awaitExit(t); code != exitOK {
		t.Errorf("exit code %d", code)
	}
}

// A successor keeps the selected replica even if it would choose another one at startup. It
// switches only when the configuration prefers another one.
func TestReloadKeepsTheReplica(t *testing.T) {
	c := startCluster(t, redistest.Options{Replicas: 2})
	p := newProcess(t, c, "")
	p.editConfig(t, func(text string) string {
		return strings.Replace(text, "listeners: [{", "listeners: [{role: replica, ", 1)
	})
	first := slices.MinFunc(c.Nodes[1:], func(a, b *redistest.Node) int { return cmp.Compare(a.Addr, b.Addr) })
	if err := first.Freeze(); err != nil {
		t.Fatal(err)
	}
	p.start(t, nil)
	p.awaitReadyz(t, http.StatusOK, "ready") // using the other replica
	if err := first.Thaw(); err != nil {
		t.Fatal(err)
	}
	p.awaitStatus(t, "the first replica is available again", func(health.Status) bool {
		known, err := c.Sentinels[0].Do(t.Context(), "SENTINEL", "REPLICAS", c.MasterName())
		return err == nil && !strings.Contains(fmt.Sprint(known), "s_down")
	})
	inTx := p.dial(t)
	inTx.expect(t, "WATCH k", "+OK")
	for range 2 {
		p.reload(t)
	}
	inTx.expect(t, "MULTI", "+OK")
	inTx.expect(t, "EXEC", "*0")

	p.editConfig(t, func(text string) string {
		return strings.Replace(text, "listeners: [{", "listeners: [{prefer: ["+first.Addr+"], ", 1)
	})
	p.reload(t)
	if selected := p.status(t).Masters[0].Address; selected != first.Addr {
		t.Errorf("the selected replica is %s, want the preferred %s", selected, first.Addr)
	}
}

// TLS clients are handed over like any others. The old process relays them, appears in the status
// as their relay, and exits with them.
func TestReloadHandsOverTLSClients(t *testing.T) {
	authority, err := pki.New(t.TempDir(), "ca")
	if err == nil {
		err = authority.Issue("server")
	}
	if err != nil {
		t.Fatal(err)
	}
	p := newProcess(t, startCluster(t, redistest.Options{}), "")
	p.editConfig(t, func(text string) string {
		return strings.Replace(text, "listeners: [{", fmt.Sprintf("listeners: [{tls: {cert_file: %s, key_file: %s}, ", authority.File("server.pem"), authority.File("server.key")), 1)
	})
	p.start(t, nil)
	p.awaitReadyz(t, http.StatusOK, "ready")
	first, inTx := p.dial(t).withTLS(authority), p.dial(t).withTLS(authority)
	inTx.expect(t, "MULTI", "+OK")
	pids := map[int]bool{}
	for n := range 5 {
		first.expect(t, "INCR n", fmt.Sprintf(":%d", 2*n+1))
		code, out, errOut := runCLI(t, "reload", "-a", p.health)
		if code != exitOK || !strings.Contains(out, "2 clients handed over") {
			t.Fatalf("reload: exit code %d, stdout %q, stderr %q", code, out, errOut)
		}
		first.expect(t, "INCR n", fmt.Sprintf(":%d", 2*n+2))
		for pid, clients := range p.status(t).Proxy.Via {
			if pids[pid] = true; clients != 2 {
				t.Errorf("%d clients are relayed by process %d, want 2", clients, pid)
			}
		}
	}
	if len(pids) != 1 || !pids[p.Pid()] {
		t.Errorf("relaying processes = %v, want only %d", pids, p.Pid())
	}
	inTx.expect(t, "PING", "+QUEUED")
	p.signal(t, syscall.SIGTERM)
	p.log.await(t, `"clients":2`, `"message":"draining"`)
	inTx.expect(t, "EXEC", "*1")
	first.wantClosed(t)
	if code := p.awaitExit(t); code != exitOK {
		t.Errorf("exit code %d", code)
	}
}

// A client that cannot be handed over before the next reload reaches the newest process through the
// intermediate one, which waits for it.
func TestBusyClientSurvivesOverlappingReloads(t *testing.T) {
	p := startProcess(t, startCluster(t, redistest.Options{}), "")
	p.awaitReadyz(t, http.StatusOK, "ready")
	c := p.dial(t)
	large := strings.Repeat("x", 3<<20)
	fmt.Fprintf(c, "*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$%d\r\n%s", len(large), large[:2<<20])
	for range 2 {
		if code, out, errOut := runCLI(t, "reload", "-a", p.health); code != exitOK {
			t.Fatalf("reload: exit code %d, stdout %q, stderr %q", code, out, errOut)
		}
	}
	c.expect(t, large[2<<20:], "+OK")
	p.awaitStatus(t, "the client reaches the serving process", func(st health.Status) bool { return st.Proxy.Clients == 1 })
	c.expect(t, "STRLEN k", fmt.Sprintf(":%d", len(large)))
	p.signal(t, syscall.SIGTERM)
	c.wantClosed(t)
	if code := p.awaitExit(t); code != exitOK {
		t.Errorf("exit code %d", code)
	}
}

// status fetches and decodes /status.
func (p *process) status(t *testing.T) (st health.Status) {
	t.Helper()
	_, out, _ := runCLI(t, "status", "-json", "-a", p.health)
	if err := json.Unmarshal([]byte(out), &st); err != nil {
		t.Fatal(err)
	}
	return st
}

// awaitStatus waits until cond is true for the status.
func (p *process) awaitStatus(t *testing.T, what string, cond func(health.Status) bool) {
	t.Helper()
	for deadline := time.Now().Add(testTimeout); !cond(p.status(t)); time.Sleep(pollInterval) {
		if time.Now().After(deadline) {
			t.Fatalf("timed out after %v waiting until %s", testTimeout, what)
		}
	}
}

// If a reload is already in progress, holdfast reload reports the result of the next one.
func TestReloadCommandReportsLaterAttempt(t *testing.T) {
	p := newProcess(t, startCluster(t, redistest.Options{}), "")
	p.setFault(t, "none") // shortens daemon.VerifyTimeout
	p.start(t, nil)
	p.awaitReadyz(t, http.StatusOK, "ready")
	p.editConfig(t, func(text string) string { return strings.Replace(text, "master: ", "master: not", 1) })
	n := len(p.log.matching("holdfast is starting"))
	p.signal(t, syscall.SIGHUP)
	p.log.awaitAfter(t, n, "holdfast is starting")
	p.editConfig(t, func(text string) string { return strings.Replace(text, "master: not", "master: ", 1) })
	if code, out, errOut := runCLI(t, "reload", "-a", p.health); code != exitOK {
		t.Errorf("reload: exit code %d, stdout %q, stderr %q", code, out, errOut)
	}
	p.editConfig(t, func(text string) string { return strings.Replace(text, p.health, freeAddr(t), 1) })
	if code, _, errOut := runCLI(t, "reload", "-a", p.health); code != exitUnreachable || !strings.Contains(errOut, "health.address has changed") {
		t.Errorf("reload with a new health.address: exit code %d, stderr %q", code, errOut)
	}
	p.signal(t, syscall.SIGTERM)
	if code := p.awaitExit(t); code != exitOK {
		t.Errorf("exit code %d", code)
	}
}

// If the successor cannot serve, the old process and its clients are unaffected.
func TestReloadWithInvalidConfigKeepsOldProcess(t *testing.T) {
	suite.Slow(t)
	p := newProcess(t, startCluster(t, redistest.Options{Password: "secret"}), "redis: {password: secret}\n")
	p.editConfig(t, func(text string) string {
		return strings.Replace(text, "listeners: [{", "listeners: [{trust: true, ", 1)
	})
	p.setFault(t, "none") // shortens daemon.VerifyTimeout
	p.start(t, nil)
	p.awaitReadyz(t, http.StatusOK, "ready")
	c := p.dial(t)
	c.expect(t, "SET key value", "+OK")
	original, err := os.ReadFile(p.file)
	if err != nil {
		t.Fatal(err)
	}
	occupied, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer occupied.Close()
	for wantError, change := range map[string]func(string) string{
		"address already in use": func(text string) string {
			return strings.Replace(text, "listeners: [", `listeners: [{address: "`+occupied.Addr().String()+`", master: mymaster}, `, 1)
		},
		"refuses holdfast's own login": func(text string) string { return strings.Replace(text, "password: secret", "password: outdated", 1) },
		"unknown key":                  func(text string) string { return text + "magic: true\n" },
		"cannot serve master":          func(text string) string { return strings.Replace(text, "master: ", "master: not", 1) },
	} {
		p.editConfig(t, func(string) string { return change(string(original)) })
		if code, _, errOut := runCLI(t, "reload", "-a", p.health); code != exitFailure || !strings.Contains(errOut, "is still serving") || !strings.Contains(errOut, wantError) {
			t.Errorf("%s: reload: exit code %d, stderr %q", wantError, code, errOut)
		}
		c.expect(t, "GET key", "$5\r\nvalue")
		p.dial(t).expect(t, "PING", "+PONG")
		if _, out, _ := runCLI(t, "status", "-a", p.health); !strings.Contains(out, "[reload-failed, ") || !strings.Contains(out, wantError) {
			t.Errorf("%s: the status does not report the failure:\n%s", wantError, out)
		}
	}
	p.signal(t, syscall.SIGTERM)
	if code := p.awaitExit(t); code != exitOK {
		t.Errorf("exit code %d", code)
	}
}

func TestReloadKeepsMaxUnreplicatedClock(t *testing.T) {
	servers := startCluster(t, redistest.Options{Replicas: 1})
	p := startWithListener(t, servers, "master: mymaster, max_unreplicated: 1m", "")
	c := p.dial(t)
	if err := servers.Nodes[1].Freeze(); err != nil {
		t.Fatal(err)
	}
	c.expect(t, "SET k v", "+OK")
	time.Sleep(time.Second)
	p.reloadWithChange(t, "max_unreplicated: 1m", "max_unreplicated: 1s", 1)
	c.SendRaw("SET k v\r\n")
	if frame, err := c.Frame(); !strings.HasPrefix(frame, "-NOREPLICAS ") {
		t.Errorf("got %q, %v; want -NOREPLICAS", frame, err)
	}
}

// handover.linger is only for clients that cannot be handed over. These are more than the first batch.
func TestReloadWithoutLingerHandsOverAllClients(t *testing.T) {
	p := newProcess(t, startCluster(t, redistest.Options{}), "handover: {linger: 0s}\n")
	p.editConfig(t, func(s string) string { return strings.Replace(s, "max_clients: 100", "max_clients: 100, loops: 1", 1) })
	p.start(t, nil)
	p.awaitReadyz(t, http.StatusOK, "ready")
	var clients [90]*client
	for i := range clients {
		clients[i] = p.dial(t)
		clients[i].expect(t, "PING", "+PONG")
	}
	p.reload(t)
	for _, c := range clients {
		c.expect(t, "PING", "+PONG")
	}
	if r := p.status(t).Reload; r.TookOver.IsZero() || r.Clients != len(clients) {
		t.Errorf("reload = %+v, want %d clients handed over", r, len(clients))
	}
}
