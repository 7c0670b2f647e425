package main

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/rig"
)

// passwordMarker is the prefix of every password in these tests. As a prefix, it is still visible
// if a server truncates its error message.
const passwordMarker = "hunter2"

// scriptedEnv is a holdfast with debug logging in front of a scripted Sentinel.
type scriptedEnv struct {
	*rig.Holdfast
	t        *testing.T
	addr     string
	sentinel *redistest.ScriptedSentinel
}

// startScriptedEnv starts holdfast. sentinel and listener are extra YAML keys for those sections.
func startScriptedEnv(t *testing.T, s *redistest.ScriptedSentinel, master, sentinel, listener, extraConfig string) *scriptedEnv {
	t.Helper()
	s.Update(func(st *redistest.SentinelState) {
		st.Masters["m"] = &redistest.MasterState{Addr: master, Epoch: 1, Quorum: 1, Fields: map[string]string{}}
	})
	env := &scriptedEnv{t: t, addr: freeAddr(t), sentinel: s}
	env.Holdfast = rig.New(t, rig.Options{Config: fmt.Sprintf(`sentinel: {addresses: [%q], poll_interval: 100ms, %s}
listeners: [{address: %q, master: m, %s}]
log: {level: debug, slow_commands: 1ms}
limits: {max_clients: 100, loops: 2}
%s
`, s.Addr(), sentinel, env.addr, listener, extraConfig)})
	return env
}

// awaitBody waits until the response for path contains part.
func (env *scriptedEnv) awaitBody(path, part string) {
	env.t.Helper()
	if err := env.Await(env.t.Context(), func() error {
		_, body, err := env.Get(env.t.Context(), path)
		if err == nil && !strings.Contains(body, part) {
			err = fmt.Errorf("%s does not contain %q: %s", path, part, body)
		}
		return err
	}); err != nil {
		env.t.Fatal(err)
	}
}

// wantNoPasswordShown checks that no password appears in the HTTP endpoints, the doctor output, the
// log or the given replies.
func (env *scriptedEnv) wantNoPasswordShown(replies ...string) {
	env.t.Helper()
	ctx := env.t.Context()
	shown := map[string]string{"a reply": strings.Join(replies, "\n")}
	for _, path := range []string{"/", "/status", "/readyz", "/metrics", "/clients", "/slowlog", "/top"} {
		var err error
		if _, shown[path], err = env.Get(ctx, path); err != nil {
			env.t.Fatal(err)
		}
	}
	shown["doctor"], _ = env.RunCommand(ctx, "doctor") // doctor exits non-zero if it finds troubles
	shown["the log"] = env.Log()
	for where, text := range shown {
		if at := strings.Index(strings.ToLower(text), passwordMarker); at >= 0 {
			env.t.Errorf("%s contains a password: %s", where, text[max(0, at-150):min(len(text), at+20)])
		}
	}
}

// replyTo returns the reply to a command, including an error reply.
func (c checkedConn) replyTo(args ...string) string {
	c.t.Helper()
	reply, err := c.Do(args...)
	if err != nil {
		c.t.Fatalf("%q: %v", args, err)
	}
	return reply.String()
}

// startNodeWithoutAuthCommands starts a real node with HELLO and AUTH disabled. Its "unknown
// command" errors echo their arguments.
func startNodeWithoutAuthCommands(t *testing.T) *redistest.Node {
	return redistest.New(t, redistest.Options{Args: []string{"--rename-command", "HELLO", "", "--rename-command", "AUTH", ""}}).Nodes[0]
}

