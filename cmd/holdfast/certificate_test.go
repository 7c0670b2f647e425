package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"holdfast/internal/pki"
	"holdfast/internal/redistest"
	"holdfast/internal/respclient"
	"holdfast/internal/rig"
	"holdfast/internal/suite"
)

// certified is a holdfast that presents the certificate of the user "holdfast" to its nodes.
type certified struct {
	*rig.Holdfast
	t         *testing.T
	cluster   *redistest.Cluster
	listeners []string
}

// namedByCertificate returns the options of nodes that log a connection in by its certificate.
func namedByCertificate(t *testing.T, args ...string) redistest.Options {
	t.Helper()
	if _, err := redistest.Find("valkey-9"); err != nil {
		suite.FullOnly(t, "needs Valkey 9")
		redistest.Missing(t, err.Error())
	}
	return redistest.Options{Server: "valkey-9", Args: append([]string{"--tls-auth-clients-user", "CN"}, args...)}
}

// certify starts the cluster and holdfast. Each of listeners has the further keys of one listener.
func certify(t *testing.T, o redistest.Options, listeners ...string) *certified {
	t.Helper()
	ca, err := pki.New(t.TempDir(), "ca")
	for _, name := range []string{"server", "holdfast"} {
		if err == nil {
			err = ca.Issue(name)
		}
	}
	if err != nil {
		t.Fatal(err)
	}
	before := redistest.TLS
	redistest.TLS = ca
	t.Cleanup(func() { redistest.TLS = before })
	o.Args = append(o.Args, "--tls-auth-clients", "optional",
		"--user", "holdfast", "on", "~*", "&*", "+@all",
		"--user", "app", "on", ">app-password", "~*", "&*", "+@all")
	h := &certified{t: t, cluster: cluster(t, o)}
	text := fmt.Sprintf(`sentinel: {addresses: [%q], poll_interval: 100ms, tls: {enabled: true, ca_file: %q}}
redis: {tls: {enabled: true, ca_file: %[2]q, cert_file: %q, key_file: %q}}
limits: {max_clients: 100, loops: 1}
listeners:
`, h.cluster.SentinelAddrs()[0], ca.File("ca.pem"), ca.File("holdfast.pem"), ca.File("holdfast.key"))
	for _, keys := range listeners {
		h.listeners = append(h.listeners, address(t))
		text += fmt.Sprintf("  - {address: %q, master: mymaster, %s}\n", h.listeners[len(h.listeners)-1], keys)
	}
	h.Holdfast = rig.New(t, rig.Options{Config: text})
	if err := h.AwaitReady(t.Context()); err != nil {
		t.Fatal(err)
	}
	return h
}

// caller is a client that fails the test if it gets no reply.
type caller struct {
	*respclient.Conn
	t *testing.T
}

func callAt(t *testing.T, addr string) caller {
	t.Helper()
	c, err := respclient.Dial(addr, rig.Timeout)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return caller{c, t}
}

func (h *certified) dial(listener int) caller { return callAt(h.t, h.listeners[listener]) }

// want sends a command and expects a reply that contains part.
func (c caller) want(part string, args ...string) caller {
	c.t.Helper()
	reply, err := c.Do(args...)
	if err != nil {
		c.t.Fatalf("%q at %s: %v", args, c.RemoteAddr(), err)
	}
	if !strings.Contains(reply.String(), part) {
		c.t.Errorf("%q at %s: got %s, want %s", args, c.RemoteAddr(), reply, part)
	}
	return c
}

// is expects the client to be this user, on a shared connection and on one of its own.
func (c caller) is(user string) caller {
	c.t.Helper()
	c.want(`"`+user+`"`, "ACL", "WHOAMI").want("OK", "WATCH", "k")
	return c.want(`"`+user+`"`, "ACL", "WHOAMI").want("OK", "UNWATCH")
}

