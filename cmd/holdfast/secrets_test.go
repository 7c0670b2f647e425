package main

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"holdfast/internal/redistest"
	"holdfast/internal/rig"
)

// secretWord is part of every password here. It stands at the beginning, where it survives a
// server that shortens its errors.
const secretWord = "hunter2"

// watched is a holdfast in front of a scripted Sentinel, with every log level on.
type watched struct {
	*rig.Holdfast
	t        *testing.T
	addr     string
	sentinel *redistest.ScriptedSentinel
}

// watchSecrets starts it. sentinel and listener have further keys of those sections.
func watchSecrets(t *testing.T, s *redistest.ScriptedSentinel, master, sentinel, listener, more string) *watched {
	t.Helper()
	s.Change(func(st *redistest.SentinelState) {
		st.Masters["m"] = &redistest.MasterState{Addr: master, Epoch: 1, Quorum: 1, Fields: map[string]string{}}
	})
	w := &watched{t: t, addr: address(t), sentinel: s}
	w.Holdfast = rig.New(t, rig.Options{Config: fmt.Sprintf(`sentinel: {addresses: [%q], poll_interval: 100ms, %s}
listeners: [{address: %q, master: m, %s}]
log: {level: debug, slow_commands: 1ms}
limits: {max_clients: 100, loops: 2}
%s
`, s.Addr(), sentinel, w.addr, listener, more)})
	return w
}

// await waits until the answer for a path contains part.
func (w *watched) await(path, part string) {
	w.t.Helper()
	if err := w.Await(w.t.Context(), func() error {
		_, body, err := w.Get(w.t.Context(), path)
		if err == nil && !strings.Contains(body, part) {
			err = fmt.Errorf("%s lacks %q: %s", path, part, body)
		}
		return err
	}); err != nil {
		w.t.Fatal(err)
	}
}

// showsNoSecret examines everything that holdfast shows, and these replies to clients.
func (w *watched) showsNoSecret(replies ...string) {
	w.t.Helper()
	ctx := w.t.Context()
	shown := map[string]string{"a reply": strings.Join(replies, "\n")}
	for _, path := range []string{"/", "/status", "/readyz", "/metrics", "/clients", "/slowlog"} {
		var err error
		if _, shown[path], err = w.Get(ctx, path); err != nil {
			w.t.Fatal(err)
		}
	}
	shown["doctor"], _ = w.Command(ctx, "doctor") // it exits with 1 if it finds a trouble
	shown["the log"] = w.Log()
	for where, text := range shown {
		if at := strings.Index(strings.ToLower(text), secretWord); at >= 0 {
			w.t.Errorf("%s has a password: %s", where, text[max(0, at-150):min(len(text), at+20)])
		}
	}
}

// replyTo returns the reply to a command, whatever it is.
func (c caller) replyTo(args ...string) string {
	c.t.Helper()
	reply, err := c.Do(args...)
	if err != nil {
		c.t.Fatalf("%q: %v", args, err)
	}
	return reply.String()
}

// withoutLogins returns a real node that knows neither HELLO nor AUTH, and repeats their arguments.
func withoutLogins(t *testing.T) *redistest.Node {
	return redistest.New(t, redistest.Options{Args: []string{"--rename-command", "HELLO", "", "--rename-command", "AUTH", ""}}).Nodes[0]
}

