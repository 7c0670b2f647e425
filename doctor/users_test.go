package doctor

import (
	"regexp"
	"strings"
	"testing"
	"time"

	"holdfast/internal/testkit/redistest"
)

func TestUsersAreComparedByWholeRules(t *testing.T) {
	t.Parallel()
	d := deploy(t, redistest.Options{Replicas: 1, Sentinels: 1, DownAfter: time.Minute})
	reset := func() {
		d.do(d.Nodes[:1], "ACL", "SETUSER", "app", "reset", "on", ">hush1", ">hush2", "~a:*", "~b:*", "&c", "+get", "+set", "+del", "+@hash", "-hset", "-hget", "-hdel")
		d.do(d.Nodes[1:], "ACL", "SETUSER", "app", "reset", "on", ">hush2", ">hush1", "~b:*", "~a:*", "&c", "+@hash", "+del", "+set", "+get", "-hdel", "-hget", "-hset")
	}
	reset()
	if got := d.find("users-differ"); got != "" {
		t.Errorf("with the same rights in another order: %s", got)
	}
	secret := regexp.MustCompile(`hush|[0-9a-f]{16}`)
	for i, n := range d.Nodes {
		for _, change := range [][]any{{"SETUSER", "app", "resetkeys"}, {"SETUSER", "app", "-get"}, {"SETUSER", "app", "&d"},
			{"SETUSER", "app", "(+get ~x)"}, {"SETUSER", "app", "<hush1"}, {"DELUSER", "app"}} {
			d.do(d.Nodes[i:i+1], append([]any{"ACL"}, change...)...)
			if got := d.find("users-differ"); !strings.Contains(got, "(app)") || secret.MatchString(got) {
				t.Errorf("after %v on %s: %q", change, n, got)
			}
			reset()
		}
	}
}