func (c caller) isRefused() caller {
	c.t.Helper()
	return c.want("NOAUTH", "GET", "k").want("NOAUTH", "ACL", "WHOAMI").want("NOAUTH", "WATCH", "k")
}

// failOver promotes the replica and waits until holdfast serves it.
func (h *certified) failOver() {
	h.t.Helper()
	ctx := h.t.Context()
	if err := h.cluster.Failover(ctx); err != nil {
		h.t.Fatal(err)
	}
	if err := rig.Poll(ctx, 50*time.Millisecond, func() error {
		var st struct {
			Masters []struct{ State, Address string }
		}
		if err := h.Status(ctx, &st); err != nil {
			return err
		}
		if m := st.Masters[0]; m.State != "serving" || m.Address != h.cluster.Nodes[1].Addr {
			return fmt.Errorf("the master is %+v", m)
		}
		return nil
	}); err != nil {
		h.t.Fatal(err)
	}
}

func (h *certified) reload() {
	h.t.Helper()
	if out, err := h.Command(h.t.Context(), "reload"); err != nil {
		h.t.Fatalf("%v: %s", err, out)
	}
}

func TestCertificateLogsNoClientIn(t *testing.T) {
	o := namedByCertificate(t)
	o.Password, o.Replicas = "default-password", 1
	h := certify(t, o, "mode: shared", "mode: dedicated", "reads: replicas, consistency: eventual", "role: replica",
		"password: front", "password: front, redis: {username: app, password: app-password}")
	check := func() {
		for i := range 4 {
			h.dial(i).isRefused()
			h.dial(i).want("NOAUTH", "HELLO", "3").isRefused()
			h.dial(i).want("NOAUTH", "SELECT", "1").isRefused()
			h.dial(i).want("WRONGPASS", "AUTH", "app", "wrong").isRefused()
			h.dial(i).want("WRONGPASS", "HELLO", "3", "AUTH", "app", "wrong").isRefused()
			h.dial(i).want("OK", "AUTH", "app", "app-password").is("app").want("RESET", "RESET").isRefused()
		}
		h.dial(4).want("OK", "AUTH", "front").isRefused()
		h.dial(5).isRefused().want("OK", "AUTH", "front").is("app").want("RESET", "RESET").isRefused()
	}
	shared, dedicated := h.dial(0).isRefused(), h.dial(1).isRefused()
	check()
	h.reload()
	shared.isRefused()
	check()
	h.failOver()
	for _, c := range []caller{shared, dedicated, h.dial(0), h.dial(1)} {
		c.isRefused()
	}
}

func TestCertificateAddsNothingToTheDefaultUser(t *testing.T) {
	for name, args := range map[string][]string{
		"with RESET":              nil,
		"without RESET":           {"--rename-command", "RESET", ""},
		"without RESET and HELLO": {"--rename-command", "RESET", "", "--rename-command", "HELLO", ""},
	} {
		t.Run(name, func(t *testing.T) {
			o := namedByCertificate(t, append(args, "--user", "default", "on", "nopass", "~public", "~k", "&*", "+@all")...)
			h := certify(t, o, "mode: shared", "mode: dedicated", "password: front")
			for _, c := range []caller{h.dial(0), h.dial(1), h.dial(2).want("OK", "AUTH", "front")} {
				c.want("NOPERM", "GET", "private").is("default").want("OK", "SELECT", "1").is("default")
			}
		})
	}
}

func TestCertificateAddsNothingAtReplicas(t *testing.T) {
	o := namedByCertificate(t, "--user", "default", "on", "nopass", "~public", "&*", "+@all")
	o.Replicas = 1
	h := certify(t, o, "reads: replicas, consistency: eventual", "role: replica")
	c := h.dial(0)
	if err := rig.Poll(t.Context(), 20*time.Millisecond, func() error {
		c.want("null", "GET", "public")
		stats, err := h.cluster.Nodes[1].Info(t.Context(), "commandstats")
		if err == nil && stats["cmdstat_get"] == "" {
			err = errors.New("the replica has answered no read")
		}
		return err
	}); err != nil {
		t.Fatal(err)
	}
	c.want("NOPERM", "GET", "private")
	h.dial(1).want("NOPERM", "GET", "private")
}

