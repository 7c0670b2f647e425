package doctor

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/testkit/pki"
	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/suite"
)

// A command is either known to change nothing, or is built in remedies.go by a function that saves
// the change.
func TestEveryChangeIsSaved(t *testing.T) {
	readOnly := regexp.MustCompile(`^(ss -ltnp|holdfast clients|%s (INFO \w+|CONFIG GET \S+|ACL LIST|MODULE LIST|SENTINEL (MASTERS|(MASTER|SENTINELS|CKQUORUM|%s) %s)))$`)
	savedBy := map[*regexp.Regexp]*regexp.Regexp{
		regexp.MustCompile(`CONFIG SET|REPLICAOF|SLAVEOF|MODULE LOAD`): regexp.MustCompile(`s\.suggestSaved\(|CONFIG REWRITE`),
		regexp.MustCompile(`SENTINEL RESET`):                           regexp.MustCompile(`SENTINEL FLUSHCONFIG`),
		regexp.MustCompile(`ACL (SET|DEL)USER`):                        regexp.MustCompile(`ACL SAVE`),
	}
	files, _ := filepath.Glob("*.go")
	for _, name := range slices.DeleteFunc(files, func(name string) bool { return strings.HasSuffix(name, "_test.go") || name == "commands.go" }) {
		source, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		positions := token.NewFileSet()
		file, err := parser.ParseFile(positions, name, source, 0)
		if err != nil {
			t.Fatal(err)
		}
		text := func(n ast.Node) string { return string(source[n.Pos()-file.FileStart : n.End()-file.FileStart]) }
		ast.Inspect(file, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.CallExpr:
				if strings.HasSuffix(text(n.Fun), ".withCommand") {
					if format, _ := strconv.Unquote(text(n.Args[0])); !readOnly.MatchString(format) {
						t.Errorf("%s: %s is not known to be read-only; use a function of remedies.go", positions.Position(n.Pos()), text(n.Args[0]))
					}
				}
			case *ast.SelectorExpr:
				if n.Sel.Name == "setCommand" && name != "remedies.go" {
					t.Errorf("%s: setCommand belongs in remedies.go", positions.Position(n.Pos()))
				}
			case *ast.FuncDecl:
				for change, save := range savedBy {
					if name == "remedies.go" && change.MatchString(text(n.Body)) && !save.MatchString(text(n.Body)) {
						t.Errorf("%s does not save %s", n.Name, change.FindString(text(n.Body)))
					}
				}
			}
			return true
		})
	}
}

// requireRedisCLI skips a test that runs remedies.
func requireRedisCLI(t *testing.T) {
	if _, err := runInShell(t, "bash", "command -v redis-cli", ""); err != nil {
		redistest.SkipOrFail(t, "redis-cli is not installed")
	}
}

// awaitTroubles calls Examine until cond holds.
func (d *deployment) awaitTroubles(what string, cond func([]Trouble) bool) (troubles []Trouble) {
	d.Helper()
	for deadline := time.Now().Add(time.Minute); time.Now().Before(deadline); {
		if troubles = Examine(d.Context(), d.cfg, false); cond(troubles) {
			return troubles
		}
	}
	d.Fatalf("timed out waiting for %s; troubles:\n%s", what, Format(troubles))
	return nil
}

func hasID(troubles []Trouble, id ID) bool {
	return slices.ContainsFunc(troubles, func(t Trouble) bool { return t.ID == id })
}

// awaitCommand waits until trouble id suggests a command that contains substr.
func (d *deployment) awaitCommand(id ID, substr string) (command string) {
	d.Helper()
	d.awaitTroubles(fmt.Sprintf("%s to suggest %q", id, substr), func(troubles []Trouble) bool {
		return slices.ContainsFunc(troubles, func(t Trouble) bool {
			command = t.Command
			return t.ID == id && strings.Contains(command, substr)
		})
	})
	return command
}

// paste runs command in shell and types input.
func (d *deployment) paste(shell, command, input string) {
	d.Helper()
	d.Log(shell, "$", command)
	if out, err := runInShell(d.T, shell, command, input); err != nil || strings.Contains(out, "NOAUTH") {
		d.Fatalf("%v\n%s", err, out)
	}
}

// crash kills the servers and starts them again.
func (d *deployment) crash(servers ...*redistest.Node) {
	d.Helper()
	for _, n := range servers {
		n.Kill()
		if err := n.Restart(d.Context(), redistest.KeepData); err != nil {
			d.Fatal(err)
		}
	}
}

