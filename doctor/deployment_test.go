package doctor

import (
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/testkit/pki"
	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/suite"
)

// deployment is a real Redis and Sentinel cluster with a holdfast configuration for it.
type deployment struct {
	*testing.T
	*redistest.Cluster
	cfg *config.Config
}

// deploy starts a deployment. extraConfig lines are appended to the configuration.
func deploy(t *testing.T, o redistest.Options, extraConfig ...string) *deployment {
	t.Helper()
	if testing.Short() {
		t.Skip("slow: waits for Sentinels to detect failures")
	}
	c := redistest.New(t, o)
	port, err := redistest.FreePort()
	if err != nil {
		t.Fatal(err)
	}
	lines := append([]string{
		fmt.Sprintf("sentinel: {addresses: ['%s'], password: %q}", strings.Join(c.SentinelAddrs(), "', '"), o.SentinelPassword),
		fmt.Sprintf("redis: {password: %q}", o.Password),
		fmt.Sprintf("listeners: [{address: '127.0.0.1:%d', master: mymaster}]", port),
		"limits: {max_clients: 10}",
		"health: {address: ''}",
	}, extraConfig...)
	cfg, err := config.Parse([]byte(strings.Join(lines, "\n")), nil)
	if err != nil {
		t.Fatal(err)
	}
	return &deployment{T: t, Cluster: c, cfg: cfg}
}

// do runs a command on each of the servers.
func (d *deployment) do(servers []*redistest.Node, args ...any) {
	d.Helper()
	for _, n := range servers {
		if _, err := n.Do(d.Context(), args...); err != nil {
			d.Fatalf("%s: %v: %v", n, args, err)
		}
	}
}

// waitForTroubles calls Examine until it reports all wants. Each is a trouble ID, a space and a
// substring of the trouble's text. Sentinels detect some problems only after
// down-after-milliseconds.
func (d *deployment) waitForTroubles(wants ...string) {
	d.Helper()
	var troubles []Trouble
	for deadline := time.Now().Add(20 * time.Second); time.Now().Before(deadline); {
		troubles = Examine(d.Context(), d.cfg, false)
		missing := slices.ContainsFunc(wants, func(w string) bool {
			id, substr, _ := strings.Cut(w, " ")
			return !slices.ContainsFunc(troubles, func(t Trouble) bool { return string(t.ID) == id && strings.Contains(t.Text, substr) })
		})
		if !missing {
			return
		}
	}
	d.Errorf("want troubles %q, got:\n%s", wants, Format(troubles))
}

// A healthy deployment has no troubles.
func TestHealthyDeploymentHasNoTroubles(t *testing.T) {
	t.Parallel()
	d := deploy(t, redistest.Options{Replicas: 2, Sentinels: 3, Password: "secret", SentinelPassword: "other", Args: []string{"--appendonly", "yes"}})
	if troubles := Examine(t.Context(), d.cfg, false); len(troubles) > 0 {
		t.Error(Format(troubles))
	}
	d.cfg.Redis.Login = config.Login{} // clients authenticate themselves
	if troubles := Examine(t.Context(), d.cfg, false); len(troubles) != 2 || troubles[0].ID != "checks-skipped" || troubles[1].ID != "master-unproven" {
		t.Error(Format(troubles))
	}
}

// Configuration errors that have no effect until the master dies are reported.
func TestLatentMisconfigurationIsReported(t *testing.T) {
	t.Parallel()
	d := deploy(t, redistest.Options{
		Replicas: 2, Sentinels: 3, Quorum: 3, DownAfter: 30 * time.Second,
		Args: []string{"--replica-priority", "0"}, SentinelConf: []string{"bind 0.0.0.0"},
	}, "hold: {max_wait: 30s}", "vip: [{name: redis, interface: nowhere7, addresses: [192.0.2.100], router_id: 51}]")
	ca, err := pki.New(t.TempDir(), "ca")
	if err != nil {
		t.Fatal(err)
	}
	if err := ca.IssueUntil("server", time.Now().Add(48*time.Hour)); err != nil {
		t.Fatal(err)
	}
	d.cfg.Listeners[0].TLS = config.ServerTLS{CertFile: ca.File("server.pem"), KeyFile: ca.File("server.key")}
	d.cfg.Limits.MaxClients = 1 << 40
	d.waitForTroubles("files-few open files", "certificate-expires "+d.cfg.Listeners[0].Address, "quorum-all all 3 Sentinels", "hold-short raise hold.max_wait to 45s", "vip-unserved 192.0.2.100",
		"promotion-impossible replica-priority 0", "restart-empties "+d.Nodes[0].Addr)

	ip := externalIP(t)
	for i, s := range d.cfg.Sentinel.Addresses {
		_, port, _ := net.SplitHostPort(s)
		d.cfg.Sentinel.Addresses[i] = net.JoinHostPort(ip, port)
	}
	d.waitForTroubles("announces-loopback announces "+d.Nodes[0].Addr, "sentinels-together 3 of 3 Sentinels run on "+ip)
}

