package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"holdfast/internal/testkit/pki"
	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/respclient"
	"holdfast/internal/testkit/rig"
	"holdfast/internal/testkit/suite"
)

// certEnv is a cluster and a holdfast that presents a client certificate for the user "holdfast" to
// the nodes.
type certEnv struct {
	*rig.Holdfast
	t         *testing.T
	cluster   *redistest.Cluster
	listeners []string
}

// certLoginOptions returns options for nodes that authenticate a connection by its client
// certificate.
func certLoginOptions(t *testing.T, args ...string) redistest.Options {
	t.Helper()
	if _, err := redistest.FindServer("valkey-9"); err != nil {
		suite.FullOnly(t, "needs Valkey 9")
		redistest.SkipOrFail(t, err.Error())
	}
	return redistest.Options{Server: "valkey-9", Args: append([]string{"--tls-auth-clients-user", "CN"}, args...)}
}

// startCertEnv starts the cluster and holdfast. Each element of listeners has extra YAML keys for
// one listener.
func startCertEnv(t *testing.T, o redistest.Options, listeners ...string) *certEnv {
	t.Helper()
	return startCertEnvWithAdmin(t, o, "{}", listeners...)
}

// startCertEnvWithAdmin is startCertEnv with a value for redis.admin.
func startCertEnvWithAdmin(t *testing.T, o redistest.Options, admin string, listeners ...string) *certEnv {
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
	savedTLS := redistest.TLS
	redistest.TLS = ca
	t.Cleanup(func() { redistest.TLS = savedTLS })
	o.Args = append(o.Args, "--tls-auth-clients", "optional",
		"--user", "holdfast", "on", "~*", "&*", "+@all",
		"--user", "app", "on", ">app-password", "~*", "&*", "+@all")
	env := &certEnv{t: t, cluster: startCluster(t, o)}
	text := fmt.Sprintf(`sentinel: {addresses: [%q], poll_interval: 100ms, tls: {enabled: true, ca_file: %q}}
redis: {tls: {enabled: true, ca_file: %[2]q, cert_file: %q, key_file: %q}, admin: %s}
limits: {max_clients: 100, loops: 1}
listeners:
`, env.cluster.SentinelAddrs()[0], ca.File("ca.pem"), ca.File("holdfast.pem"), ca.File("holdfast.key"), admin)
	for _, keys := range listeners {
		env.listeners = append(env.listeners, freeAddr(t))
		text += fmt.Sprintf("  - {address: %q, master: mymaster, %s}\n", env.listeners[len(env.listeners)-1], keys)
	}
	env.Holdfast = rig.New(t, rig.Options{Config: text})
	if err := env.AwaitReady(t.Context()); err != nil {
		t.Fatal(err)
	}
	return env
}

// checkedConn is a client connection that fails the test if a command gets no reply.
type checkedConn struct {
	*respclient.Conn
	t *testing.T
}

func dialChecked(t *testing.T, addr string) checkedConn {
	t.Helper()
	c, err := respclient.Dial(addr, rig.Timeout)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return checkedConn{c, t}
}

func (env *certEnv) dial(listener int) checkedConn {
	return dialChecked(env.t, env.listeners[listener])
}

