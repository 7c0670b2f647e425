package rights

import (
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/suite"
	"holdfast/node"
)

// checkWith gives a user exactly the rules, and checks the features as that user.
func checkWith(t *testing.T, n *redistest.Node, rules []string, features ...*Feature) (r Result) {
	t.Helper()
	if _, err := n.Do(t.Context(), "ACL", "SETUSER", "lean", "reset", "resetchannels", "on", ">word"); err != nil {
		t.Fatal(err)
	}
	for _, rule := range rules {
		if _, err := n.Do(t.Context(), "ACL", "SETUSER", "lean", rule); err != nil && !NeedsRedis7(rule) {
			t.Fatal(err)
		}
	}
	servers := node.Servers{Dial: new(net.Dialer).DialContext}
	if err := servers.WithConn(t.Context(), n.Addr, config.Login{Username: "lean", Password: "word"}, time.Minute, func(c *node.Conn) error {
		r = Check(c, features...)
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	return r
}

func TestCheckFindsEachMissingRule(t *testing.T) {
	suite.Slow(t)
	for _, server := range append(redistest.AvailableServers(t), redistest.RequireServer(t, redistest.Redis62), redistest.RequireServer(t, redistest.Redis88)) {
		t.Run(server, func(t *testing.T) {
			c := redistest.New(t, redistest.Options{Replicas: 1, Sentinels: 1, Server: server, DownAfter: time.Minute})
			for n, features := range map[*redistest.Node][]*Feature{c.Nodes[0]: NodeFeatures, c.Nodes[1]: NodeFeatures, c.Sentinels[0]: SentinelFeatures} {
				all := RulesOf(features...)
				if r := checkWith(t, n, all, features...); !r.Granted() || r.Err != nil {
					t.Errorf("%s with all rules: %+v", n, r)
				}
				for i, rule := range all {
					want := []string{rule}
					if server == redistest.Redis62 && (NeedsRedis7(rule) || rule == "+acl|dryrun" || rule == "&"+AckChannel) {
						want = nil
					}
					if r := checkWith(t, n, slices.Delete(slices.Clone(all), i, i+1), features...); !slices.Equal(r.Missing, want) {
						t.Errorf("%s without %s: %+v", n, rule, r)
					}
				}
			}
			if master, err := c.Master(t.Context()); err != nil || master != c.Nodes[0] {
				t.Errorf("the master is %v, error %v", master, err)
			}
			if role, err := c.Nodes[1].Role(t.Context()); err != nil || role == "master" {
				t.Errorf("the replica's role is %q, error %v", role, err)
			}
		})
	}
}

func TestCheckTellsUnknownFromGranted(t *testing.T) {
	c := redistest.New(t, redistest.Options{Replicas: 0, Args: []string{"--rename-command", "WAIT", ""}})
	r := checkWith(t, c.Nodes[0], Restart.Rules, Restart)
	if r.Granted() || len(r.Missing) > 0 || !slices.Equal(r.Unknown, Restart.Rules) || r.Err == nil || !strings.Contains(r.Err.Error(), "multi") {
		t.Errorf("without +multi: %+v", r)
	}
	r = checkWith(t, c.Nodes[0], []string{"+@all", "&*", "-subscribe"}, Request, Acknowledge, Routing)
	if got := r.For(Request); !slices.Equal(got.Missing, []string{"+subscribe"}) || !slices.Equal(got.Unknown, []string{"&" + LeaseChannel}) {
		t.Errorf("without +subscribe: %+v", got)
	}
	if got := r.For(Acknowledge); got.Granted() || !slices.Equal(got.Absent, []string{"+wait"}) {
		t.Errorf("without WAIT: %+v", got)
	}
	if got := r.For(Routing); !got.Granted() || got.Err != nil {
		t.Errorf("another feature: %+v", got)
	}
}