// externalIP returns a non-loopback IPv4 address of this machine.
func externalIP(t *testing.T) string {
	addrs, _ := net.InterfaceAddrs()
	for _, a := range addrs {
		if n, ok := a.(*net.IPNet); ok && !n.IP.IsLoopback() && n.IP.To4() != nil {
			return n.IP.String()
		}
	}
	t.Skip("this machine has only loopback addresses")
	return ""
}

// TestSentinelMisconfigurationIsReported covers two Sentinels with different quorums, a dead replica, and Sentinels that
// announce holdfast itself as the master.
func TestSentinelMisconfigurationIsReported(t *testing.T) {
	suite.Slow(t)
	t.Parallel()
	d := deploy(t, redistest.Options{Replicas: 2, Sentinels: 2})
	d.Nodes[2].Kill()
	d.do(d.Sentinels[:1], "SENTINEL", "SET", "mymaster", "quorum", "1")
	d.waitForTroubles("sentinels-few add one, on a third machine", "quorum-differs quorums", "replica-down "+d.Nodes[2].Addr)

	// Missing ACL permissions and unreachable nodes are reported by name.
	d.do(d.Sentinels, "ACL", "SETUSER", "lean", "on", ">secret", "resetchannels", "+ping", "+psubscribe", "+sentinel|myid",
		"+sentinel|get-master-addr-by-name", "+sentinel|master", "+sentinel|replicas", "+sentinel|sentinels")
	d.cfg.Sentinel.Login = config.Login{Username: "lean", Password: "secret"}
	d.cfg.Sentinel.AddressMap = map[string]string{d.Nodes[1].Addr: "127.0.0.1:1"}
	d.waitForTroubles("rights-missing ckquorum", "sentinel-partial info", "sentinel-deaf channel", "node-unreachable 127.0.0.1:1")
	d.cfg.Sentinel.Login, d.cfg.Sentinel.AddressMap = config.Login{}, nil

	d.cfg.Listeners[0].Master = "mymaaster"
	d.waitForTroubles("sentinel-no-master misspelt")

	host, port, _ := net.SplitHostPort(d.cfg.Listeners[0].Address)
	d.cfg.Listeners[0].Master = "itself"
	d.do(d.Sentinels, "SENTINEL", "MONITOR", "itself", host, port, "2")
	d.waitForTroubles("announces-holdfast "+d.cfg.Listeners[0].Address, "master-unserved own listeners")
}

// Passwords that were changed on only some servers are reported.
func TestStalePasswordsAreReported(t *testing.T) {
	suite.Slow(t)
	t.Parallel()
	d := deploy(t, redistest.Options{Replicas: 2, Sentinels: 3, Password: "secret", SentinelPassword: "other"})
	d.do(d.Nodes[1:2], "CONFIG", "SET", "masterauth", "wrong")
	d.do(d.Nodes[2:], "CONFIG", "SET", "requirepass", "newer")
	d.do(d.Nodes[:1], "CLIENT", "KILL", "TYPE", "replica")
	d.do(d.Sentinels, "SENTINEL", "CONFIG", "SET", "sentinel-pass", "wrong")
	d.do(d.Sentinels, "CLIENT", "KILL", "TYPE", "normal")
	d.waitForTroubles("sentinels-apart no failover is possible", "replica-unlinked WRONGPASS", "login-refused "+d.Nodes[2].Addr)

	d.cfg.Sentinel.Password = "outdated"
	d.waitForTroubles("sentinel-unheard refuses the login", "master-unserved not serving")
}

