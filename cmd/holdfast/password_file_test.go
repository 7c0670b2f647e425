package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/respclient"
	"holdfast/internal/testkit/rig"
)

// mountedSecret is a password file as Kubernetes mounts it: a symlink through a directory symlink
// that is replaced atomically.
type mountedSecret struct{ dir, file string }

func newMountedSecret(t *testing.T, password string) mountedSecret {
	t.Helper()
	dir := t.TempDir()
	s := mountedSecret{dir, filepath.Join(dir, "password")}
	if err := os.Symlink("..data/password", s.file); err != nil {
		t.Fatal(err)
	}
	s.swap(t, password)
	return s
}

func (s mountedSecret) swap(t *testing.T, password string) {
	t.Helper()
	version, next := t.TempDir(), filepath.Join(s.dir, "..next")
	if err := errors.Join(os.WriteFile(filepath.Join(version, "password"), []byte(password), 0o600),
		os.Symlink(version, next), os.Rename(next, filepath.Join(s.dir, "..data"))); err != nil {
		t.Fatal(err)
	}
}

// startReady starts holdfast and waits until it is ready.
func startReady(t *testing.T, o rig.Options) *rig.Holdfast {
	t.Helper()
	h := rig.New(t, o)
	if err := h.AwaitReady(t.Context()); err != nil {
		t.Fatal(err)
	}
	return h
}

// firstReply returns the reply to the first command of a new client.
func firstReply(t *testing.T, address, command string) string {
	t.Helper()
	c, err := respclient.Dial(address, testTimeout)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	c.SendRaw(command + "\r\n")
	frame, err := c.Frame()
	if err != nil {
		t.Fatalf("%s: %v", command, err)
	}
	return frame
}

func TestListenerPasswordFileIsReread(t *testing.T) {
	c := startCluster(t, redistest.Options{})
	for _, mode := range []string{"shared", "dedicated", "environment"} {
		t.Run(mode, func(t *testing.T) {
			s, p := newMountedSecret(t, "first-one"), &process{address: freeAddr(t)}
			o := rig.Options{Config: fmt.Sprintf("sentinel: {addresses: [%q]}\n", c.SentinelAddrs()[0])}
			if mode == "environment" {
				o.Env = []string{"HOLDFAST_MASTER=" + c.MasterName(), "HOLDFAST_LISTEN=" + p.address, "HOLDFAST_LISTEN_PASSWORD_FILE=" + s.file}
			} else {
				o.Config += fmt.Sprintf("listeners: [{address: %q, master: %s, mode: %s, password_file: %q}]\n", p.address, c.MasterName(), mode, s.file)
			}
			h := startReady(t, o)
			old := p.dial(t)
			old.expect(t, "AUTH first-one", "+OK")

			s.swap(t, "second-one\n")
			if err := h.Await(t.Context(), func() error {
				if reply := firstReply(t, p.address, "AUTH second-one"); reply != "+OK\r\n" {
					return errors.New(reply)
				}
				return nil
			}); err != nil {
				t.Fatal(err)
			}
			wantOnlySecondAccepted := func() {
				t.Helper()
				for command, want := range map[string]string{
					"PING": "-NOAUTH", `AUTH ""`: "-WRONGPASS", "AUTH first-one": "-WRONGPASS", "AUTH default first-one": "-WRONGPASS",
					"HELLO 3 AUTH default first-one": "-WRONGPASS", "HELLO 3 AUTH default second-one": "%", "AUTH second-one": "+OK",
				} {
					if reply := firstReply(t, p.address, command); !strings.HasPrefix(reply, want) {
						t.Errorf("%s: %q, want %q", command, reply, want)
					}
				}
			}
			wantOnlySecondAccepted()
			old.expect(t, "SET k v", "+OK")
			old.expect(t, "RESET", "+RESET")
			old.expect(t, "AUTH first-one", "-WRONGPASS invalid username-password pair or user is disabled.")
			if mode != "shared" {
				return
			}

			for logged, corrupt := range map[string]func(){
				"is empty":     func() { s.swap(t, "\n") },
				"line break":   func() { s.swap(t, "first-one\nthird-one\n") },
				"no such file": func() { os.Remove(filepath.Join(s.dir, "..data")) },
			} {
				corrupt()
				if err := h.AwaitLog(t.Context(), logged); err != nil {
					t.Fatal(err)
				}
				wantOnlySecondAccepted()
			}
			if strings.Contains(h.Log(), "-one") {
				t.Error("the log contains a password")
			}
		})
	}
}

// holdfast rereads the password files for its own logins without waiting for a server to reject the
// old password. The files may change before the servers do.
func TestOwnPasswordFilesAreReread(t *testing.T) {
	c := startCluster(t, redistest.Options{Password: "first-one", SentinelPassword: "first-one"})
	setUser := func(rules ...any) {
		t.Helper()
		if _, err := c.Nodes[0].Do(t.Context(), append([]any{"ACL", "SETUSER", "app"}, rules...)...); err != nil {
			t.Fatal(err)
		}
	}
	setUser("on", ">first-one", "~*", "&*", "+@all")
	sentinel, redis, app := newMountedSecret(t, "first-one"), newMountedSecret(t, "first-one"), newMountedSecret(t, "first-one")
	listeners := []*process{{address: freeAddr(t)}, {address: freeAddr(t)}, {address: freeAddr(t)}}
	h := startReady(t, rig.Options{Env: []string{"HOLDFAST_REDIS_PASSWORD_FILE=" + redis.file}, Config: fmt.Sprintf(`
sentinel: {addresses: [%q], password_file: %q}
listeners:
  - {address: %[5]q, master: %[3]s, trust: true}
  - {address: %[6]q, master: %[3]s, trust: true, redis: {username: app, password_file: %[4]q}}
  - {address: %[7]q, master: %[3]s, trust: true, redis: {username: app, password_file: %[4]q}, mode: dedicated}
`, c.SentinelAddrs()[0], sentinel.file, c.MasterName(), app.file, listeners[0].address, listeners[1].address, listeners[2].address)})
	var old []*client
	for _, p := range listeners {
		old = append(old, p.dial(t))
		old[len(old)-1].expect(t, "SET k v", "+OK")
	}
	wantServed := func(db int) { // another database needs a new connection to the node
		t.Helper()
		for i, p := range listeners {
			for _, c := range []*client{old[i], p.dial(t)} {
				c.expect(t, "SET k v", "+OK")
				c.expect(t, fmt.Sprint("SELECT ", db), "+OK")
				c.expect(t, "MULTI", "+OK")
				c.expect(t, "EXEC", "*0")
			}
		}
	}

	for _, s := range []mountedSecret{sentinel, redis, app} {
		s.swap(t, "second-one")
	}
	for _, s := range []mountedSecret{sentinel, redis, app} {
		if err := h.AwaitLog(t.Context(), s.file); err != nil {
			t.Fatal(err)
		}
	}
	wantServed(1)
	setUser("resetpass", ">second-one")
	wantServed(2)
}
