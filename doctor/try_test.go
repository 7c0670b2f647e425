package doctor

import (
	"encoding/json"
	"fmt"
	"io"
	"net"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	proxyproto "github.com/pires/go-proxyproto"

	"holdfast/config"
	"holdfast/internal/testkit/pki"
	"holdfast/internal/testkit/redistest"
)

// deployListeners is deploy with the given listeners. Each is a YAML map, whose master and address
// are filled in.
func deployListeners(t *testing.T, o redistest.Options, listeners ...string) *deployment {
	t.Helper()
	d := deploy(t, o)
	d.configure("", listeners...)
	return d
}

// configure replaces the configuration. redis is added to the section of that name.
func (d *deployment) configure(redis string, listeners ...string) {
	d.Helper()
	text := fmt.Sprintf("sentinel: {addresses: ['%s'], timeout: 3s}\nredis: {password: %q, %s}\ndrain: {timeout: 0}\nlimits: {max_clients: 100}\nlisteners:\n",
		strings.Join(d.SentinelAddrs(), "', '"), string(d.cfg.Redis.Password), redis)
	for _, l := range listeners {
		if !strings.Contains(l, "address:") {
			l = "{address: '127.0.0.1:0', " + l[1:]
		}
		text += "  - {master: mymaster, " + l[1:] + "\n"
	}
	var err error
	if d.cfg, err = config.Parse([]byte(text), nil); err != nil {
		d.Fatal(err)
	}
}

// status returns the instance as doctor decodes it from the status.
func (inst *instance) status() *Instance {
	inst.Helper()
	var masters []any
	for _, m := range inst.group.Stats().Masters {
		masters = append(masters, map[string]any{"address": m.View.Master, "replicas": m.Replicas})
	}
	body, err := json.Marshal(map[string]any{"listeners": inst.proxy.Stats().Listeners, "masters": masters, "sentinels": inst.group.Stats().Sentinels})
	st := new(Instance)
	if err != nil || json.Unmarshal(body, st) != nil {
		inst.Fatalf("%v: %s", err, body)
	}
	return st
}

// wantReport checks the attempts, each given as an outcome, a space and a part of its text, and the
// IDs of the troubles.
func wantReport(t *testing.T, got Report, attempts []string, troubles ...ID) {
	t.Helper()
	if !slices.EqualFunc(got.Attempts, attempts, func(a Attempt, want string) bool {
		outcome, text, _ := strings.Cut(want, " ")
		return string(a.Outcome) == outcome && strings.Contains(a.Text, text)
	}) || !slices.EqualFunc(got.Troubles, troubles, func(t Trouble, id ID) bool { return t.ID == id }) {
		t.Errorf("got:\n%s\nwant:\n%s\n%v", got, strings.Join(attempts, "\n"), troubles)
	}
}

func (inst *instance) wantTried(attempts []string, troubles ...ID) {
	inst.Helper()
	wantReport(inst.T, tryListeners(inst.Context(), inst.cfg, inst.status()), attempts, troubles...)
}

func freeAddress(t *testing.T) string {
	port, err := redistest.FreePort()
	if err != nil {
		t.Fatal(err)
	}
	return fmt.Sprint("127.0.0.1:", port)
}

// serve calls handle for each connection to the returned address.
func serve(t *testing.T, handle func(net.Conn)) string {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { ln.Close() })
	go func() {
		for {
			c, err := ln.Accept()
			if err != nil {
				return
			}
			go func() {
				defer c.Close()
				handle(c)
			}()
		}
	}()
	return ln.Addr().String()
}

// loadBalancer returns an address that leads to backend.
func loadBalancer(t *testing.T, backend string, sendHeader bool) string {
	return serve(t, func(client net.Conn) {
		server, err := net.Dial("tcp", backend)
		if err != nil {
			return
		}
		if sendHeader {
			_, _ = proxyproto.HeaderProxyFromAddrs(1, client.RemoteAddr(), client.LocalAddr()).WriteTo(server)
		}
		go func() {
			_, _ = io.Copy(server, client)
			server.Close()
		}()
		_, _ = io.Copy(client, server)
	})
}

