package main

import (
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"holdfast/internal/rights"
	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/respclient"
	"holdfast/internal/testkit/rig"
)

// pipeACL pipes the output of holdfast acl into redis-cli for each server, and returns the replies that
// are not OK.
func pipeACL(t *testing.T, file, on, password string, servers ...*redistest.Node) (refusals []string) {
	t.Helper()
	redistest.RequirePrograms(t, "redis-cli")
	code, commands, stderr := runCLI(t, "acl", file, "--on", on)
	if code != exitOK || commands == "" {
		t.Fatalf("exit code %d: %s", code, stderr)
	}
	for _, n := range servers {
		host, port, _ := net.SplitHostPort(n.Addr)
		cli := exec.CommandContext(t.Context(), "redis-cli", "-h", host, "-p", port)
		cli.Stdin, cli.Env = strings.NewReader(commands), append(os.Environ(), "REDISCLI_AUTH="+password)
		out, err := cli.CombinedOutput()
		noError(t, err)
		refusals = append(refusals, slices.DeleteFunc(strings.Split(string(out), "\n"), func(line string) bool { return line == "" || line == "OK" })...)
	}
	return refusals
}

func doOnAll(t *testing.T, servers []*redistest.Node, command string) (replies string) {
	t.Helper()
	var args []any
	for word := range strings.FieldsSeq(command) {
		args = append(args, word)
	}
	for _, n := range servers {
		var reply any
		var err error
		noError(t, rig.Poll(t.Context(), 20*time.Millisecond, func() error {
			if reply, err = n.Do(t.Context(), args...); errors.As(err, new(redistest.ReplyError)) {
				return nil
			}
			return err // a promotion or demotion closes all connections
		}))
		noError(t, err)
		replies += fmt.Sprint(reply)
	}
	return replies
}

func TestACLFollowsTheConfiguration(t *testing.T) {
	const base = "sentinel: {addresses: [a], username: watch, password: s3cret}\n"
	for _, test := range []struct{ config, has, hasNot string }{
		{"listeners: [{address: ':1', master: m}]", "ACL SETUSER holdfast +info,+replicaof,+config|set,+acl|list,ACL SETUSER watch +info,set redis.admin.username", "+wait,+function|list,SETUSER default"},
		{"redis: {password: s3cret}\nlisteners: [{address: ':1', master: m, acknowledge: 1, reads: replicas}]", "ACL SETUSER default +info,+wait,default +spublish +function|list\n,&holdfast:wait", "Warning"},
		{"redis: {password: s3cret}\nlisteners: [{address: ':1', master: m, trust: true}]", "Warning: the clients of :1,SETUSER holdfast-admin +info", "+wait,SETUSER default"},
		{"redis: {username: own, password: s3cret}\nlisteners: [{address: ':1', master: m, trust: true, redis: {username: app, password: s3cret}}]", "SETUSER app-admin +info,redis.admin", "SETUSER app "},
		{"redis: {username: app, password: s3cret, admin: {username: own, password: s3cret}}\nlisteners: [{address: ':1', master: m, trust: true, acknowledge: 1}]", "SETUSER own +info,+wait", "SETUSER app,Warning"},
		{"redis: {username: own, password: s3cret}\nlisteners: [{address: ':1', master: m}, {address: ':2', master: m, acknowledge: 1, redis: {username: app, password: s3cret}}]",
			"SETUSER own +info,SETUSER app +client|unblock +info +multi +exec +client|list +client|kill +config|get +role +wait\n", "own +spublish"},
		{"redis: {password: s3cret}\nlisteners: [{address: ':1', master: m, mode: tunnel}]", "+replicaof", "+script,+client|unblock"},
	} {
		code, stdout, stderr := runCLI(t, "acl", writeTempFile(t, base+test.config))
		for part := range strings.SplitSeq(test.has, ",") {
			if code != exitOK || !strings.Contains(stdout+stderr, part) {
				t.Errorf("%s: exit code %d, and no %q in\n%s%s", test.config, code, part, stdout, stderr)
			}
		}
		for part := range strings.SplitSeq(test.hasNot+",s3cret", ",") {
			if strings.Contains(stdout+stderr, part) {
				t.Errorf("%s: %q in\n%s%s", test.config, part, stdout, stderr)
			}
		}
	}
	if code, _, stderr := runCLI(t, "acl", "--on", "masters"); code != exitUsage || !strings.Contains(stderr, "nodes or sentinels") {
		t.Errorf("exit code %d: %s", code, stderr)
	}
}