// saveSetting changes a setting of the nodes for good.
func (d *deployment) saveSetting(nodes []*redistest.Node, name, value string) {
	d.Helper()
	d.do(nodes, "CONFIG", "SET", name, value)
	d.do(nodes, "CONFIG", "REWRITE")
}

// expectReply checks that the reply of each server contains want.
func (d *deployment) expectReply(servers []*redistest.Node, want string, args ...any) {
	d.Helper()
	for _, n := range servers {
		if reply, err := n.Do(d.Context(), args...); err != nil || !strings.Contains(fmt.Sprint(reply), want) {
			d.Errorf("%s: %v = %v (%v), want %q", n, args, reply, err, want)
		}
	}
}

// remedyCase is a fault whose remedy changes a server.
type remedyCase struct {
	id        ID
	substr    string // of the command
	sentinels bool   // the command goes to the Sentinels
	asks      bool   // the command asks for the nodes' password as a value
	cause     func(d *deployment)
	check     func(d *deployment) // crashes the changed servers, and checks the result
}

var remedyCases = []remedyCase{
	{id: "restart-empties", substr: "appendonly",
		cause: func(d *deployment) {
			d.do(d.Nodes[:1], "SET", "key", "kept")
			d.do(d.Nodes[:1], "CONFIG", "SET", "rdb-key-save-delay", "1500000") // the first rewrite outlasts a remedy that does not wait
		},
		check: func(d *deployment) {
			d.crash(d.Nodes[0])
			d.expectReply(d.Nodes[:1], "kept", "GET", "key")
		}},
	{id: "persistence-differs", substr: "appendonly",
		cause: func(d *deployment) { d.saveSetting(d.Nodes[2:], "appendonly", "yes") }, // leaves one replica without it
		check: crashAndGet(1, "appendonly", "yes")},
	{id: "replica-writable", substr: "replica-read-only",
		cause: func(d *deployment) { d.saveSetting(d.Nodes[1:2], "replica-read-only", "no") },
		check: crashAndGet(1, "replica-read-only", "yes")},
	{id: "writes-stop", substr: "min-replicas-to-write",
		cause: func(d *deployment) { d.saveSetting(d.Nodes[1:2], "min-replicas-to-write", "2") },
		check: crashAndGet(1, "min-replicas-to-write", "1")},
	{id: "acknowledge-unequal", substr: "replica-priority",
		cause: func(d *deployment) {
			d.cfg.Listeners[0].Acknowledge = 1
			d.saveSetting(d.Nodes[1:2], "replica-priority", "1")
			d.saveSetting(d.Nodes[2:], "replica-priority", "2")
			d.crash(d.Sentinels...)
		},
		check: func(d *deployment) {
			d.crash(slices.Concat(d.Nodes[1:], d.Sentinels)...)
			d.expectReply(d.Nodes[1:], "priority 100", "CONFIG", "GET", "replica-priority")
		}},
	{id: "masterauth-refused", substr: "masterauth", asks: true,
		cause: func(d *deployment) { d.saveSetting(d.Nodes[:1], "masterauth", "outdated") },
		check: func(d *deployment) { d.crash(d.Nodes[0]) }},
	{id: "replica-unlinked", substr: "masterauth", asks: true,
		cause: func(d *deployment) {
			d.saveSetting(d.Nodes[1:2], "masterauth", "outdated")
			d.crash(d.Nodes[1])
		},
		check: func(d *deployment) { d.crash(d.Nodes[1]) }},
	{id: "quorum-all", substr: "quorum", sentinels: true,
		cause: func(d *deployment) { d.do(d.Sentinels, "SENTINEL", "SET", "mymaster", "quorum", "3") },
		check: crashSentinelsAndGet("quorum 2")},
	{id: "hold-short", substr: "down-after", sentinels: true,
		cause: func(d *deployment) { d.cfg.Hold.MaxWait = config.Duration(10 * time.Second) },
		check: crashSentinelsAndGet("down-after-milliseconds 5000")},
}

func crashAndGet(node int, name, want string) func(*deployment) {
	return func(d *deployment) {
		d.crash(d.Nodes[node])
		d.expectReply(d.Nodes[node:node+1], name+" "+want, "CONFIG", "GET", name)
	}
}

