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
	"holdfast/internal/pki"
	"holdfast/internal/redistest"
)

// rewrite changes the configuration on disk.
func (p *program) rewrite(t *testing.T, change func(string) string) {
	t.Helper()
	text, err := os.ReadFile(p.file)
	if err == nil {
		err = os.WriteFile(p.file, []byte(change(string(text))), 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// reload sends HUP and waits until a successor has everything.
func (p *program) reload(t *testing.T) {
	t.Helper()
	const ends = "took over from the previous process"
	n := len(p.log.with(ends))
	p.signal(t, syscall.SIGHUP)
	p.log.awaitNext(t, n, ends)
}

// Whatever a reload is doing when HUP comes, the configuration of that moment is what counts.
func TestHangUpAtAnyMomentOfAReload(t *testing.T) {
	p := start(t, cluster(t, redistest.Options{}), "")
	p.awaitProbe(t, http.StatusOK, "ready")
	for _, moment := range []string{
		"holdfast starts", "a successor serves and takes over the clients", "clients have gone to the successor", "took over from the previous process", "holdfast ends",
	} {
		n := len(p.log.with(moment))
		p.signal(t, syscall.SIGHUP)
		p.log.awaitNext(t, n, moment)
		late := address(t)
		p.rewrite(t, func(text string) string {
			return strings.Replace(text, "listeners: [", `listeners: [{address: "`+late+`", master: mymaster}, `, 1)
		})
		if moment != "holdfast starts" {
			p.signal(t, syscall.SIGHUP)
		} else if code, out, said := call(t, "reload", "-a", p.health); code != fine || p.status(t).Listeners[0].Address != late {
			t.Errorf("reload ends with %d and says %q %q, before the new listener is there", code, out, said)
		}
		p.log.await(t, `"message":"listening"`, late)
	}
	if lost := p.log.with("cannot listen"); len(lost) > 0 {
		t.Errorf("a socket was not passed on: %s", lost)
	}
	p.signal(t, syscall.SIGTERM)
	if code := p.exit(t); code != fine {
		t.Errorf("exit code %d", code)
	}
}

// HUP has another process go on with the configuration as it is now, and clients notice
// nothing: whatever they are in the middle of.
func TestHangUpHandsOver(t *testing.T) {
	behind := cluster(t, redistest.Options{})
	p := start(t, behind, "")
	p.awaitProbe(t, http.StatusOK, "ready")
	plain, busy, blocked, listens := p.dial(t), p.dial(t), p.dial(t), p.dial(t)
	plain.do(t, "SET key value", "+OK")
	busy.do(t, "MULTI", "+OK")
	busy.do(t, "INCR counter", "+QUEUED")
	listens.do(t, "SUBSCRIBE news", "*3")
	blocked.SendRaw("BLPOP queue 0\r\n")

	second := address(t)
	p.rewrite(t, func(text string) string {
		return strings.Replace(text, "listeners: [", `listeners: [{address: "`+second+`", master: mymaster}, `, 1)
	})
	asked := func() string {
		info, err := behind.Nodes[0].Info(t.Context(), "commandstats")
		calls, _, _ := strings.Cut(info["cmdstat_command"], ",")
		return fmt.Sprint(calls, err)
	}
	before := asked()
	for range 3 {
		p.reload(t)
		plain.do(t, "GET key", "$5\r\nvalue")
	}
	if now := asked(); now != before {
		t.Errorf("the master was asked for its commands again: %s, and before %s", now, before)
	}
	busy.do(t, "EXEC", "*1")
	plain.do(t, "PUBLISH news hello", ":1")
	if got, err := listens.Next(); !got.Is("message", "news", "hello") {
		t.Errorf("the subscriber is told %s, %v", got, err)
	}
	plain.do(t, "RPUSH queue x", ":1")
	if got, err := blocked.Next(); !got.Is("queue", "x") {
		t.Errorf("who waited is told %s, %v", got, err)
	}
	p.awaitProbe(t, http.StatusOK, "ready")
	if late, err := net.Dial("tcp", second); err != nil {
		t.Errorf("the new listener: %v", err)
	} else {
		late.Close()
	}
	p.signal(t, syscall.SIGTERM)
	plain.ended(t)
	if code := p.exit(t); code != fine {
		t.Errorf("exit code %d", code)
	}
}

// Clients whom a replica serves stay with it, though the successor, by itself, would choose another,
// until that is what the configuration says.
func TestReloadKeepsTheReplica(t *testing.T) {
	c := cluster(t, redistest.Options{Replicas: 2})
	p := configure(t, c, "")
	p.rewrite(t, func(text string) string {
		return strings.Replace(text, "listeners: [{", "listeners: [{role: replica, ", 1)
	})
	first := slices.MinFunc(c.Nodes[1:], func(a, b *redistest.Node) int { return cmp.Compare(a.Addr, b.Addr) })
	if err := first.Freeze(); err != nil {
		t.Fatal(err)
	}
	p.run(t, nil)
	p.awaitProbe(t, http.StatusOK, "ready") // with the other replica
	if err := first.Thaw(); err != nil {
		t.Fatal(err)
	}
	p.awaitStatus(t, "the first could serve, too", func(health.Status) bool {
		known, err := c.Sentinels[0].Do(t.Context(), "SENTINEL", "REPLICAS", c.Name())
		return err == nil && !strings.Contains(fmt.Sprint(known), "s_down")
	})
	busy := p.dial(t)
	busy.do(t, "WATCH k", "+OK")
	for range 2 {
		p.reload(t)
	}
	busy.do(t, "MULTI", "+OK")
	busy.do(t, "EXEC", "*0")

	p.rewrite(t, func(text string) string {
		return strings.Replace(text, "listeners: [{", "listeners: [{prefer: ["+first.Addr+"], ", 1)
	})
	p.reload(t)
	if now := p.status(t).Masters[0].Address; now != first.Addr {
		t.Errorf("%s serves, though %s is preferred now", now, first.Addr)
	}
}

// A client with TLS goes from one process to the next as any other, and what it needs of older
// ones is seen and ends with it.
func TestReloadsWithTLS(t *testing.T) {
	authority, err := pki.New(t.TempDir(), "ca")
	if err == nil {
		err = authority.Issue("server")
	}
	if err != nil {
		t.Fatal(err)
	}
	p := configure(t, cluster(t, redistest.Options{}), "")
	p.rewrite(t, func(text string) string {
		return strings.Replace(text, "listeners: [{", fmt.Sprintf("listeners: [{tls: {cert_file: %s, key_file: %s}, ", authority.File("server.pem"), authority.File("server.key")), 1)
	})
	p.run(t, nil)
	p.awaitProbe(t, http.StatusOK, "ready")
	first, busy := p.dial(t).secure(authority), p.dial(t).secure(authority)
	busy.do(t, "MULTI", "+OK")
	pids := map[int]bool{}
	for n := range 5 {
		first.do(t, "INCR n", fmt.Sprintf(":%d", 2*n+1))
		code, out, said := call(t, "reload", "-a", p.health)
		if code != fine || !strings.Contains(out, "2 clients have come along") {
			t.Fatalf("reload ends with %d and says %q %q", code, out, said)
		}
		first.do(t, "INCR n", fmt.Sprintf(":%d", 2*n+2))
		for pid, clients := range p.status(t).Proxy.Via {
			if pids[pid] = true; clients != 2 {
				t.Errorf("%d clients are relayed by %d", clients, pid)
			}
		}
	}
	if len(pids) != 1 || !pids[p.Pid()] {
		t.Errorf("relayed by %v, and not by %d alone", pids, p.Pid())
	}
	busy.do(t, "PING", "+QUEUED")
	p.signal(t, syscall.SIGTERM)
	p.log.await(t, `"clients":2`, `"message":"draining"`)
	busy.do(t, "EXEC", "*1")
	first.ended(t)
	if code := p.exit(t); code != fine {
		t.Errorf("exit code %d", code)
	}
}

// Who could not go at one reload goes at the next, by way of the process in between, which waits
// for that.
func TestReloadDuringAReload(t *testing.T) {
	p := start(t, cluster(t, redistest.Options{}), "")
	p.awaitProbe(t, http.StatusOK, "ready")
	c := p.dial(t)
	large := strings.Repeat("x", 3<<20)
	fmt.Fprintf(c, "*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$%d\r\n%s", len(large), large[:2<<20])
	for range 2 {
		if code, out, said := call(t, "reload", "-a", p.health); code != fine {
			t.Fatalf("reload ends with %d and says %q %q", code, out, said)
		}
	}
	c.do(t, large[2<<20:], "+OK")
	p.awaitStatus(t, "the client comes to the process that serves", func(st health.Status) bool { return st.Proxy.Clients == 1 })
	c.do(t, "STRLEN k", fmt.Sprintf(":%d", len(large)))
	p.signal(t, syscall.SIGTERM)
	c.ended(t)
	if code := p.exit(t); code != fine {
		t.Errorf("exit code %d", code)
	}
}

// status is what /status says.
func (p *program) status(t *testing.T) (st health.Status) {
	t.Helper()
	_, out, _ := call(t, "status", "-json", "-a", p.health)
	if err := json.Unmarshal([]byte(out), &st); err != nil {
		t.Fatal(err)
	}
	return st
}

// awaitStatus waits for a status that is as wanted.
func (p *program) awaitStatus(t *testing.T, what string, is func(health.Status) bool) {
	t.Helper()
	for end := time.Now().Add(patience); !is(p.status(t)); time.Sleep(lookAgain) {
		if time.Now().After(end) {
			t.Fatalf("waited %v in vain until %s", patience, what)
		}
	}
}

// Who asks for a reload while another is under way is told the outcome of the next one.
func TestReloadReportsAnAttemptThatBeganLater(t *testing.T) {
	p := configure(t, cluster(t, redistest.Options{}), "")
	p.fault(t, "none") // so that a successor does not look for a master for long
	p.run(t, nil)
	p.awaitProbe(t, http.StatusOK, "ready")
	p.rewrite(t, func(text string) string { return strings.Replace(text, "master: ", "master: not", 1) })
	n := len(p.log.with("holdfast starts"))
	p.signal(t, syscall.SIGHUP)
	p.log.awaitNext(t, n, "holdfast starts")
	p.rewrite(t, func(text string) string { return strings.Replace(text, "master: not", "master: ", 1) })
	if code, out, said := call(t, "reload", "-a", p.health); code != fine {
		t.Errorf("reload ends with %d and says %q %q", code, out, said)
	}
	p.rewrite(t, func(text string) string { return strings.Replace(text, p.health, address(t), 1) })
	if code, _, said := call(t, "reload", "-a", p.health); code != unreached || !strings.Contains(said, "another health.address") {
		t.Errorf("reload to another health.address ends with %d and says %q", code, said)
	}
	p.signal(t, syscall.SIGTERM)
	if code := p.exit(t); code != fine {
		t.Errorf("exit code %d", code)
	}
}

// A successor that cannot serve changes nothing.
func TestSuccessorWithAWrongConfiguration(t *testing.T) {
	p := configure(t, cluster(t, redistest.Options{Password: "secret"}), "redis: {password: secret}\n")
	p.rewrite(t, func(text string) string {
		return strings.Replace(text, "listeners: [{", "listeners: [{trust: true, ", 1)
	})
	p.fault(t, "none") // so that a successor does not look for a master for long
	p.run(t, nil)
	p.awaitProbe(t, http.StatusOK, "ready")
	c := p.dial(t)
	c.do(t, "SET key value", "+OK")
	good, err := os.ReadFile(p.file)
	if err != nil {
		t.Fatal(err)
	}
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	for fault, change := range map[string]func(string) string{
		"address already in use": func(text string) string {
			return strings.Replace(text, "listeners: [", `listeners: [{address: "`+taken.Addr().String()+`", master: mymaster}, `, 1)
		},
		"refuses holdfast's own login": func(text string) string { return strings.Replace(text, "password: secret", "password: outdated", 1) },
		"there is no such key":         func(text string) string { return text + "magic: true\n" },
		"does not find the master":     func(text string) string { return strings.Replace(text, "master: ", "master: not", 1) },
	} {
		p.rewrite(t, func(string) string { return change(string(good)) })
		if code, _, said := call(t, "reload", "-a", p.health); code != failed || !strings.Contains(said, "nothing has changed") || !strings.Contains(said, fault) {
			t.Errorf("%s: reload ends with %d and says %q", fault, code, said)
		}
		c.do(t, "GET key", "$5\r\nvalue")
		p.dial(t).do(t, "PING", "+PONG")
		if _, out, _ := call(t, "status", "-a", p.health); !strings.Contains(out, "[reload-failed, ") || !strings.Contains(out, fault) {
			t.Errorf("%s: the status does not tell:\n%s", fault, out)
		}
	}
	p.signal(t, syscall.SIGTERM)
	if code := p.exit(t); code != fine {
		t.Errorf("exit code %d", code)
	}
}