func TestEachKindOfListenerIsTried(t *testing.T) {
	t.Parallel()
	d := deployListeners(t, redistest.Options{Replicas: 1, Sentinels: 1, Password: "secret"},
		"{password: first}", "{}", "{mode: dedicated, trust: true}", "{mode: tunnel}", "{role: replica, password: second}", "{role: sentinel, password: third}")
	inst := d.startHoldfast()
	d.do(d.Nodes, "CONFIG", "RESETSTAT")
	inst.wantTried([]string{"ok read a key from mymaster", "ok read", "ok read", "ok read", "ok from a replica", "ok names", "ok master 127", "ok from a replica"})

	// The rest comes from Sentinel, replication, and holdfast's own checks.
	harmless := []string{"exists", "hello", "auth", "client|setname", "client|setinfo", "client|id", "client|info", "client", "command", "command|docs", "info", "role", "ping", "reset",
		"publish", "subscribe", "replconf", "config|resetstat", "config|get", "config", "select"}
	for i, reads := range []int{5, 2} {
		reply, err := d.Nodes[i].Do(t.Context(), "INFO", "commandstats")
		stats := fmt.Sprint(reply)
		if err != nil || !strings.Contains(stats, fmt.Sprintf("cmdstat_exists:calls=%d,", reads)) {
			t.Errorf("node %d did not get %d reads: %v\n%s", i, reads, err, stats)
		}
		for _, line := range strings.Split(stats, "cmdstat_")[1:] {
			if name, _, _ := strings.Cut(line, ":"); !slices.Contains(harmless, name) {
				t.Errorf("node %d got %s", i, name)
			}
		}
	}
}

func TestLoginsThatDoctorLacksAreNoTrouble(t *testing.T) {
	t.Parallel()
	d := deployListeners(t, redistest.Options{Sentinels: 1, Password: "secret"}, "{}", "{mode: tunnel}", "{role: sentinel}")
	d.do(d.Nodes, "ACL", "SETUSER", "lean", "on", ">word", "+info", "+role")
	inst := d.startHoldfast()
	running := inst.cfg
	for want, login := range map[string]config.Login{
		"partial requires a login": {},
		"partial NOPERM":           {Username: "lean", Password: "word"},
		"partial WRONGPASS":        {Password: "outdated"}, // Examine reports it as login-refused
	} {
		inst.cfg = new(*running)
		inst.cfg.Redis.Login = login
		inst.wantTried([]string{want, want, "ok names", want})
	}
	inst.cfg = new(*running)
	inst.cfg.Listeners = slices.Clone(running.Listeners)
	inst.cfg.Listeners[1].Redis.Password = "outdated"
	inst.wantTried([]string{"ok read", "partial WRONGPASS", "ok names", "ok read"}, "login-refused")
}

func TestConfigurationDiffersFromRunningHoldfast(t *testing.T) {
	t.Parallel()
	a, b, c, announce := freeAddress(t), freeAddress(t), freeAddress(t), freeAddress(t)
	var connections atomic.Int32
	stranger := serve(t, func(net.Conn) { connections.Add(1) })
	d := deployListeners(t, redistest.Options{Sentinels: 1},
		"{address: '"+a+"', password: first}", "{address: '"+b+"', password: second}", "{address: '"+c+"', networks: [192.0.2.0/24]}", "{role: sentinel}",
		"{address: '"+announce+"', announce: '"+announce+"', password: third}")
	inst := d.startHoldfast()
	d.configure("", "{address: '"+stranger+"', password: first}", "{address: '"+b+"', password: changed}", "{address: '"+announce+"', announce: '"+stranger+"', password: third}")
	inst.wantTried([]string{"partial requires a login", "failed WRONGPASS", "skipped not in this configuration", "ok names", "partial requires a login",
		"ok read", "partial announce " + announce, "skipped does not announce", "skipped reload"}, "listener-failed")

	// An endpoint is not followed to an address that the status does not have.
	st := inst.status()
	st.Listeners = st.Listeners[3:4]
	d.cfg.Listeners = nil
	wantReport(t, tryListeners(t.Context(), d.cfg, st), []string{"ok names", "skipped no bound listener"})

	st.Listeners = []InstanceListener{{Address: stranger, Master: "mymaster", Error: "address already in use"}, {Address: stranger, Master: "mymaster"}}
	wantReport(t, tryListeners(t.Context(), d.cfg, st), []string{"failed not bound", "skipped starts or stops"}, "listener-unbound")
	st.Listeners[0].Bound, st.Remote = true, true
	wantReport(t, tryListeners(t.Context(), d.cfg, st), []string{"skipped another machine"})
	if n := connections.Load(); n > 0 {
		t.Errorf("%d connections to an address that is not holdfast's", n)
	}
}

