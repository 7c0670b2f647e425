package main

import (
	"fmt"
	"net"
	"net/http"
	"strings"
	"testing"

	"holdfast/health"
	"holdfast/internal/pki"
	"holdfast/internal/redistest"
)

// listening starts a holdfast whose listener has these keys in place of its master, and waits until it is ready.
func listening(t *testing.T, c *redistest.Cluster, keys, more string) *program {
	t.Helper()
	p := configure(t, c, more)
	p.rewrite(t, strings.NewReplacer("master: mymaster", keys).Replace)
	p.run(t, nil)
	p.awaitProbe(t, http.StatusOK, "ready")
	return p
}

// change replaces words in the configuration, reloads, and waits until the successor has this many clients.
func (p *program) change(t *testing.T, from, to string, clients int) {
	t.Helper()
	p.rewrite(t, strings.NewReplacer(from, to).Replace)
	if code, out, said := call(t, "reload", "-a", p.health); code != fine {
		t.Fatalf("reload ends with %d and says %q %q", code, out, said)
	}
	p.awaitStatus(t, fmt.Sprint("the successor has clients: ", clients), func(st health.Status) bool { return st.Proxy.Clients == clients })
}

// The table of changed settings in docs/operating.md.
func TestListenerChangesUnderAClient(t *testing.T) {
	c := cluster(t, redistest.Options{})
	host, port, _ := net.SplitHostPort(redistest.New(t, redistest.Options{}).Nodes[0].Addr)
	if _, err := c.Sentinels[0].Do(t.Context(), "SENTINEL", "MONITOR", "second", host, port, "1"); err != nil {
		t.Fatal(err)
	}
	living := func(t *testing.T) (*program, *client) {
		p := listening(t, c, "master: mymaster, mode: shared, password: old", "")
		a := p.dial(t)
		a.do(t, "AUTH old", "+OK")
		a.do(t, "SELECT 3", "+OK")
		a.do(t, "SET n 1", "+OK")
		return p, a
	}
	t.Run("removed", func(t *testing.T) {
		p, a := living(t)
		p.change(t, p.address, address(t), 0)
		a.do(t, "INCR n", ":2")
		p.deserted(t)
		a.Close()
		p.log.await(t, "holdfast ends")
	})
	t.Run("master", func(t *testing.T) {
		p, a := living(t)
		p.change(t, "mymaster", "second", 0)
		a.do(t, "INCR n", ":2")
		b := p.dial(t)
		b.do(t, "AUTH old", "+OK")
		b.do(t, "SELECT 3", "+OK")
		b.do(t, "EXISTS n", ":0")
	})
	t.Run("mode", func(t *testing.T) {
		p, a := living(t)
		p.change(t, "mode: shared", "mode: dedicated", 1)
		a.do(t, "MULTI", "+OK")
		p.change(t, "mode: dedicated", "mode: shared", 1)
		a.do(t, "DISCARD", "+OK")
		p.change(t, "mode: shared, password: old", "mode: tunnel", 0)
		a.do(t, "INCR n", ":2")
	})
	t.Run("password", func(t *testing.T) {
		p, a := living(t)
		p.change(t, "password: old", "password: new", 1)
		a.do(t, "INCR n", ":2")
		b := p.dial(t)
		b.do(t, "AUTH old", "-WRONGPASS invalid username-password pair or user is disabled.")
		b.do(t, "AUTH new", "+OK")
	})
}

// After handover.linger the old process ends, with the clients that needed it, and the successor serves on.
func TestLingerExpires(t *testing.T) {
	c := cluster(t, redistest.Options{})
	ca, err := pki.New(t.TempDir(), "ca")
	if err == nil {
		err = ca.Issue("server")
	}
	if err != nil {
		t.Fatal(err)
	}
	for name, keys := range map[string]string{
		"tunnel": "mode: tunnel",
		"TLS":    fmt.Sprintf("tls: {cert_file: %s, key_file: %s}", ca.File("server.pem"), ca.File("server.key")),
	} {
		t.Run(name, func(t *testing.T) {
			p := listening(t, c, "master: mymaster, "+keys, "handover: {linger: 300ms}\ndrain: {timeout: 200ms}\n")
			served := func() *client {
				a := p.dial(t)
				if name == "TLS" {
					a = a.secure(ca)
				}
				a.do(t, "PING", "+PONG")
				return a
			}
			a := served()
			p.reload(t)
			a.ended(t)
			p.log.await(t, "holdfast ends")
			p.awaitStatus(t, "nobody is left", func(st health.Status) bool { return st.Proxy.Clients == 0 && len(st.Proxy.Via) == 0 })
			served()
		})
	}
}
