package doctor

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/suite"
)

// wantSkipped checks that one checks-skipped trouble has all parts, and that there is no other.
func (d *deployment) wantSkipped(parts ...string) {
	d.Helper()
	got := d.find("checks-skipped")
	d.Log(got)
	for _, part := range parts {
		if !strings.Contains(got, part) || !strings.HasPrefix(got, "warning ") || strings.Count(got, "\n") != 1 {
			d.Errorf("want one warning with %q, got:\n%s", part, got)
		}
	}
}

// The master refuses all writes, which the restricted user cannot see.
func TestRestrictedUserIsToldWhatWasNotChecked(t *testing.T) {
	t.Parallel()
	d := deploy(t, redistest.Options{Replicas: 2, Sentinels: 3, Password: "secret", Args: []string{"--appendonly", "yes"}})
	d.do(d.Nodes, "ACL", "SETUSER", "lean", "on", ">word", "+info", "+role", "+ping")
	d.do(d.Nodes[:1], "CONFIG", "SET", "min-replicas-to-write", "3")
	d.cfg.Redis.Login = config.Login{Username: "lean", Password: "word"}
	d.wantSkipped(d.Nodes[0].Addr, d.Nodes[1].Addr, d.Nodes[2].Addr, aboutSettings, aboutUsers, aboutWrites, aboutPromotion,
		"CONFIG GET", "ACL LIST", "COMMAND INFO", "SETRANGE", "CLIENT LIST", "holdfast acl")

	inst := d.startHoldfast()
	inst.poller.Poll(t.Context())
	inst.waitUntil(func(troubles []Trouble) bool { return len(troubles) == 0 }, "the running holdfast to have no trouble")
}

func TestEachMissingRightIsNamed(t *testing.T) {
	suite.Slow(t)
	t.Parallel()
	d := deploy(t, redistest.Options{Replicas: 1, Sentinels: 1, DownAfter: time.Minute})
	d.do(d.Nodes, "ACL", "SETUSER", "sentinel", "on", ">word", "&*", "+@all", "-flushall")
	d.do(d.Sentinels, "SENTINEL", "SET", "mymaster", "auth-user", "sentinel", "auth-pass", "word")
	d.do(d.Nodes, "ACL", "SETUSER", "lean", "on", ">word", "~*", "+@all")
	d.do(d.Nodes[:1], "HSET", "holdfast", "an application's", "key")
	d.cfg.Redis.Admin = config.Login{Username: "lean", Password: "word"}
	d.waitUntilNone("checks-skipped")
	for right, want := range map[string]string{
		"config|get": "CONFIG GET", "acl|list": "ACL LIST", "acl|dryrun": "ACL DRYRUN", "client|list": "CLIENT LIST",
		"command|info": "COMMAND INFO", "setrange": "SETRANGE", "ping": "PING", "info": "INFO",
	} {
		d.do(d.Nodes, "ACL", "SETUSER", "lean", "-"+right)
		d.wantSkipped("may not run " + want)
		d.do(d.Nodes, "ACL", "SETUSER", "lean", "+"+right)
	}
}

func (d *deployment) waitUntilNone(id ID) {
	d.Helper()
	for deadline := time.Now().Add(20 * time.Second); ; {
		if got := d.find(id); got == "" {
			return
		} else if time.Now().After(deadline) {
			d.Fatal(got)
		}
	}
}

func TestNodesThatCannotBeQueriedAreNamed(t *testing.T) {
	suite.Slow(t)
	t.Parallel()
	d := deploy(t, redistest.Options{Replicas: 1, Sentinels: 1, Password: "secret", DownAfter: time.Minute})
	d.cfg.Redis.Password = ""
	d.wantSkipped(aboutEverything, "holdfast has none", "HOLDFAST_REDIS_PASSWORD")

	d.cfg.Redis.Password, d.cfg.Redis.Admin = "secret", config.Login{Username: "admin", Password: "wrong"}
	d.wantSkipped(aboutEverything, "login is refused")
	d.waitForTroubles("login-refused correct redis.admin.password")

	d.cfg.Redis.Admin = config.Login{}
	d.do(d.Nodes[:1], "CLIENT", "PAUSE", "60000", "WRITE")
	d.waitForTroubles("checks-skipped " + aboutWrites + ", " + aboutOwnRights + ", because there was no reply")
	d.do(d.Nodes[:1], "CLIENT", "UNPAUSE")

	if err := d.Nodes[1].Freeze(); err != nil {
		t.Fatal(err)
	}
	d.wantSkipped("on "+d.Nodes[1].Addr+",", aboutEverything, "no reply")
	d.Nodes[1].Kill()
	d.wantSkipped("on "+d.Nodes[1].Addr+",", aboutEverything, "connection refused")
}