// Nodes that work in their current roles but could not swap them are reported.
func TestMismatchedNodeSettingsAreReported(t *testing.T) {
	suite.Slow(t)
	t.Parallel()
	d := deploy(t, redistest.Options{Replicas: 2, Sentinels: 3, Password: "secret", Args: []string{"--appendonly", "yes"}})
	d.do(d.Nodes[:1], "ACL", "SETUSER", "app", "on", ">word", "+@all", "~*")
	d.do(d.Nodes[:1], "CONFIG", "SET", "masterauth", "")
	d.do(d.Nodes[1:2], "CONFIG", "SET", "masterauth", "outdated")
	d.do(d.Nodes[2:], "CONFIG", "SET", "min-replicas-to-write", "2")
	d.do(d.Nodes[1:2], "CONFIG", "SET", "maxmemory", "1000")
	d.do(d.Nodes[2:], "CONFIG", "SET", "maxclients", "40", "replica-read-only", "no")
	for range 40 {
		c, err := net.Dial("tcp", d.Nodes[0].Addr)
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
	}
	d.waitForTroubles("replica-smaller maxclients is 40", "replica-writable "+d.Nodes[2].Addr, "writes-stop more data", "users-differ (app)", "users-differ "+d.Nodes[2].Addr, "writes-stop "+d.Nodes[2].Addr,
		"masterauth-refused "+d.Nodes[0].Addr+" of", "masterauth-refused "+d.Nodes[1].Addr+" of")
	d.do(d.Nodes[:1], "CONFIG", "SET", "min-replicas-to-write", "3")
	d.waitForTroubles("writes-refused NOREPLICAS")
	d.do(d.Nodes[:1], "CONFIG", "SET", "min-replicas-to-write", "0", "maxmemory", "1")
	d.waitForTroubles("writes-refused OOM")
	d.cfg.Redis.Password = "outdated"
	d.cfg.Listeners[0].Trust = true
	d.waitForTroubles("clients-barred refuses holdfast's own login")
	d.cfg.Redis.Password = ""
	d.waitForTroubles("clients-barred holdfast has none")
	d.cfg.Redis.Password = "secret"
	d.do(d.Sentinels[:1], "SENTINEL", "SET", "mymaster", "auth-pass", "outdated")
	d.waitForTroubles("sentinel-blind " + d.Sentinels[0].Addr)
}

// A failed save is reported even though the master still accepts writes.
func TestFailedSaveIsReported(t *testing.T) {
	t.Parallel()
	d := deploy(t, redistest.Options{Replicas: 1, Sentinels: 1, Args: []string{"--stop-writes-on-bgsave-error", "no"}})
	dirReply, err := d.Nodes[0].Do(t.Context(), "CONFIG", "GET", "dir")
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(fmt.Sprint(dirReply.([]any)[1]), "dump.rdb")
	if err := errors.Join(os.RemoveAll(file), os.Mkdir(file, 0o700)); err != nil {
		t.Fatal(err)
	}
	d.do(d.Nodes[:1], "BGSAVE")
	d.waitForTroubles("save-failed " + d.Nodes[0].Addr)
}

// holdfast reaches the Sentinels, but they announce a port on which they cannot reach each other.
func TestWrongSentinelAnnouncePortIsReported(t *testing.T) {
	suite.Slow(t)
	t.Parallel()
	d := deploy(t, redistest.Options{Replicas: 1, Sentinels: 3})
	d.do(d.Sentinels, "SENTINEL", "CONFIG", "SET", "announce-port", "1")
	d.waitForTroubles("sentinels-apart no failover is possible")
}

// The Sentinels can monitor the nodes but cannot promote them.
func TestForbiddenPromotionIsReported(t *testing.T) {
	t.Parallel()
	d := deploy(t, redistest.Options{Replicas: 1, Sentinels: 1, Args: []string{"--rename-command", "SLAVEOF", ""}})
	d.waitForTroubles("promotion-forbidden SLAVEOF")

	d = deploy(t, redistest.Options{Replicas: 1, Sentinels: 1})
	d.do(d.Nodes, "ACL", "SETUSER", "lean", "on", ">word", "&*", "+ping", "+info", "+role", "+publish", "+subscribe", "+client|setname")
	d.do(d.Sentinels, "SENTINEL", "SET", "mymaster", "auth-user", "lean", "auth-pass", "word")
	d.waitForTroubles("promotion-forbidden user lean may not run SLAVEOF")
}

// Another program uses the listener's port, one Sentinel belongs to another cluster, and one has a
// copied sentinel.conf.
func TestPortInUseAndForeignSentinelsAreReported(t *testing.T) {
	t.Parallel()
	d := deploy(t, redistest.Options{Replicas: 1, Sentinels: 3})
	id, err := d.Sentinels[0].Do(t.Context(), "SENTINEL", "MYID")
	if err != nil {
		t.Fatal(err)
	}
	foreign := redistest.New(t, redistest.Options{Sentinels: 1}).SentinelAddrs()[0]
	duplicate := redistest.New(t, redistest.Options{Sentinels: 1, SentinelConf: []string{fmt.Sprint("sentinel myid ", id)}}).Sentinels
	host, port, _ := net.SplitHostPort(d.Nodes[0].Addr)
	d.do(duplicate, "SENTINEL", "REMOVE", "mymaster")
	d.do(duplicate, "SENTINEL", "MONITOR", "mymaster", host, port, "2")
	d.cfg.Sentinel.Addresses = append(d.cfg.Sentinel.Addresses, foreign, duplicate[0].Addr)
	ln, err := net.Listen("tcp", d.cfg.Listeners[0].Address)
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	d.waitForTroubles("listener-unbound "+ln.Addr().String(), "sentinel-stranger "+foreign, "sentinel-twins "+duplicate[0].Addr)
}
