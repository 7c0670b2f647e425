package doctor

import (
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/suite"
)

func TestSuggestedRightsOnNodesAreComplete(t *testing.T) {
	suite.Slow(t)
	t.Parallel()
	requireRedisCLI(t)
	d := deploy(t, redistest.Options{Sentinels: 1, Password: "secret", DownAfter: time.Minute})
	d.do(d.Nodes, "ACL", "SETUSER", "lean", "on", ">word", "resetchannels", "+info", "+role", "+ping")
	d.cfg.Redis.Admin = config.Login{Username: "lean", Password: "word"}
	// Without +multi, the commands that change something cannot be checked.
	d.waitForTroubles("rights-missing user lean lacks +command", "rights-missing could not check +script|load")
	for _, rule := range []string{"+multi", "+replicaof", "&holdfast:failover"} {
		d.paste("bash", d.awaitCommand("rights-missing", rule), "secret\n")
	}
	d.crash(d.Nodes...)
	if got := d.find("rights-missing"); got != "" {
		t.Errorf("after the suggested commands: %s", got)
	}
	d.expectReply(d.Nodes, "+replicaof", "ACL", "GETUSER", "lean")
}

func TestRightsAreNotSuggestedForAUserOfClients(t *testing.T) {
	t.Parallel()
	d := deploy(t, redistest.Options{Sentinels: 1, Password: "secret", DownAfter: time.Minute})
	d.do(d.Nodes, "ACL", "SETUSER", "app", "on", ">word", "~*", "+@all", "-@dangerous")
	d.cfg.Listeners[0].Redis, d.cfg.Listeners[0].Trust = config.Login{Username: "app", Password: "word"}, true
	troubles := Examine(t.Context(), d.cfg, false)
	i := slices.IndexFunc(troubles, func(t Trouble) bool { return t.ID == "rights-missing" })
	if i < 0 || !strings.Contains(troubles[i].Text, "user app lacks +info") || !strings.Contains(troubles[i].Text, "set redis.admin") || troubles[i].Command != "" {
		t.Error(Format(troubles))
	}
}

func TestOnlyTheClientsLoginBarsClients(t *testing.T) {
	t.Parallel()
	d := deploy(t, redistest.Options{Replicas: 1, Sentinels: 1, Password: "secret", DownAfter: time.Minute})
	d.cfg.Listeners[0].Trust = true
	d.cfg.Redis.Admin = config.Login{Username: "nobody", Password: "word"}
	d.waitForTroubles("login-refused redis.admin.password")
	if got := d.find("clients-barred"); got != "" {
		t.Errorf("with a refused redis.admin: %s", got)
	}
	d.cfg.Redis.Admin, d.cfg.Redis.Login = d.cfg.Redis.Login, d.cfg.Redis.Admin
	d.waitForTroubles("clients-barred "+d.Nodes[0].Addr+" refuses the login for the clients", "login-refused "+d.Nodes[1].Addr+" refuses the login for the clients")
}

func TestDisabledCommandsOfHoldfastAreReported(t *testing.T) {
	t.Parallel()
	d := deploy(t, redistest.Options{Sentinels: 1, DownAfter: time.Minute, Args: []string{"--rename-command", "PUBSUB", ""}})
	d.waitForTroubles("rights-missing disabled PUBSUB, which holdfast uses for holdfast switchover")
	d.cfg.Failover.OnCrash = config.OnCrashRequest
	d.waitForTroubles("request-forbidden disabled PUBSUB")
}