func TestACLOnlyAddsRights(t *testing.T) {
	n := startCluster(t, redistest.Options{Password: "secret"}).Nodes
	configFor := func(user string) string {
		return writeTempFile(t, fmt.Sprintf("sentinel: {addresses: [a]}\nredis: {username: %q, password: word}\nlisteners: [{address: ':1', master: m}]", user))
	}
	if refusals := pipeACL(t, configFor(`it's"né\`), "nodes", "secret", n...); len(refusals) > 0 {
		t.Error(refusals)
	}
	if list := doOnAll(t, n, "ACL LIST"); !strings.Contains(list, `user it's"né\ off `) || strings.Contains(list, "nopass") {
		t.Errorf("a new user must be off: %s", list)
	}
	doOnAll(t, n, "ACL SETUSER old on >word ~* &* +get")
	for _, reply := range pipeACL(t, configFor("old"), "nodes", "secret", n...) {
		if !strings.Contains(reply, "Adding a pattern after the * pattern") {
			t.Error(reply)
		}
	}
	for _, command := range []string{"GET k", "REPLICAOF NO ONE", "SUBSCRIBE any"} {
		if reply := doOnAll(t, n, "ACL DRYRUN old "+command); reply != "OK" {
			t.Errorf("%s: %s", command, reply)
		}
	}
	if reply := firstReply(t, n[0].Addr, "AUTH old word"); reply != "+OK\r\n" {
		t.Errorf("the user has lost its password: %q", reply)
	}
}

// aclEnv is a holdfast with all features, whose users have exactly the rights that holdfast acl prints. It
// does not know the passwords of the default users.
type aclEnv struct {
	*switchoverEnv
	replicaListener string
	hasFunctions    bool
	used            map[string]bool // the rules of the commands that any node has run
}

func startACLEnv(t *testing.T, server string, used map[string]bool) *aclEnv {
	c := redistest.New(t, redistest.Options{Replicas: 2, Sentinels: 3, DownAfter: time.Minute, Server: server, Password: "secret", SentinelPassword: "secret"})
	p := &process{log: newLogBuffer(), address: freeAddr(t), health: freeAddr(t)}
	env := &aclEnv{&switchoverEnv{c, p, t, c.Nodes[0]}, freeAddr(t), server != redistest.Redis62, used}
	p.file = writeTempFile(t, fmt.Sprintf(`sentinel: {addresses: ["%s"], username: own, password: word}
redis: {admin: {username: own, password: word}}
failover: {on_crash: request, demote_old_master: true}
listeners:
  - {address: %q, master: mymaster, acknowledge: 1, acknowledge_timeout: 20s, reads: replicas, consistency: strong}
  - {address: %q, master: mymaster, role: replica}
health: {address: %q}
limits: {max_clients: 100}
`, strings.Join(c.SentinelAddrs(), `", "`), p.address, env.replicaListener, p.health))
	doOnAll(t, slices.Concat(c.Nodes, c.Sentinels), "ACL SETUSER own on >word resetchannels") // Redis 6.2 starts with all channels
	for _, reply := range append(pipeACL(t, p.file, "nodes", "secret", c.Nodes...), pipeACL(t, p.file, "sentinels", "secret", c.Sentinels...)...) {
		if env.hasFunctions || !strings.Contains(reply, "'+spublish': Unknown command") {
			t.Fatal(reply)
		}
	}
	app := slices.DeleteFunc(rights.RulesOf(rights.ClientFeatures...), func(rule string) bool { return !env.hasFunctions && rights.NeedsRedis7(rule) })
	if env.hasFunctions {
		app = append(app, "+fcall_ro")
	}
	doOnAll(t, c.Nodes, "ACL SETUSER app on >pass ~* resetchannels &news +get +set +eval +evalsha +blpop +wait +watch +multi +exec +subscribe +xread "+strings.Join(app, " "))
	doOnAll(t, c.Nodes, "CONFIG REWRITE")
	p.start(t, nil)
	p.awaitReadyz(t, 200, "ready")
	for range 3 {
		p.log.await(t, "Sentinel connected")
	}
	return env
}

// appClient sends no inline commands, which would never be shared or go to a replica.
type appClient struct{ *client }

func (c appClient) send(command string) { c.SendRaw(respclient.Request(strings.Fields(command)...)) }

func (c appClient) expect(t *testing.T, command, want string) {
	t.Helper()
	c.send(command)
	if frame, err := c.Frame(); !strings.HasPrefix(frame, want+"\r\n") {
		t.Fatalf("%s: %q, %v; want %q", command, frame, err, want)
	}
}

func (env *aclEnv) dialApp() appClient {
	c := appClient{env.dial(env.t)}
	c.expect(env.t, "AUTH app pass", "+OK")
	c.expect(env.t, "SET k v", "+OK")
	return c
}

// awaitReply waits until the reply of one of the nodes contains want. It calls step before each attempt.
func (env *aclEnv) awaitReply(nodes []*redistest.Node, command, want string, step func()) {
	env.t.Helper()
	noError(env.t, env.Await(env.t.Context(), func() error {
		if step(); !strings.Contains(doOnAll(env.t, nodes, command), want) {
			return fmt.Errorf("no %q in the reply to %s", want, command)
		}
		return nil
	}))
}

func (env *aclEnv) wantEmptyACLLogs() {
	env.t.Helper()
	for _, n := range slices.Concat(env.Nodes, env.Sentinels) {
		if entries := doOnAll(env.t, []*redistest.Node{n}, "ACL LOG"); entries != "[]" {
			env.t.Errorf("ACL LOG of %s: %s", n, entries)
		}
	}
	for line := range strings.Lines(doOnAll(env.t, env.Nodes, "INFO commandstats")) {
		if name, stats, _ := strings.Cut(strings.TrimPrefix(line, "cmdstat_"), ":"); !strings.HasPrefix(stats, "calls=0,") {
			env.used["+"+name] = true
		}
	}
}

func (env *aclEnv) wantSwitchover(args ...string) {
	env.t.Helper()
	if code, out := env.switchover(args...); code != exitOK || strings.Contains(out, "NOPERM") || strings.Contains(out, "cannot tell") {
		env.t.Fatalf("exit code %d", code)
	}
}

var aclScenarios = map[string]func(*testing.T, *aclEnv){
	"traffic and stop": func(t *testing.T, env *aclEnv) {
		c := env.dialApp()
		env.awaitReply(env.Nodes[1:], "INFO commandstats", "cmdstat_get:", func() { c.expect(t, "GET k", "$1\r\nv") })
		if env.hasFunctions {
			_, err := env.oldMaster.Do(t.Context(), "FUNCTION", "LOAD", "#!lua name=lib\nredis.register_function{function_name='one', callback=function() return 1 end, flags={'no-writes'}}")
			noError(t, err)
			env.awaitReply(env.Nodes[1:], "INFO commandstats", "cmdstat_fcall_ro:", func() { c.expect(t, "FCALL_RO one 0", ":1") })
		}
		c.expect(t, "SET k v", "+OK")
		c.expect(t, "WAIT 2 0", ":2")
		c.expect(t, "XREAD BLOCK 1 STREAMS stream $", "*-1")
		subscriber := appClient{(&process{address: env.replicaListener}).dial(t)}
		subscriber.expect(t, "AUTH app pass", "+OK")
		subscriber.expect(t, "SUBSCRIBE news", "*3")
		env.awaitReply(env.Nodes[:1], "INFO commandstats", "cmdstat_setrange:", func() {})
		c.send("BLPOP list 0")
		env.awaitReply(env.Nodes[:1], "CLIENT LIST", "cmd=blpop", func() {})
		env.signal(t, syscall.SIGTERM)
		env.awaitExit(t)
	},
	"switchover": func(t *testing.T, env *aclEnv) {
		c, watcher := env.dialApp(), env.dialApp()
		c.expect(t, "EVAL return(1) 0", ":1")
		watcher.expect(t, "WATCH k", "+OK")
		env.wantSwitchover()
		c.expect(t, "EVALSHA 930269f31393d0be681588b6ab08dccee7d6bb67 0", ":1")
		watcher.expect(t, "MULTI", "+OK")
		watcher.expect(t, "EXEC", "*-1")
	},
	"switchover with options": func(t *testing.T, env *aclEnv) {
		env.wantSwitchover("--to", env.Nodes[2].Addr, "--fence-writers")
		env.dialApp()
	},
	"paused write and demotion": func(t *testing.T, env *aclEnv) {
		c := env.dialApp()
		doOnAll(t, env.Nodes[:1], "CLIENT PAUSE 3000 WRITE")
		c.send("SET paused v")
		env.awaitReply(env.Nodes[:1], "CLIENT LIST TYPE normal", "flags=b", func() {})
		noError(t, env.Failover(t.Context()))
		_, err := c.Frame()
		noError(t, err)
		env.awaitReply(env.Nodes[:1], "INFO commandstats", "cmdstat_replicaof:", func() {})
	},
	"crash and restart": func(t *testing.T, env *aclEnv) {
		c := env.dialApp()
		c.expect(t, "WAIT 2 0", ":2")
		env.wantEmptyACLLogs()
		env.oldMaster.Kill()
		c.expect(t, "SET after v", "+OK")
		env.log.await(t, "requested a failover")
		noError(t, env.oldMaster.Restart(t.Context(), redistest.KeepData))
		env.awaitReply(env.Nodes[:1], "INFO replication", "role:slave", func() {})
	},
	"doctor": func(t *testing.T, env *aclEnv) {
		env.used = map[string]bool{} // its check of the rights sends every command
		if _, out, _ := runCLI(t, "doctor", env.file); strings.Contains(out, "rights-missing") || strings.Contains(out, "-forbidden") || strings.Contains(out, "may not run") {
			t.Error(out)
		}
		text, err := os.ReadFile(env.file)
		noError(t, err)
		misspelt := strings.NewReplacer("mymaster", "mymastre", env.health, freeAddr(t)).Replace(string(text))
		if _, out, _ := runCLI(t, "doctor", writeTempFile(t, misspelt)); !strings.Contains(out, "sentinel-no-master") {
			t.Error(out)
		}
	},
}

func TestEveryFeatureWorksWithThePrintedRights(t *testing.T) {
	redistest.RequirePrograms(t, "redis-cli")
	used := map[string]bool{}
	for name, scenario := range aclScenarios {
		t.Run(name, func(t *testing.T) {
			env := startACLEnv(t, "", used)
			scenario(t, env)
			env.wantEmptyACLLogs()
		})
	}
	// A node does not tell who has sent a command, so this misses a needless rule for one that Sentinel sends.
	for _, rule := range rights.RulesOf(rights.NodeFeatures...) {
		if rule[0] == '+' && !used[rule] && !slices.Contains(rights.CertificateUser.Rules, rule) {
			t.Errorf("no scenario has used %s", rule)
		}
	}
}

func TestEveryFeatureWorksWithThePrintedRightsOnRedis62(t *testing.T) {
	server := redistest.RequireServer(t, redistest.Redis62)
	for name, scenario := range aclScenarios {
		t.Run(name, func(t *testing.T) {
			env := startACLEnv(t, server, map[string]bool{})
			scenario(t, env)
			env.wantEmptyACLLogs()
		})
	}
}