// want sends a command and expects a reply that contains part.
func (c checkedConn) want(part string, args ...string) checkedConn {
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

// wantUser checks that the client is logged in as user, on both a shared and a pinned connection.
func (c checkedConn) wantUser(user string) checkedConn {
	c.t.Helper()
	c.want(`"`+user+`"`, "ACL", "WHOAMI").want("OK", "WATCH", "k")
	return c.want(`"`+user+`"`, "ACL", "WHOAMI").want("OK", "UNWATCH")
}

func (c checkedConn) wantNoAuth() checkedConn {
	c.t.Helper()
	return c.want("NOAUTH", "GET", "k").want("NOAUTH", "ACL", "WHOAMI").want("NOAUTH", "WATCH", "k")
}

// failOver promotes the replica and waits until holdfast serves it.
func (env *certEnv) failOver() {
	env.t.Helper()
	ctx := env.t.Context()
	if err := env.cluster.Failover(ctx); err != nil {
		env.t.Fatal(err)
	}
	if err := rig.Poll(ctx, 50*time.Millisecond, func() error {
		var st struct {
			Masters []struct{ State, Address string }
		}
		if err := env.Status(ctx, &st); err != nil {
			return err
		}
		if m := st.Masters[0]; m.State != "serving" || m.Address != env.cluster.Nodes[1].Addr {
			return fmt.Errorf("the master is %+v", m)
		}
		return nil
	}); err != nil {
		env.t.Fatal(err)
	}
}

func (env *certEnv) reload() {
	env.t.Helper()
	if out, err := env.RunCommand(env.t.Context(), "reload"); err != nil {
		env.t.Fatalf("%v: %s", err, out)
	}
}

func TestCertificateDoesNotAuthenticateClients(t *testing.T) {
	suite.Slow(t)
	o := certLoginOptions(t)
	o.Password, o.Replicas = "default-password", 1
	env := startCertEnv(t, o, "mode: shared", "mode: dedicated", "reads: replicas, consistency: eventual", "role: replica",
		"password: front", "password: front, redis: {username: app, password: app-password}")
	check := func() {
		for i := range 4 {
			env.dial(i).wantNoAuth()
			env.dial(i).want("NOAUTH", "HELLO", "3").wantNoAuth()
			env.dial(i).want("NOAUTH", "SELECT", "1").wantNoAuth()
			env.dial(i).want("WRONGPASS", "AUTH", "app", "wrong").wantNoAuth()
			env.dial(i).want("WRONGPASS", "HELLO", "3", "AUTH", "app", "wrong").wantNoAuth()
			env.dial(i).want("OK", "AUTH", "app", "app-password").wantUser("app").want("RESET", "RESET").wantNoAuth()
		}
		env.dial(4).want("OK", "AUTH", "front").wantNoAuth()
		env.dial(5).wantNoAuth().want("OK", "AUTH", "front").wantUser("app").want("RESET", "RESET").wantNoAuth()
	}
	shared, dedicated := env.dial(0).wantNoAuth(), env.dial(1).wantNoAuth()
	check()
	env.reload()
	shared.wantNoAuth()
	check()
	env.failOver()
	for _, c := range []checkedConn{shared, dedicated, env.dial(0), env.dial(1)} {
		c.wantNoAuth()
	}
}

func TestCertificateGrantsDefaultUserNoExtraRights(t *testing.T) {
	for name, args := range map[string][]string{
		"with RESET":              nil,
		"without RESET":           {"--rename-command", "RESET", ""},
		"without RESET and HELLO": {"--rename-command", "RESET", "", "--rename-command", "HELLO", ""},
	} {
		t.Run(name, func(t *testing.T) {
			o := certLoginOptions(t, append(args, "--user", "default", "on", "nopass", "~public", "~k", "&*", "+@all")...)
			env := startCertEnv(t, o, "mode: shared", "mode: dedicated", "password: front")
			for _, c := range []checkedConn{env.dial(0), env.dial(1), env.dial(2).want("OK", "AUTH", "front")} {
				c.want("NOPERM", "GET", "private").wantUser("default").want("OK", "SELECT", "1").wantUser("default")
			}
		})
	}
}

func TestCertificateGrantsNoExtraRightsOnReplicas(t *testing.T) {
	o := certLoginOptions(t, "--user", "default", "on", "nopass", "~public", "&*", "+@all")
	o.Replicas = 1
	env := startCertEnv(t, o, "reads: replicas, consistency: eventual", "role: replica")
	c := env.dial(0)
	if err := rig.Poll(t.Context(), 20*time.Millisecond, func() error {
		c.want("null", "GET", "public")
		stats, err := env.cluster.Nodes[1].Info(t.Context(), "commandstats")
		if err == nil && stats["cmdstat_get"] == "" {
			err = errors.New("the replica has not served a read yet")
		}
		return err
	}); err != nil {
		t.Fatal(err)
	}
	c.want("NOPERM", "GET", "private")
	env.dial(1).want("NOPERM", "GET", "private")
}

// Neither a trusted client nor an anonymous one sends a password, but they must not share
// connections.
func TestTrustedClientsUseCertificateUser(t *testing.T) {
	for name, password := range map[string]string{"locked": "default-password", "open": ""} {
		t.Run(name, func(t *testing.T) {
			o := certLoginOptions(t)
			o.Password = password
			env := startCertEnv(t, o, "trust: true", "trust: true, mode: dedicated", "mode: shared")
			for range 3 {
				env.dial(0).wantUser("holdfast").want("RESET", "RESET").wantUser("holdfast").want("OK", "AUTH", "app", "app-password").wantUser("app")
				env.dial(1).wantUser("holdfast")
				if c := env.dial(2); password == "" {
					c.wantUser("default").want("proto", "HELLO", "3").wantUser("default")
				} else {
					c.wantNoAuth()
				}
			}
		})
	}
}

func TestNoClientIsServedIfCertificateLoginCannotBeReset(t *testing.T) {
	for name, args := range map[string][]string{
		"without RESET":           {"--rename-command", "RESET", ""},
		"without RESET and HELLO": {"--rename-command", "RESET", "", "--rename-command", "HELLO", ""},
	} {
		t.Run(name, func(t *testing.T) {
			o := certLoginOptions(t, args...)
			o.Password = "default-password"
			env := startCertEnv(t, o, "mode: shared", "mode: dedicated")
			conns := []checkedConn{env.dial(0), env.dial(1)}
			for _, c := range conns {
				if err := c.Send("SET", "k", "v"); err != nil {
					t.Fatal(err)
				}
			}
			ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
			defer cancel()
			if err := env.AwaitLog(ctx, "refuses the RESET"); err != nil {
				t.Error(err)
			}
			if n, err := env.cluster.Nodes[0].Do(t.Context(), "EXISTS", "k"); err != nil || fmt.Sprint(n) != "0" {
				t.Errorf("EXISTS: %v, %v", n, err)
			}
		})
	}
}

// Most nodes only verify the certificate and derive no user from it. They must be usable even if
// RESET, HELLO or AUTH is disabled.
func TestCertificateWithoutAUserNeedsNoReset(t *testing.T) {
	suite.Slow(t)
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
				env := startCertEnv(t, o, "mode: shared", "mode: dedicated")
				for _, c := range []checkedConn{env.dial(0), env.dial(1)} {
					if password != "" {
						c.wantNoAuth().want("OK", "AUTH", password)
					}
					c.wantUser("default")
				}
			})
		}
	}
}

// A nopass user accepts an empty password. The client must still be that user on its next upstream
// connection.
func TestLoginWithEmptyPasswordIsReplayed(t *testing.T) {
	env := startCertEnv(t, redistest.Options{Args: []string{"--user", "guest", "on", "nopass", "~k", "+@all"}}, "mode: shared")
	env.dial(0).want("OK", "AUTH", "guest", "").want("OK", "SELECT", "1").wantUser("guest")
}

func TestTrustedListenerLogsFailedCertificateLogin(t *testing.T) {
	env := startCertEnv(t, redistest.Options{Password: "default-password"}, "trust: true")
	if err := env.dial(0).Send("GET", "k"); err != nil {
		t.Fatal(err)
	}
	if err := env.AwaitLog(t.Context(), "does not log holdfast in by its certificate"); err != nil {
		t.Error(err)
	}
}