func crashSentinelsAndGet(want string) func(*deployment) {
	return func(d *deployment) {
		d.crash(d.Sentinels...)
		d.expectReply(d.Sentinels, want, "SENTINEL", "MASTER", "mymaster")
	}
}

// runRemedyCases causes each fault, pastes its remedy into one of the shells, and checks that the
// fault is gone after a restart. nodePassword is that of the default user.
func runRemedyCases(d *deployment, nodePassword string, firstShell int) {
	for i, c := range remedyCases {
		c.cause(d)
		login, input := d.cfg.Redis.Login, ""
		if c.sentinels {
			login = d.cfg.Sentinel.Login
		}
		if login.Password != "" {
			input = string(login.Password) + "\n"
		}
		if c.asks {
			input += nodePassword + "\n"
		}
		d.paste(shells()[(firstShell+i)%len(shells())], d.awaitCommand(c.id, c.substr), input)
		c.check(d)
		if err := d.AwaitReady(d.Context()); err != nil {
			d.Fatal(err)
		}
		d.awaitTroubles("the end of "+string(c.id), func(troubles []Trouble) bool { return !hasID(troubles, c.id) && !hasID(troubles, "master-unserved") })
	}
	d.awaitTroubles("no troubles", func(troubles []Trouble) bool { return len(troubles) == 0 })
}

func TestRemediesLastThroughRestart(t *testing.T) {
	suite.Slow(t)
	t.Parallel()
	requireRedisCLI(t)
	runRemedyCases(deploy(t, redistest.Options{Replicas: 2, Sentinels: 3, DownAfter: 30 * time.Second}), "", 0)
}

// Nodes and Sentinels use TLS, and have different ACL users. The test is not parallel, because
// redistest.TLS is global.
func TestRemediesWorkWithTLSAndUsers(t *testing.T) {
	suite.FullOnly(t, "restarts servers many times")
	requireRedisCLI(t)
	ca, err := pki.NewUntil(t.TempDir(), "ca", time.Now().AddDate(1, 0, 0))
	if err == nil {
		err = ca.IssueUntil("server", time.Now().AddDate(1, 0, 0))
	}
	if err != nil {
		t.Fatal(err)
	}
	redistest.TLS = ca
	t.Cleanup(func() { redistest.TLS = nil })
	const password = `$a\secret*` // Sentinel 7.0 cannot save one with spaces or quotes
	d := deploy(t, redistest.Options{Replicas: 2, Sentinels: 3, DownAfter: 30 * time.Second, Password: password, SentinelPassword: "other"})
	d.do(d.Nodes, "ACL", "SETUSER", "ops", "on", ">for-nodes", "~*", "&*", "+@all")
	d.do(d.Nodes, "CONFIG", "REWRITE")
	d.do(d.Sentinels, "ACL", "SETUSER", "watch", "on", ">for-sentinels", "&*", "+@all")
	d.do(d.Sentinels, "SENTINEL", "FLUSHCONFIG")
	tls := fmt.Sprintf("{enabled: true, ca_file: %q, cert_file: %q, key_file: %q, server_name: localhost}", ca.File("ca.pem"), ca.File("server.pem"), ca.File("server.key"))
	d.cfg, err = config.Parse(fmt.Appendf(nil, `
sentinel: {addresses: ['%s'], username: watch, password: for-sentinels, tls: %s}
redis: {username: ops, password: for-nodes, tls: %[2]s}
listeners: [{address: '%s', master: mymaster}]
limits: {max_clients: 10}
health: {address: ''}`, d.Sentinels[0].Addr, tls, d.cfg.Listeners[0].Address), nil)
	if err != nil {
		t.Fatal(err)
	}
	runRemedyCases(d, password, 1)

	d.do(d.Sentinels[:1], "SENTINEL", "SET", "mymaster", "auth-pass", "outdated", "down-after-milliseconds", "1000")
	d.paste("bash", d.awaitCommand("sentinel-blind", "auth-pass"), "for-sentinels\n"+password+"\n")
	d.crash(d.Sentinels[0])
	if err := d.AwaitReady(t.Context()); err != nil {
		t.Fatal(err)
	}

	d.Nodes[2].Kill()
	d.paste("bash", d.awaitCommand("replica-down", "RESET"), "for-sentinels\n")

	d.do(d.Nodes[:1], "ACL", "SETUSER", "app", "on", ">word")
	d.paste("bash", d.awaitCommand("users-differ", "--askpass ACL LIST"), "for-nodes\n")
}

