package doctor

import (
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/redistest"
	"holdfast/proxy"
	"holdfast/sentinel"
)

// shellArgs runs the suggested command of trouble id in a shell and returns the arguments that
// redis-cli would receive.
func shellArgs(t *testing.T, troubles []Trouble, id ID) string {
	t.Helper()
	i := slices.IndexFunc(troubles, func(t Trouble) bool { return t.ID == id })
	if i < 0 {
		t.Fatalf("no %s trouble in:\n%s", id, Format(troubles))
	}
	sh := exec.CommandContext(t.Context(), "sh", "-c", "alias redis-cli='printf \"<%s>\"'\n"+troubles[i].Command)
	sh.Dir = t.TempDir()
	out, err := sh.CombinedOutput()
	if err != nil {
		t.Errorf("%s: %v", troubles[i].Command, err)
	}
	return string(out)
}

// Unquoted, +sentinel|ckquorum is a shell pipeline, which would grant the user all of +sentinel.
func TestACLCommandIsShellQuoted(t *testing.T) {
	t.Parallel()
	d := deploy(t, redistest.Options{Sentinels: 1})
	d.do(d.Sentinels, "ACL", "SETUSER", "r&d", "on", ">secret")
	d.cfg.Sentinel.Login = config.Login{Username: "r&d", Password: "secret"}
	d.cfg.Sentinel.Timeout = config.Duration(time.Minute)
	l := &troubleList{}
	checkSentinelCommands(t.Context(), l, d.cfg, sentinel.Stats{Sentinels: []sentinel.SentinelStats{{Address: d.Sentinels[0].Addr, Connected: true}}}, "mymaster")
	if got := shellArgs(t, l.troubles, "rights-missing"); !strings.HasSuffix(got, "<SETUSER><r&d><+sentinel|ckquorum><+sentinel|failover>") {
		t.Error(got)
	}
}

// Any master name or address must reach the command as a single shell argument.
func TestNamesAreShellQuoted(t *testing.T) {
	for _, name := range []string{"plain", "a b", "a;echo b", "$(echo a)", "`echo a`", "a>b", "/*", "~", "#a", `a\'b"`} {
		m := sentinel.MasterStats{View: sentinel.View{Name: name, State: sentinel.Serving, Master: name + ":1"}}
		s := Snapshot{Proxy: proxy.Stats{Masters: []proxy.MasterStats{{Name: name}}}, Sentinel: sentinel.Stats{
			Masters:   []sentinel.MasterStats{m},
			Sentinels: []sentinel.SentinelStats{{Address: name + ":2", Connected: true, Masters: []sentinel.Report{{Name: name, Known: true, Address: "b:1"}}}},
		}}
		for id, want := range map[ID]string{
			"promotion-impossible": "<-h><REPLICA><REPLICAOF><%s><1>",
			"sentinel-disagrees":   "<-h><%s><-p><2><SENTINEL><RESET><%[1]s>",
		} {
			if got := shellArgs(t, s.Troubles(), id); got != fmt.Sprintf(want, name) {
				t.Errorf("%s: %s", name, got)
			}
		}
	}
}
