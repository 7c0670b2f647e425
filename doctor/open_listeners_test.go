package doctor

import (
	"slices"
	"strings"
	"testing"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
	"holdfast/proxy"
	"holdfast/sentinel"
)

// openListenerText returns the text of the listener-open trouble, or "".
func openListenerText(troubles []Trouble) string {
	if i := slices.IndexFunc(troubles, func(t Trouble) bool { return t.ID == "listener-open" && t.Severity == Warning && !t.Unready }); i >= 0 {
		return troubles[i].Text
	}
	return ""
}

func TestReachableListenerWithoutLoginIsReported(t *testing.T) {
	const networkAddr = "192.0.2.1:6379"
	serverTLS := config.ServerTLS{CertFile: "c", KeyFile: "k"}
	mutualTLS := config.ServerTLS{CertFile: "c", KeyFile: "k", ClientCAFile: "a"}
	for name, tc := range map[string]struct {
		bound    string
		listener config.Listener
		open     string // the node that needs no password
		want     string // empty if no trouble is expected
	}{
		"wildcard":                        {"[::]:6379", config.Listener{}, "master", "IPv4 and IPv6"},
		"one address":                     {networkAddr, config.Listener{}, "master", "default user of master"},
		"link-local":                      {"[fe80::1%eth0]:6379", config.Listener{}, "master", "default user"},
		"tunnel":                          {networkAddr, config.Listener{Mode: config.Tunnel}, "master", "set a password in Redis,"},
		"TLS without client certificates": {networkAddr, config.Listener{TLS: serverTLS}, "master", "default user"},
		"trust":                           {networkAddr, config.Listener{Trust: true}, "", "trust: true"},
		"replica":                         {networkAddr, config.Listener{Role: config.RoleReplica}, "replica", "default user of replica"},
		"replica with a password":         {networkAddr, config.Listener{Role: config.RoleReplica}, "master", ""},
		"master with a password":          {networkAddr, config.Listener{}, "replica", ""},
		"loopback":                        {"127.0.0.2:6379", config.Listener{Trust: true}, "master", ""},
		"IPv6 loopback":                   {"[::1]:6379", config.Listener{}, "master", ""},
		"listener with a password":        {networkAddr, config.Listener{Password: "p"}, "master", ""},
		"trust, client certificate":       {networkAddr, config.Listener{Trust: true, TLS: mutualTLS}, "master", ""},
	} {
		tc.listener.Master = "m"
		s := Snapshot{
			Listeners: []config.Listener{tc.listener},
			Proxy:     proxy.Stats{Listeners: []proxy.ListenerStats{{Address: tc.bound, Bound: true}}},
			Sentinel:  sentinel.Stats{Masters: []sentinel.MasterStats{{View: sentinel.View{Name: "m", Master: "master"}}}},
			Nodes:     []Node{{Address: "master", Master: "m", AuthOptional: tc.open == "master"}, {Address: "replica", Master: "m", AuthOptional: tc.open == "replica"}},
		}
		if got := openListenerText(s.Troubles()); (got == "") != (tc.want == "") || !strings.Contains(got, tc.want) || strings.Contains(got, "protected") {
			t.Errorf("%s: %q, want %q", name, got, tc.want)
		}
	}
}

// Examine is called with running set, so it does not bind the listener addresses.
func TestOpenListenerTroubleReflectsNodeSettings(t *testing.T) {
	t.Parallel()
	d := deploy(t, redistest.Options{Sentinels: 1, DownAfter: settleTime * 20, Args: []string{"--enable-debug-command", "local"}})
	check := func(situation string, wants ...string) string {
		t.Helper()
		got := openListenerText(Examine(t.Context(), d.cfg, true))
		if (got == "") != (len(wants) == 0) || slices.ContainsFunc(wants, func(w string) bool { return !strings.Contains(got, w) }) {
			t.Errorf("%s: %q, want %q", situation, got, wants)
		}
		return got
	}
	listener := &d.cfg.Listeners[0]
	listener.Address = "localhost:1"
	check("host name that resolves to loopback")
	listener.Address = "0.0.0.0:1"
	if got := check("no password", "0.0.0.0:1", "IPv6", "enable-debug-command local"); strings.Contains(got, "protected mode") {
		t.Errorf("protected mode is reported although it is off: %s", got)
	}
	d.do(d.Nodes, "CONFIG", "SET", "protected-mode", "yes")
	check("protected mode", "bypasses Redis' protected mode,")

	d.do(d.Nodes, "ACL", "SETUSER", "few", "on", ">secret", "~*", "+@all", "-acl", "-config")
	d.do(d.Nodes, "ACL", "SETUSER", "all", "on", ">secret", "~*", "+@all")
	d.cfg.Redis.Login = config.Login{Username: "few", Password: "secret"}
	check("holdfast may not read the ACL", "protected mode (if it is on)")

	d.do(d.Nodes, "CONFIG", "SET", "requirepass", "secret")
	check("a password, and holdfast may not read the ACL")
	d.cfg.Redis.Login = config.Login{}
	check("a password that holdfast does not have")
	d.cfg.Redis.Login = config.Login{Username: "all", Password: "secret"}
	check("a password")
	listener.Trust = true
	if got := check("trust", "trust: true"); strings.Contains(got, "protected mode") {
		t.Errorf("protected mode is reported although a password is set: %s", got)
	}
}

func TestDefaultUserIsOpen(t *testing.T) {
	for line, want := range map[string]bool{
		"user default on nopass sanitize-payload ~* &* +@all": true,
		"user default on nopass -@all (~a* -@all +get)":       true,
		"user default on nopass resetchannels -@all":          false,
		"user default off nopass ~* &* +@all":                 false,
		"user default on #abc ~* &* +@all":                    false,
		"user defaults on nopass ~* &* +@all":                 false,
	} {
		if defaultUserIsOpen([]string{line}) != want {
			t.Errorf("%s: want %v", line, want)
		}
	}
}
