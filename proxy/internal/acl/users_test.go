package acl

import (
	"net"
	"strings"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
	"holdfast/node"
)

func TestCovers(t *testing.T) {
	for _, tc := range []struct {
		master, replica string
		want            bool
	}{
		{"~a ~b &* -@all +get +ttl", "sanitize-payload ~b ~a resetchannels alldbs -@all +ttl +get", true},
		{"~* +@all", "~a -@all +get (~b +@all)", true},
		{"~a +@all (~b) -@all +get)", "~a +@all (~b) -@all +get)", true},
		{"~a +@all", "~a ~b +@all", false},
		{"%W~* +@all", "~* +@all", false},
		{"~* -@all +@read -get", "~* -@all -get +@read", false},
		{"~a +@all", "~a +@all (~b -@all +get)", false},
		{"~a -@all +get (~b -@all +ttl)", "~a -@all +ttl (~b -@all +get)", false},
		{"~* db=1 +@all", "~* alldbs +@all", false},
	} {
		master, replica := &Users{byName: parseUsers([]string{"user (u on " + tc.master})}, &Users{byName: parseUsers([]string{"user (u on " + tc.replica})}
		if got := master.AllowsAll("(u") || master.Covers(replica, "(u"); got != tc.want {
			t.Errorf("%q covers %q: %t, want %t", tc.master, tc.replica, got, tc.want)
		}
		if master.Covers(replica, "none") || master.Accepts("none", "") {
			t.Error("a missing user has rights")
		}
	}
}

func pollOnce(t *testing.T, addr string, login config.Login) (*Users, error) {
	p := poller{Options: &Options{Nodes: node.Servers{Dial: new(net.Dialer).DialContext}, Timeout: time.Minute}}
	defer p.close()
	return p.poll(t.Context(), addr, login)
}

// TestRulesCompareAcrossVersions gives each server the same rules, which they print differently.
func TestRulesCompareAcrossVersions(t *testing.T) {
	var same, narrower []*Users
	for _, server := range redistest.AvailableServers(t) {
		n := redistest.New(t, redistest.Options{Server: server, Args: strings.Fields(
			"--user a on >pw ~* +@all -@dangerous +info --user b on >pw ~b:* +@read +@write -keys +select|0 +info")}).Nodes[0]
		for _, list := range []*[]*Users{&same, &narrower} {
			users, err := pollOnce(t, n.Addr, config.Login{})
			if err != nil || !users.IsOpen() || !users.Accepts("a", "pw") || users.Accepts("a", "other") {
				t.Fatalf("%s: wrong logins, or error %v", server, err)
			}
			*list = append(*list, users)
			for name, rule := range map[string]string{"a": "-@hash", "b": "-object"} {
				if _, err := n.Do(t.Context(), "ACL", "SETUSER", name, rule); err != nil {
					t.Fatal(err)
				}
			}
		}
	}
	for i, master := range same {
		for _, replica := range same {
			for _, name := range []string{"a", "b"} {
				if !replica.version.Lacks(master.version) && !master.Covers(replica, name) {
					t.Errorf("user %s differs between %v and %v", name, master.version, replica.version)
				}
				if narrower[i].Covers(replica, name) {
					t.Errorf("user %s has fewer rights on %v than on %v, unnoticed", name, master.version, replica.version)
				}
			}
		}
	}
}

func TestServerWithoutACLCommand(t *testing.T) {
	for version, known := range map[string]bool{"5.0.14": true, "7.0.15": false} {
		n := redistest.NewScriptedNode(t)
		n.Handle("ACL", redistest.Raw("-ERR unknown command `ACL`\r\n"))
		n.Handle("INFO", redistest.Raw("$22\r\nredis_version:"+version+"\r\n\r\n"))
		users, err := pollOnce(t, n.Addr(), config.Login{})
		if (err == nil) != known || known && (!users.IsOpen() || !users.AllowsAll("default")) {
			t.Errorf("Redis %s: users %+v, error %v", version, users, err)
		}
	}
}