func TestChecksLeftOutAfterFailoverAreNamed(t *testing.T) {
	suite.Slow(t)
	t.Parallel()
	d := deploy(t, redistest.Options{Replicas: 1, Sentinels: 1})
	if err := d.Failover(t.Context()); err != nil {
		t.Fatal(err)
	}
	d.waitForTroubles("checks-skipped a failover has just ended")
}

func TestSentinelUserOnRedis62IsCheckedByItsRules(t *testing.T) {
	t.Parallel()
	d := deploy(t, redistest.Options{Server: redistest.RequireServer(t, redistest.Redis62), Replicas: 1, Sentinels: 1, DownAfter: time.Minute})
	if got := d.find("checks-skipped"); got != "" {
		t.Error(got)
	}
	d.do(d.Nodes, "ACL", "SETUSER", "admin", "on", ">word", "~*", "&*", "+@all")
	d.cfg.Redis.Admin = config.Login{Username: "admin", Password: "word"}
	d.do(d.Nodes, "ACL", "SETUSER", "default", "-@all", "+multi", "+slaveof", "+ping", "+exec", "+subscribe", "+config|rewrite", "+role", "+publish", "+info",
		"+client|setname", "+client|kill", "+script|kill", "+acl", "+psync", "+replconf")
	if got := d.find("checks-skipped"); got != "" {
		t.Error(got)
	}
	d.do(d.Nodes, "ACL", "SETUSER", "default", "-slaveof")
	d.wantSkipped(aboutPromotion, "needs Redis 7")
}

func TestSkippedListenerIsNamed(t *testing.T) {
	t.Parallel()
	inst := deployListeners(t, redistest.Options{Sentinels: 1}, "{networks: [192.0.2.0/24]}").startHoldfast()
	got := Format(ExamineRunning(t.Context(), inst.cfg, inst.status()).Troubles)
	if !regexp.MustCompile(`(?m)^info .*not in the listener's networks  \[checks-skipped]`).MatchString(got) {
		t.Error(got)
	}
}

// The application's user may only read, and redis.admin is never a client's login.
func TestListenerCheckLeavesNoACLLogEntry(t *testing.T) {
	t.Parallel()
	d := deployListeners(t, redistest.Options{Sentinels: 1, Password: "secret"}, "{mode: dedicated}", "{mode: tunnel}", "{role: sentinel}")
	d.do(d.Nodes, "ACL", "SETUSER", "app", "on", ">word", "~*", "+exists", "+command", "+config|get") // the proxy may read its command table with this login
	d.cfg.Redis.Admin, d.cfg.Redis.Login = d.cfg.Redis.Login, config.Login{Username: "app", Password: "word"}
	inst := d.startHoldfast()
	inst.wantTried([]string{"ok read", "ok read", "ok names", "ok read"})
	if log, err := d.Nodes[0].Do(t.Context(), "ACL", "LOG"); err != nil || fmt.Sprint(log) != "[]" {
		t.Errorf("ACL LOG: %v, %v", log, err)
	}
	inst.cfg = new(*inst.cfg)
	inst.cfg.Redis.Login = config.Login{}
	const noLogin = "partial requires a login"
	inst.wantTried([]string{noLogin, noLogin, "ok names", noLogin})
}

func TestRightsThatNeedMultiAreNamedIfItIsRenamed(t *testing.T) {
	t.Parallel()
	d := deploy(t, redistest.Options{Sentinels: 1, Args: []string{"--rename-command", "MULTI", "HIDDEN"}})
	d.waitForTroubles("checks-skipped " + aboutOwnRights + ", because rename-command has renamed or disabled MULTI;")
}
