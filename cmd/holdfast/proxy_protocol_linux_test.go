package main

import (
	"encoding/json"
	"fmt"
	"net"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"holdfast/health"
	"holdfast/internal/testkit/pki"
	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/respclient"
	"holdfast/internal/testkit/rig"
	"holdfast/proxy"
)

// TestBehindHAProxy puts HAProxy, with each version of the PROXY protocol, in front of a plain and a
// TLS listener for data and for Sentinel clients. HAProxy connects from 127.0.0.1, which is not in
// networks.
func TestBehindHAProxy(t *testing.T) {
	redistest.RequirePrograms(t, "haproxy")
	t.Parallel()
	ca, err := pki.New(t.TempDir(), "ca")
	if err == nil {
		err = ca.Issue("server")
	}
	if err != nil {
		t.Fatal(err)
	}
	type frontend struct {
		address string
		tls     bool
	}
	var frontends []frontend
	const access = "master: mymaster, networks: [127.0.0.2], proxy_protocol: [127.0.0.1]"
	keys, conf := access, "global\n nbthread 1\ndefaults\n mode tcp\n timeout connect 20s\n timeout client 1h\n timeout server 1h\n"
	for _, role := range []string{"master", "sentinel"} {
		for _, tls := range []string{"", fmt.Sprintf(", tls: {cert_file: %q, key_file: %q}", ca.File("server.pem"), ca.File("server.key"))} {
			listener := freeAddr(t)
			keys += fmt.Sprintf("}, {address: %q, role: %s, %s%s", listener, role, access, tls)
			for _, option := range []string{"send-proxy", "send-proxy-v2"} {
				f := frontend{freeAddr(t), tls != ""}
				conf += fmt.Sprintf("listen l%d\n bind %s\n server holdfast %s source 127.0.0.1 %s\n", len(frontends), f.address, listener, option)
				frontends = append(frontends, f)
			}
		}
	}
	p := startWithListener(t, startCluster(t, redistest.Options{}), keys, "")
	haproxy, err := rig.StartProcess(nil, exec.Command("haproxy", "-db", "-f", writeTempFile(t, conf)))
	if err != nil {
		t.Fatal(err)
	}
	defer haproxy.Kill()
	dialFrom := func(ip string, f frontend) *client {
		t.Helper()
		var nc net.Conn
		if err := haproxy.Await(t.Context(), func() (err error) {
			nc, err = (&net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(ip)}}).Dial("tcp", f.address)
			return err
		}); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { nc.Close() })
		c := &client{respclient.New(nc, testTimeout)}
		if f.tls {
			return c.withTLS(ca)
		}
		return c
	}
	connectAll := func() (admitted []*client, firstDenied string) {
		t.Helper()
		for i, f := range frontends {
			c, stranger := dialFrom("127.0.0.2", f), dialFrom("127.0.0.3", f)
			c.expect(t, "PING", "+PONG")
			if reply, err := stranger.Do("PING"); err == nil {
				t.Errorf("frontend %d: a client outside networks got %v", i, reply)
			}
			if admitted = append(admitted, c); i == 0 {
				firstDenied = stranger.LocalAddr().String()
			}
		}
		return admitted, firstDenied
	}
	expectListed := func(clients []*client) {
		t.Helper()
		_, out, _ := runCLI(t, "clients", "--json", "-a", p.health)
		var listed []proxy.ClientStats
		if err := json.Unmarshal([]byte(out), &listed); err != nil || len(listed) != len(clients) {
			t.Fatalf("want %d clients: %v\n%s", len(clients), err, out)
		}
		for i, c := range clients {
			if !slices.ContainsFunc(listed, func(l proxy.ClientStats) bool { return l.Address == c.LocalAddr().String() }) {
				t.Errorf("client %d is not listed as %s:\n%s", i, c.LocalAddr(), out)
			}
		}
	}

	clients, denied := connectAll()
	expectListed(clients)
	p.awaitStatus(t, "each listener has denied two clients", func(st health.Status) bool {
		return !slices.ContainsFunc(st.Listeners[1:], func(l proxy.ListenerStats) bool { return l.Denied != 2 || l.BadProxyHeaders != 0 })
	})
	if _, metrics, _ := p.Get(t.Context(), "/metrics"); strings.Count(metrics, "holdfast_listener_denied_total{") != 5 {
		t.Errorf("metrics:\n%s", metrics)
	}

	dataClients := clients[:4]
	for range 2 {
		p.reloadWithChange(t, "", "", len(dataClients))
		for _, c := range dataClients {
			c.expect(t, "SET k v", "+OK")
		}
		expectListed(dataClients)
	}
	if log := p.log.String(); strings.Count(log, "not in the listener's networks") != 4 || !strings.Contains(log, `"client":"`+denied+`"`) {
		t.Errorf("want one log line for each listener, the first with %s", denied)
	}
	connectAll()

	p.reloadWithChange(t, "127.0.0.2", "127.0.0.3", 0)
	for _, c := range dataClients {
		c.wantClosed(t)
	}
}