// Tests do not bind a wildcard address, so only the status and the configuration have one.
func TestWildcardIsTriedOnLoopback(t *testing.T) {
	t.Parallel()
	d := deployListeners(t, redistest.Options{Sentinels: 1}, "{password: first}", "{role: sentinel}")
	st := d.startHoldfast().status()
	for i := range st.Listeners {
		st.Listeners[i].Address = strings.Replace(st.Listeners[i].Address, "127.0.0.1", "[::]", 1)
	}
	d.configure("", "{address: '0.0.0.0:0', password: first}", "{address: ':0', role: sentinel}")
	wantReport(t, tryListeners(t.Context(), d.cfg, st), []string{"ok listener [::]:", "ok names 127.0.0.1:", "ok read"})
}

func TestNetworksAndProxyProtocolCauseNoFalseAlarm(t *testing.T) {
	t.Parallel()
	a, b, c := freeAddress(t), freeAddress(t), freeAddress(t)
	d := deployListeners(t, redistest.Options{Sentinels: 1},
		"{address: '"+a+"', proxy_protocol: [127.0.0.1], announce: '"+loadBalancer(t, a, true)+"'}",
		"{address: '"+b+"', proxy_protocol: [127.0.0.1], announce: '"+b+"'}",
		"{role: sentinel, proxy_protocol: [127.0.0.1], networks: [127.0.0.0/8]}",
		"{proxy_protocol: [192.0.2.1]}",
		"{networks: [192.0.2.0/24]}",
		"{networks: [192.0.2.0/24], proxy_protocol: [127.0.0.1]}",
		"{address: '"+c+"', networks: [192.0.2.0/24], announce: '"+loadBalancer(t, c, false)+"'}")
	inst := d.startHoldfast()
	const outside = "skipped from 127.0.0.1, which is not in"
	inst.wantTried([]string{"ok listener", "ok announce", "ok listener", "ok announce", "ok names", "ok read", "ok read", outside, outside, outside, "skipped may not be in networks"})
	for i, l := range inst.proxy.Stats().Listeners[:6] {
		if l.Denied+l.BadProxyHeaders > 0 {
			t.Errorf("listener %d: %d denied, %d bad headers", i, l.Denied, l.BadProxyHeaders)
		}
	}
}