func TestOwnPasswordsAreNotShown(t *testing.T) {
	password := passwordMarker + "\t'" + strings.Repeat("x", 200)
	t.Run("node", func(t *testing.T) {
		env := startScriptedEnv(t, redistest.NewScriptedSentinel(t), startNodeWithoutAuthCommands(t).Addr, "", "trust: true",
			fmt.Sprintf("redis: {password: %q}\nhold: {max_wait: 200ms}", password))
		env.awaitBody("/status", "unknown command 'AUTH'")
		env.wantNoPasswordShown(dialChecked(t, env.addr).replyTo("GET", "k"))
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
			env := startScriptedEnv(t, s, redistest.NewScriptedNode(t).Addr(), fmt.Sprintf("password: %q", password), "", "hold: {max_wait: 50ms}")
			if err := env.AwaitLog(t.Context(), "cannot poll the Sentinel"); err != nil {
				t.Fatal(err)
			}
			env.awaitBody("/status", s.Addr())
			env.wantNoPasswordShown(dialChecked(t, env.addr).replyTo("GET", "k"))
		})
	}
}

func TestReplayedLoginsAreNotShown(t *testing.T) {
	old := redistest.New(t, redistest.Options{Args: []string{"--user", "app", "on", ">" + passwordMarker, "~*", "&*", "+@all"}}).Nodes[0]
	next := startNodeWithoutAuthCommands(t)
	env := startScriptedEnv(t, redistest.NewScriptedSentinel(t), old.Addr, "", "mode: dedicated", "hold: {max_wait: 1s}")
	if err := env.AwaitReady(t.Context()); err != nil {
		t.Fatal(err)
	}
	first := dialChecked(t, env.addr).want("OK", "AUTH", "app", passwordMarker)
	// This login is replayed as a command, after the SELECT.
	later := dialChecked(t, env.addr).want("OK", "SELECT", "1").want("OK", "AUTH", "app", passwordMarker)
	env.sentinel.SwitchMaster("m", next.Addr, 2)
	if err := env.Await(t.Context(), func() error {
		if strings.Contains(dialChecked(t, env.addr).replyTo("AUTH", "x"), "unknown command") {
			return nil
		}
		return fmt.Errorf("%s is not served yet", next)
	}); err != nil {
		t.Fatal(err)
	}
	env.wantNoPasswordShown(first.replyTo("GET", "k"), later.replyTo("GET", "k"))
}

func TestUnknownCommandsAreNotShown(t *testing.T) {
	for _, mode := range []string{"shared", "dedicated"} {
		t.Run(mode, func(t *testing.T) {
			// In dedicated mode holdfast never logs in to this node, so it cannot fetch the command
			// table.
			node := redistest.New(t, redistest.Options{Password: passwordMarker}).Nodes[0]
			env := startScriptedEnv(t, redistest.NewScriptedSentinel(t), node.Addr, "", "mode: "+mode, "")
			if err := env.AwaitReady(t.Context()); err != nil {
				t.Fatal(err)
			}
			commands := []string{"*1\r\n$12\r\nAUTH hunter2\r\n", "Hunter2\r\n", "CLIENT hunter2\r\n", "*1\r\n$11\r\nget|hunter2\r\n", "sTrLen k\r\n"}
			var conns []checkedConn
			for range commands {
				// WATCH pins the connection, so that each command is sent to the frozen node.
				conns = append(conns, dialChecked(t, env.addr).want("OK", "AUTH", passwordMarker).want("OK", "WATCH", "k"))
			}
			if err := node.Freeze(); err != nil {
				t.Fatal(err)
			}
			for i, c := range conns {
				if err := c.SendRaw(commands[i]); err != nil {
					t.Fatal(err)
				}
			}
			env.awaitBody("/clients", `"STRLEN"`)
			_, list, _ := env.Get(t.Context(), "/clients")
			time.Sleep(5 * time.Millisecond) // longer than log.slow_commands
			if err := node.Thaw(); err != nil {
				t.Fatal(err)
			}
			for _, c := range conns {
				if _, err := c.Receive(); err != nil {
					t.Fatal(err)
				}
			}
			env.awaitBody("/slowlog", `"STRLEN"`)
			env.wantNoPasswordShown(list)
		})
	}
}