// A trusted client and an anonymous one both have no password, and must not share connections.
func TestTrustedClientsAreTheUserOfTheCertificate(t *testing.T) {
	for name, password := range map[string]string{"locked": "default-password", "open": ""} {
		t.Run(name, func(t *testing.T) {
			o := namedByCertificate(t)
			o.Password = password
			h := certify(t, o, "trust: true", "trust: true, mode: dedicated", "mode: shared")
			for range 3 {
				h.dial(0).is("holdfast").want("RESET", "RESET").is("holdfast").want("OK", "AUTH", "app", "app-password").is("app")
				h.dial(1).is("holdfast")
				if c := h.dial(2); password == "" {
					c.is("default").want("proto", "HELLO", "3").is("default")
				} else {
					c.isRefused()
				}
			}
		})
	}
}

func TestCertificateThatCannotBeLoggedOutServesNobody(t *testing.T) {
	for name, args := range map[string][]string{
		"without RESET":           {"--rename-command", "RESET", ""},
		"without RESET and HELLO": {"--rename-command", "RESET", "", "--rename-command", "HELLO", ""},
	} {
		t.Run(name, func(t *testing.T) {
			o := namedByCertificate(t, args...)
			o.Password = "default-password"
			h := certify(t, o, "mode: shared", "mode: dedicated")
			callers := []caller{h.dial(0), h.dial(1)}
			for _, c := range callers {
				if err := c.Send("SET", "k", "v"); err != nil {
					t.Fatal(err)
				}
			}
			ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
			defer cancel()
			if err := h.AwaitLog(ctx, "refuses the RESET"); err != nil {
				t.Error(err)
			}
			if n, err := h.cluster.Nodes[0].Do(t.Context(), "EXISTS", "k"); err != nil || fmt.Sprint(n) != "0" {
				t.Errorf("EXISTS: %v, %v", n, err)
			}
		})
	}
}

// Most nodes only verify the certificate. Clients are served there whichever commands are missing.
func TestCertificateWithoutAUserNeedsNoReset(t *testing.T) {
	for _, password := range []string{"", "default-password"} {
		for _, missing := range []string{"RESET", "RESET HELLO", "RESET HELLO AUTH"} {
			if password != "" && strings.Contains(missing, "AUTH") {
				continue
			}
			t.Run(password+" without "+missing, func(t *testing.T) {
				o := redistest.Options{Password: password}
				for name := range strings.FieldsSeq(missing) {
					o.Args = append(o.Args, "--rename-command", name, "")
				}
				h := certify(t, o, "mode: shared", "mode: dedicated")
				for _, c := range []caller{h.dial(0), h.dial(1)} {
					if password != "" {
						c.isRefused().want("OK", "AUTH", password)
					}
					c.is("default")
				}
			})
		}
	}
}

// A user with nopass accepts the empty password. Its client must not become another user on its
// next connection.
func TestEmptyPasswordIsALogin(t *testing.T) {
	h := certify(t, redistest.Options{Args: []string{"--user", "guest", "on", "nopass", "~k", "+@all"}}, "mode: shared")
	h.dial(0).want("OK", "AUTH", "guest", "").want("OK", "SELECT", "1").is("guest")
}

func TestTrustInACertificateWithoutAUserIsReported(t *testing.T) {
	h := certify(t, redistest.Options{Password: "default-password"}, "trust: true")
	if err := h.dial(0).Send("GET", "k"); err != nil {
		t.Fatal(err)
	}
	if err := h.AwaitLog(t.Context(), "grants none to holdfast's certificate"); err != nil {
		t.Error(err)
	}
}
