package doctor

import (
	"strings"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
)

func TestMissingRightsForAcknowledgeAreReported(t *testing.T) {
	t.Parallel()
	d := deploy(t, redistest.Options{Replicas: 1, Sentinels: 1, DownAfter: time.Minute, Password: "secret"})
	master, replica, listener := d.Nodes[:1], d.Nodes[1:], &d.cfg.Listeners[0]
	listener.Acknowledge = 1
	d.do(d.Nodes, "ACL", "SETUSER", "lean", "on", ">word", "+spublish", "+role", "+wait", "&holdfast:wait")
	d.cfg.Redis.Login = config.Login{}
	if got := d.find("acknowledge-forbidden"); !strings.HasPrefix(got, "critical") || !strings.Contains(got, "NOAUTH") {
		t.Fatalf("without a login: %q", got)
	}
	d.cfg.Redis.Login = config.Login{Username: "lean", Password: "word"}
	for _, multi := range []string{"-multi", "+multi"} {
		d.do(d.Nodes, "ACL", "SETUSER", "lean", multi)
		for _, tc := range [][3]string{{"-wait", "+wait", "'wait'"}, {"-role", "+role", "'role'"}, {"-spublish", "+spublish", "'spublish'"},
			{"resetchannels", "&holdfast:wait", "channel"}, {"off", "on", "WRONGPASS"}} {
			d.do(master, "ACL", "SETUSER", "lean", tc[0])
			d.waitForTroubles("acknowledge-forbidden " + tc[2])
			d.do(master, "ACL", "SETUSER", "lean", tc[1])
		}
		if got := d.find("acknowledge-forbidden"); got != "" {
			t.Errorf("with all rights and %s: %s", multi, got)
		}
	}
	d.do(replica, "ACL", "SETUSER", "lean", "-wait")
	d.waitForTroubles("writes-stop 'wait'")

	d.do(master, "ACL", "SETUSER", "lean", "-wait")
	listener.AcknowledgeWithout = config.Continue
	d.waitForTroubles("acknowledge-forbidden without confirmation")
	listener.Acknowledge = config.AckMaster
	if got := d.find("acknowledge-forbidden"); got != "" {
		t.Errorf("without the setting: %s", got)
	}
	listener.MaxUnreplicated = config.Duration(time.Second)
	d.waitForTroubles("acknowledge-forbidden writes are refused")
}

// Only confirmed reads depend on SPUBLISH.
func TestRenamedCommandForAcknowledgeIsReported(t *testing.T) {
	t.Parallel()
	d := deploy(t, redistest.Options{Replicas: 1, Sentinels: 1, DownAfter: time.Minute, Args: []string{"--rename-command", "SPUBLISH", "HIDDEN"}})
	d.cfg.Listeners[0].Acknowledge = 1
	if got := d.find("acknowledge-forbidden"); got != "" {
		t.Error(got)
	}
	d.cfg.Listeners[0].Consistency = config.Strong
	d.waitForTroubles("acknowledge-forbidden unknown command")
}