func TestOwnPasswordsAreNotShown(t *testing.T) {
	password := secretWord + "\t'" + strings.Repeat("x", 200)
	t.Run("node", func(t *testing.T) {
		w := watchSecrets(t, redistest.NewScriptedSentinel(t), withoutLogins(t).Addr, "", "trust: true",
			fmt.Sprintf("redis: {password: %q}\nhold: {max_wait: 200ms}", password))
		w.await("/status", "unknown command 'AUTH'")
		w.showsNoSecret(callAt(t, w.addr).replyTo("GET", "k"))
	})
	for name, format := range map[string]string{
		"unknown command": "-ERR unknown command `HELLO`, with args beginning with: `%.20s`\r\n",
		"syntax":          "-ERR Syntax error in HELLO option '%s'\r\n",
		"wrong password":  "-WRONGPASS %s is wrong\r\n",
		"no error code":   "-%s\r\n",
		"no RESP":         "500 what is %s\r\n",
	} {
		t.Run("Sentinel/"+name, func(t *testing.T) {
			s := redistest.NewScriptedSentinel(t)
			for _, login := range []string{"HELLO", "AUTH"} {
				s.Handle(login, redistest.Raw(fmt.Sprintf(format, password)))
			}
			w := watchSecrets(t, s, redistest.NewScriptedNode(t).Addr(), fmt.Sprintf("password: %q", password), "", "hold: {max_wait: 50ms}")
			if err := w.AwaitLog(t.Context(), "not answering"); err != nil {
				t.Fatal(err)
			}
			w.await("/status", s.Addr())
			w.showsNoSecret(callAt(t, w.addr).replyTo("GET", "k"))
		})
	}
}

func TestReplayedLoginsAreNotShown(t *testing.T) {
	old := redistest.New(t, redistest.Options{Args: []string{"--user", "app", "on", ">" + secretWord, "~*", "&*", "+@all"}}).Nodes[0]
	next := withoutLogins(t)
	w := watchSecrets(t, redistest.NewScriptedSentinel(t), old.Addr, "", "mode: dedicated", "hold: {max_wait: 1s}")
	if err := w.AwaitReady(t.Context()); err != nil {
		t.Fatal(err)
	}
	first := callAt(t, w.addr).want("OK", "AUTH", "app", secretWord)
	// This login is replayed as a command, after the SELECT.
	later := callAt(t, w.addr).want("OK", "SELECT", "1").want("OK", "AUTH", "app", secretWord)
	w.sentinel.Switch("m", next.Addr, 2)
	if err := w.Await(t.Context(), func() error {
		if strings.Contains(callAt(t, w.addr).replyTo("AUTH", "x"), "unknown command") {
			return nil
		}
		return fmt.Errorf("%s is not served yet", next)
	}); err != nil {
		t.Fatal(err)
	}
	w.showsNoSecret(first.replyTo("GET", "k"), later.replyTo("GET", "k"))
}

func TestUnknownCommandsAreNotShown(t *testing.T) {
	for _, mode := range []string{"shared", "dedicated"} {
		t.Run(mode, func(t *testing.T) {
			// In mode dedicated holdfast never logs in here, so the node does not list its commands.
			node := redistest.New(t, redistest.Options{Password: secretWord}).Nodes[0]
			w := watchSecrets(t, redistest.NewScriptedSentinel(t), node.Addr, "", "mode: "+mode, "")
			if err := w.AwaitReady(t.Context()); err != nil {
				t.Fatal(err)
			}
			commands := []string{"*1\r\n$12\r\nAUTH hunter2\r\n", "Hunter2\r\n", "CLIENT hunter2\r\n", "*1\r\n$11\r\nget|hunter2\r\n", "sTrLen k\r\n"}
			var callers []caller
			for range commands {
				// The WATCH keeps the connection, so that each command is sent to the frozen node.
				callers = append(callers, callAt(t, w.addr).want("OK", "AUTH", secretWord).want("OK", "WATCH", "k"))
			}
			if err := node.Freeze(); err != nil {
				t.Fatal(err)
			}
			for i, c := range callers {
				if err := c.SendRaw(commands[i]); err != nil {
					t.Fatal(err)
				}
			}
			w.await("/clients", `"STRLEN"`)
			_, list, _ := w.Get(t.Context(), "/clients")
			time.Sleep(5 * time.Millisecond) // longer than log.slow_commands
			if err := node.Thaw(); err != nil {
				t.Fatal(err)
			}
			for _, c := range callers {
				if _, err := c.Receive(); err != nil {
					t.Fatal(err)
				}
			}
			w.await("/slowlog", `"STRLEN"`)
			w.showsNoSecret(list)
		})
	}
}