func TestRightsRemedyIsSaved(t *testing.T) {
	t.Parallel()
	requireRedisCLI(t)
	aclFile := filepath.Join(t.TempDir(), "users.acl")
	const user = "user lean on >secret &* +ping +info +psubscribe +sentinel|myid +sentinel|get-master-addr-by-name +sentinel|master +sentinel|replicas +sentinel|sentinels"
	if err := os.WriteFile(aclFile, []byte(user+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, line := range []string{user, "aclfile " + aclFile} {
		d := deploy(t, redistest.Options{Sentinels: 1, SentinelConf: []string{line}})
		d.cfg.Sentinel.Login = config.Login{Username: "lean", Password: "secret"}
		d.paste("bash", d.awaitCommand("rights-missing", "SETUSER"), "\n")
		d.crash(d.Sentinels...)
		for _, rule := range []string{"+sentinel|failover", "+sentinel|set", "+sentinel|reset"} {
			d.expectReply(d.Sentinels, rule, "ACL", "GETUSER", "lean")
		}
	}
}

// A remedy that cannot be saved, or that gets a wrong password, changes nothing.
func TestFailedRemedyChangesNothing(t *testing.T) {
	t.Parallel()
	requireRedisCLI(t)
	d := deploy(t, redistest.Options{Replicas: 1, Sentinels: 1, Password: "secret"})
	d.do(d.Nodes[:1], "CONFIG", "SET", "masterauth", "outdated")
	if out, err := runInShell(t, "bash", d.awaitCommand("masterauth-refused", "masterauth"), "secret\nmistyped\n"); err == nil || !strings.Contains(out, "WRONGPASS") {
		t.Errorf("with a wrong password: %v\n%s", err, out)
	}
	d.expectReply(d.Nodes[:1], "outdated", "CONFIG", "GET", "masterauth")

	d.breakDisk(d.Nodes[0])
	if out, err := runInShell(t, "bash", d.awaitCommand("restart-empties", "appendonly"), "secret\n"); err == nil || !strings.Contains(out, "Rewriting config file") {
		t.Errorf("without a writable configuration file: %v\n%s", err, out)
	}
	d.expectReply(d.Nodes[:1], "appendonly no", "CONFIG", "GET", "appendonly")
}

// The trouble stays until the last Sentinel has been reset, and no reset is suggested without a
// master. The forced failover that is suggested instead works.
func TestResetAndFailoverRemedies(t *testing.T) {
	t.Parallel()
	suite.FullOnly(t, "waits for Sentinels to discover each other")
	requireRedisCLI(t)
	inst := deploy(t, redistest.Options{Replicas: 3, Sentinels: 3, FailoverTimeout: time.Minute}).startHoldfast()
	inst.Nodes[3].Kill()
	for range inst.Sentinels {
		inst.paste("bash", inst.awaitCommand("replica-down", "RESET"), "")
	}
	inst.crash(inst.Sentinels...)
	inst.awaitTroubles("all Sentinels to list the other replicas", func(troubles []Trouble) bool {
		return !hasID(troubles, "replica-down") && !slices.ContainsFunc(inst.Sentinels, func(n *redistest.Node) bool {
			reply, _ := n.Do(t.Context(), "SENTINEL", "MASTER", "mymaster")
			return !strings.Contains(fmt.Sprint(reply), "num-slaves 2 num-other-sentinels 2")
		})
	})

	// The Sentinels abandon a failover, and try again only after two minutes.
	for _, n := range slices.Backward(inst.Nodes[:3]) {
		n.Kill()
	}
	inst.waitForTrouble("failover-abandoned", "")
	inst.crash(inst.Nodes[1])
	var late []Trouble
	inst.waitUntil(func([]Trouble) bool {
		late = inst.troubles(time.Minute)
		return hasID(late, "replica-down") && strings.Contains(Format(late), "SENTINEL FAILOVER") && !hasID(late, "promotion-impossible")
	}, "a forced failover to be suggested")
	if text := Format(late); strings.Contains(text, "RESET") {
		t.Error(text)
	}
	inst.paste("bash", findTrouble(t, late, "master-stuck").Command, "")
	inst.waitUntil(func(troubles []Trouble) bool { return !hasID(troubles, "master-unserved") }, "a new master")
}