func TestWrongAnnounceAddressesAreReported(t *testing.T) {
	t.Parallel()
	master, replica, endpoint := freeAddress(t), freeAddress(t), freeAddress(t)
	d := deployListeners(t, redistest.Options{Replicas: 1, Sentinels: 1},
		"{address: '"+master+"'}", "{address: '"+replica+"', role: replica}", "{address: '"+endpoint+"', role: sentinel}", "{mode: tunnel}")
	inst := d.startHoldfast()
	locked := redistest.New(t, redistest.Options{Password: "other"}).Nodes[0].Addr
	behind := func(backend string) string { return loadBalancer(t, backend, false) }
	for _, tc := range []struct {
		listener       int
		announce, want string
		id             ID
	}{
		{0, behind(master), "ok read", ""},
		{1, behind(replica), "ok read", ""},
		{2, behind(endpoint), "ok names " + master, ""},
		{3, behind(inst.status().Listeners[3].Address), "ok read", ""},
		{0, freeAddress(t), "failed connection refused", "announce-unreachable"},
		{0, serve(t, func(net.Conn) {}), "failed closed", "announce-unreachable"},
		{0, locked, "failed NOAUTH", "announce-unreachable"},
		{0, behind(d.Nodes[0].Addr), "failed a Redis node", "announce-misdirected"},
		{3, d.Nodes[0].Addr, "failed a Redis node", "announce-misdirected"},
		{0, replica, "failed role: replica", "announce-misdirected"},
		{0, behind(replica), "failed role replica", "announce-misdirected"},
		{0, behind(endpoint), "failed role sentinel", "announce-misdirected"},
		{2, behind(master), "failed role master", "announce-misdirected"},
		{2, d.SentinelAddrs()[0], "failed a real Sentinel", "announce-misdirected"},
		{2, behind(d.SentinelAddrs()[0]), "failed a real Sentinel", "announce-misdirected"},
	} {
		st, cfg := inst.status(), *d.cfg
		cfg.Listeners = slices.Clone(cfg.Listeners)
		st.Listeners[tc.listener].Announce, cfg.Listeners[tc.listener].Announce = tc.announce, tc.announce
		got := tryListeners(t.Context(), &cfg, st)
		got.Attempts = slices.DeleteFunc(got.Attempts, func(a Attempt) bool { return !strings.HasPrefix(a.Text, "announce ") })
		wantReport(t, got, []string{tc.want}, slices.DeleteFunc([]ID{tc.id}, func(id ID) bool { return id == "" })...)
	}
}

func TestUnreachableAnnounceIsOneWarning(t *testing.T) {
	t.Parallel()
	d := deployListeners(t, redistest.Options{Sentinels: 1}, "{announce: '"+freeAddress(t)+"'}", "{role: sentinel}")
	if got := Format(Examine(t.Context(), d.cfg, false)); strings.Contains(got, "announce") {
		t.Errorf("before the start: %s", got)
	}
	d.startHoldfast().wantTried([]string{"ok read", "failed refused", "ok names", "failed refused"}, "announce-unreachable")
}

func newCA(t *testing.T) *pki.Authority {
	ca, err := pki.New(t.TempDir(), "ca")
	if err == nil {
		err = ca.Issue("server")
	}
	if err != nil {
		t.Fatal(err)
	}
	return ca
}

func TestTLSListenersAreTried(t *testing.T) {
	t.Parallel()
	ca, other := newCA(t), newCA(t)
	if err := ca.IssueFor("elsewhere", net.IPv4(192, 0, 2, 1)); err != nil {
		t.Fatal(err)
	}
	if err := ca.IssueUntil("expired", time.Now().Add(-time.Minute)); err != nil {
		t.Fatal(err)
	}
	withTLS := func(ca *pki.Authority, name, clientCA string) string {
		return fmt.Sprintf("tls: {cert_file: %q, key_file: %q, client_ca_file: %q}}", ca.File(name+".pem"), ca.File(name+".key"), clientCA)
	}
	a, b, c := freeAddress(t), freeAddress(t), freeAddress(t)
	d := deployListeners(t, redistest.Options{Sentinels: 1},
		"{address: '"+a+"', announce: '"+a+"', password: first, proxy_protocol: [127.0.0.1], "+withTLS(ca, "server", ""),
		"{role: sentinel, "+withTLS(ca, "server", ""),
		"{role: sentinel}",
		"{address: '"+b+"', announce: '"+b+"', "+withTLS(ca, "elsewhere", ""),
		"{"+withTLS(ca, "server", ca.File("ca.pem")),
		"{announce: '"+freeAddress(t)+"', "+withTLS(ca, "server", other.File("ca.pem")),
		"{"+withTLS(ca, "expired", ""),
		"{address: '"+c+"', "+withTLS(ca, "server", ""))
	if got := Format(Examine(t.Context(), d.cfg, false)); strings.Count(got, "[certificate-mismatch]") != 1 {
		t.Errorf("before the start: %s", got)
	}
	inst := d.startHoldfast()
	inst.cfg = new(*d.cfg)
	inst.cfg.Listeners = slices.Clone(inst.cfg.Listeners)
	inst.cfg.Listeners[7].TLS = config.ServerTLS{CertFile: other.File("server.pem"), KeyFile: other.File("server.key")}
	inst.wantTried([]string{"ok listener", "ok announce", "ok names", "ok read", "ok names", "ok only one of the two", "ok listener", "failed not 127.0.0.1",
		"ok read", "skipped client certificate", "failed refused", "failed expired", "skipped other than tls.cert_file"},
		"certificate-mismatch", "announce-unreachable", "listener-failed")
	if got := ExamineRunning(t.Context(), inst.cfg, inst.status()).String(); strings.Count(got, "[certificate-mismatch]") != 1 {
		t.Errorf("while running: %s", got)
	}
}

