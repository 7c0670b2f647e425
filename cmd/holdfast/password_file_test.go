package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"holdfast/internal/redistest"
	"holdfast/internal/respclient"
	"holdfast/internal/rig"
)

// secret is a password file as Kubernetes mounts it: a link through a link that is swapped.
type secret struct{ dir, file string }

func newSecret(t *testing.T, password string) secret {
	t.Helper()
	dir := t.TempDir()
	s := secret{dir, filepath.Join(dir, "password")}
	if err := os.Symlink("..data/password", s.file); err != nil {
		t.Fatal(err)
	}
	s.swap(t, password)
	return s
}

func (s secret) swap(t *testing.T, password string) {
	t.Helper()
	version, next := t.TempDir(), filepath.Join(s.dir, "..next")
	if err := errors.Join(os.WriteFile(filepath.Join(version, "password"), []byte(password), 0o600),
		os.Symlink(version, next), os.Rename(next, filepath.Join(s.dir, "..data"))); err != nil {
		t.Fatal(err)
	}
}

// serving starts the program and waits until it is ready.
func serving(t *testing.T, o rig.Options) *rig.Holdfast {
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
	c, err := respclient.Dial(address, patience)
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

func TestListenerPasswordFileIsFollowed(t *testing.T) {
	c := cluster(t, redistest.Options{})
	for _, how := range []string{"shared", "dedicated", "environment"} {
		t.Run(how, func(t *testing.T) {
			s, p := newSecret(t, "first-one"), &program{address: address(t)}
			o := rig.Options{Config: fmt.Sprintf("sentinel: {addresses: [%q]}\n", c.SentinelAddrs()[0])}
			if how == "environment" {
				o.Env = []string{"HOLDFAST_MASTER=" + c.Name(), "HOLDFAST_LISTEN=" + p.address, "HOLDFAST_LISTEN_PASSWORD_FILE=" + s.file}
			} else {
				o.Config += fmt.Sprintf("listeners: [{address: %q, master: %s, mode: %s, password_file: %q}]\n", p.address, c.Name(), how, s.file)
			}
			h := serving(t, o)
			old := p.dial(t)
			old.do(t, "AUTH first-one", "+OK")

			s.swap(t, "second-one\n")
			if err := h.Await(t.Context(), func() error {
				if reply := firstReply(t, p.address, "AUTH second-one"); reply != "+OK\r\n" {
					return errors.New(reply)
				}
				return nil
			}); err != nil {
				t.Fatal(err)
			}
			onlySecond := func() {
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
			onlySecond()
			old.do(t, "SET k v", "+OK")
			old.do(t, "RESET", "+RESET")
			old.do(t, "AUTH first-one", "-WRONGPASS invalid username-password pair or user is disabled.")
			if how != "shared" {
				return
			}

			for logged, spoil := range map[string]func(){
				"is empty":     func() { s.swap(t, "\n") },
				"line break":   func() { s.swap(t, "first-one\nthird-one\n") },
				"no such file": func() { os.Remove(filepath.Join(s.dir, "..data")) },
			} {
				spoil()
				if err := h.AwaitLog(t.Context(), logged); err != nil {
					t.Fatal(err)
				}
				onlySecond()
			}
			if strings.Contains(h.Log(), "-one") {
				t.Error("the log has a password")
			}
		})
	}
}

// The files of holdfast's own logins are read before any server refuses the old password, and
// may change before the servers do.
func TestOwnPasswordFilesAreFollowed(t *testing.T) {
	c := cluster(t, redistest.Options{Password: "first-one", SentinelPassword: "first-one"})
	user := func(rules ...any) {
		t.Helper()
		if _, err := c.Nodes[0].Do(t.Context(), append([]any{"ACL", "SETUSER", "app"}, rules...)...); err != nil {
			t.Fatal(err)
		}
	}
	user("on", ">first-one", "~*", "&*", "+@all")
	sentinel, redis, app := newSecret(t, "first-one"), newSecret(t, "first-one"), newSecret(t, "first-one")
	listeners := []*program{{address: address(t)}, {address: address(t)}, {address: address(t)}}
	h := serving(t, rig.Options{Env: []string{"HOLDFAST_REDIS_PASSWORD_FILE=" + redis.file}, Config: fmt.Sprintf(`
sentinel: {addresses: [%q], password_file: %q}
listeners:
  - {address: %[5]q, master: %[3]s, trust: true}
  - {address: %[6]q, master: %[3]s, trust: true, redis: {username: app, password_file: %[4]q}}
  - {address: %[7]q, master: %[3]s, trust: true, redis: {username: app, password_file: %[4]q}, mode: dedicated}
`, c.SentinelAddrs()[0], sentinel.file, c.Name(), app.file, listeners[0].address, listeners[1].address, listeners[2].address)})
	var old []*client
	for _, p := range listeners {
		old = append(old, p.dial(t))
		old[len(old)-1].do(t, "SET k v", "+OK")
	}
	served := func(db int) { // another database needs a new connection to the node
		t.Helper()
		for i, p := range listeners {
			for _, c := range []*client{old[i], p.dial(t)} {
				c.do(t, "SET k v", "+OK")
				c.do(t, fmt.Sprint("SELECT ", db), "+OK")
				c.do(t, "MULTI", "+OK")
				c.do(t, "EXEC", "*0")
			}
		}
	}

	for _, s := range []secret{sentinel, redis, app} {
		s.swap(t, "second-one")
	}
	for _, s := range []secret{sentinel, redis, app} {
		if err := h.AwaitLog(t.Context(), s.file); err != nil {
			t.Fatal(err)
		}
	}
	served(1)
	user("resetpass", ">second-one")
	served(2)
}