func TestTunnelToTLSNodeIsTried(t *testing.T) {
	t.Parallel()
	ca, tlsAddress := newCA(t), freeAddress(t)
	if err := ca.IssueFor("node", net.IPv4(192, 0, 2, 1)); err != nil {
		t.Fatal(err)
	}
	_, port, _ := net.SplitHostPort(tlsAddress)
	d := deploy(t, redistest.Options{Sentinels: 1, Password: "secret",
		Args: []string{"--tls-port", port, "--tls-cert-file", ca.File("node.pem"), "--tls-key-file", ca.File("node.key"), "--tls-ca-cert-file", ca.File("ca.pem")}})
	configure := func(roots *pki.Authority) {
		d.configure(fmt.Sprintf("tls: {enabled: true, server_name: 192.0.2.1, ca_file: %q, cert_file: %q, key_file: %q}", roots.File("ca.pem"), ca.File("server.pem"), ca.File("server.key")), "{mode: tunnel}")
		d.cfg.Sentinel.AddressMap = map[string]string{d.Nodes[0].Addr: tlsAddress}
	}
	configure(ca)
	inst := d.startHoldfast()
	inst.wantTried([]string{"ok read"})
	configure(newCA(t))
	inst.wantTried([]string{"failed unknown authority"}, "listener-failed")
}

func TestHeldCommandsDoNotDelayDoctor(t *testing.T) {
	t.Parallel()
	a := freeAddress(t)
	listeners := append([]string{"{address: '" + a + "', announce: '" + a + "'}", "{role: sentinel}"}, slices.Repeat([]string{"{}"}, 10)...)
	d := deployListeners(t, redistest.Options{Sentinels: 1}, listeners...)
	inst := d.startHoldfast()
	d.Nodes[0].Kill()
	inst.waitForTrouble("master-unserved", "")
	inst.cfg = new(*d.cfg)
	inst.cfg.Sentinel.Timeout = config.Duration(time.Second)
	const held = "failed no reply within 3s"
	start := time.Now()
	inst.wantTried(append([]string{held, held, "ok names"}, slices.Repeat([]string{held}, 11)...), slices.Repeat([]ID{"listener-failed"}, 11)...)
	if elapsed := time.Since(start); elapsed > 20*time.Second { // hold.max_wait is 30 s, and attempts in sequence would take longer still
		t.Errorf("took %v", elapsed)
	}
}

// This test is not parallel, because it looks at all goroutines.
func TestNoGoroutineOfGoRedisRemains(t *testing.T) {
	inst := deployListeners(t, redistest.Options{Sentinels: 1}, "{}", "{role: sentinel}").startHoldfast()
	inst.wantTried([]string{"ok read", "ok names", "ok read"})
	buf := make([]byte, 4<<20)
	for deadline := time.Now().Add(10 * time.Second); ; time.Sleep(20 * time.Millisecond) {
		stacks := string(buf[:runtime.Stack(buf, true)])
		if !strings.Contains(stacks, "github.com/redis/go-redis") {
			return
		}
		if time.Now().After(deadline) {
			t.Fatal(stacks)
		}
	}
}
