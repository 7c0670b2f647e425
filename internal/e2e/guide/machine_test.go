//go:build linux

package guide

import (
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"golang.org/x/sys/unix"

	"holdfast/doctor"
	"holdfast/health"
	"holdfast/internal/testkit/lan"
	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/rig"
)

// machine is one node of an example deployment. A process field is nil if that process is not
// running.
type machine struct {
	*lan.Host
	env *testEnv
	dir string // replaces /etc and /var/lib

	redis, sentinel, holdfast, keepalived *lan.Process

	isolated bool   // partitioned from all other hosts
	certDir  string // contains its certificate, if migration is configured
}

func newMachine(env *testEnv, h *lan.Host, dir, example string, extraConfig []string) *machine {
	env.Helper()
	m := &machine{Host: h, env: env, dir: dir}
	for _, sub := range []string{"redis", "sentinel"} {
		env.must(os.MkdirAll(m.path(sub), 0o755))
	}
	network := []string{"10.0.0.", "10.78.0."}
	installExample(env, example, m.path("holdfast.yaml"), append(network, "/etc/holdfast/", m.path(""))...)
	// Shorten failover-timeout: after a split vote, the Sentinels retry after twice that time.
	installExample(env, "sentinel.conf", m.path("sentinel.conf"), append(network, "/var/lib/sentinel", m.path("sentinel"), "mymaster 30000", "mymaster 6000")...)
	redisReplacements := append(network, "/var/lib/redis", m.path("redis"))
	if h != env.lan.Nodes[0] {
		redisReplacements = append(redisReplacements, "#replicaof", "replicaof")
	}
	installExample(env, "redis.conf", m.path("redis.conf"), redisReplacements...)
	installExample(env, "holdfast.service", m.path("holdfast.service"), "/usr/local/bin/holdfast", env.binary, "/etc/holdfast/", m.path(""))
	installExample(env, "holdfast.service.d/vip.conf", m.path("vip.conf"))
	text, err := os.ReadFile(m.path("holdfast.yaml"))
	env.must(err)
	env.must(os.WriteFile(m.path("holdfast.yaml"), []byte(string(text)+strings.Join(extraConfig, "\n")), 0o644))
	env.must(os.WriteFile(m.path("redis-password"), []byte(password+"\n"), 0o644))
	return m
}

// path returns the path of a file in the machine's directory. For "" it returns the directory with
// a trailing slash.
func (m *machine) path(name string) string {
	if name == "" {
		return m.dir + "/"
	}
	return filepath.Join(m.dir, name)
}

func (m *machine) startRedis() {
	m.env.Helper()
	m.redis = m.Start(m.env, exec.Command("redis-server", m.path("redis.conf")))
	m.redis.AwaitOutput(m.env, "Ready to accept connections")
}

func (m *machine) startSentinel() {
	m.env.Helper()
	m.sentinel = m.Start(m.env, exec.Command("redis-server", m.path("sentinel.conf"), "--sentinel"))
	m.sentinel.AwaitOutput(m.env, "Sentinel ID is")
}

// capabilities are those that the systemd unit may grant.
var capabilities = map[string]uintptr{
	"CAP_NET_ADMIN": unix.CAP_NET_ADMIN, "CAP_NET_RAW": unix.CAP_NET_RAW, "CAP_SYS_NICE": unix.CAP_SYS_NICE,
}

// startHoldfast starts holdfast and waits until it can take part in VRRP.
func (m *machine) startHoldfast() {
	m.env.Helper()
	m.startHoldfastUnit()
	m.holdfast.AwaitOutput(m.env, "sending and receiving adverts")
}

// startHoldfastUnit imitates systemd: it runs the unit's ExecStart as an unprivileged user, with
// only the unit's ambient capabilities.
func (m *machine) startHoldfastUnit() {
	m.env.Helper()
	unit := make(map[string][]string)
	for _, name := range []string{"holdfast.service", "vip.conf"} {
		text, err := os.ReadFile(m.path(name))
		m.env.must(err)
		for line := range strings.Lines(string(text)) {
			key, value, _ := strings.Cut(line, "=")
			unit[key] = strings.Fields(value)
		}
	}
	command := unit["ExecStart"]
	if len(command) == 0 || len(unit["User"]) == 0 {
		m.env.Fatal("the unit has no ExecStart, or runs it as root")
	}
	cmd := exec.Command(command[0], command[1:]...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: 65534, Gid: 65534}}
	for _, name := range unit["AmbientCapabilities"] {
		cmd.SysProcAttr.AmbientCaps = append(cmd.SysProcAttr.AmbientCaps, capabilities[name])
	}
	m.holdfast = m.Start(m.env, cmd)
}

// kill simulates a crash of the process and sets *p to nil.
func kill(p **lan.Process) {
	(*p).Kill()
	*p = nil
}

// powerOff simulates a power failure.
func (m *machine) powerOff() {
	m.env.Helper()
	m.Unplug(m.env)
	for _, p := range []**lan.Process{&m.holdfast, &m.redis, &m.sentinel} {
		if *p != nil {
			kill(p)
		}
	}
}

// boot brings the machine back after powerOff.
func (m *machine) boot() {
	m.env.Helper()
	m.Plug(m.env)
	m.startRedis()
	m.startSentinel()
	m.startHoldfast()
}

// isolate partitions the machine from all others. Its link stays up.
func (m *machine) isolate() { m.env.Helper(); m.Partition(m.env); m.isolated = true }

// rejoin undoes isolate.
func (m *machine) rejoin() { m.env.Helper(); m.Heal(m.env); m.isolated = false }

// do sends one command to the Redis or Sentinel on this port of the machine.
func (m *machine) do(port int, password string, command ...any) *redis.Cmd {
	c := redis.NewClient(&redis.Options{
		Addr: net.JoinHostPort(m.Addr.String(), fmt.Sprint(port)), Dialer: m.DialContext, Password: password, Protocol: 2,
		MaxRetries: -1, DialTimeout: time.Second, ReadTimeout: readTimeout / 4,
	})
	defer c.Close()
	return c.Do(m.env.Context(), command...)
}

// replicationInfo returns INFO replication of the machine's Redis.
func (m *machine) replicationInfo() (string, error) {
	return m.do(m.env.redisPort, password, "INFO", "replication").Text()
}

func (m *machine) checkReplicaCount(n int) error {
	info, err := m.replicationInfo()
	if err == nil && strings.Count(info, "state=online") != n {
		err = errors.New(info)
	}
	return err
}

func (m *machine) checkMaster() error { return m.checkReplicationInfo("role:master") }

// checkReplicaOf returns nil if the machine's Redis replicates that of master and the link is up.
func (m *machine) checkReplicaOf(master *machine) error {
	return m.checkReplicationInfo("role:slave", "master_host:"+master.Addr.String()+"\r", "master_link_status:up")
}

func (m *machine) checkReplicationInfo(want ...string) error {
	info, err := m.replicationInfo()
	for _, substr := range want {
		if err == nil && !strings.Contains(info, substr) {
			err = errors.New(info)
		}
	}
	return err
}

// reportedMasterIP returns the master's IP address according to the machine's Sentinel.
func (m *machine) reportedMasterIP() (ip string, err error) {
	reply, err := m.do(26379, "", "SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster").StringSlice()
	if err != nil || len(reply) != 2 {
		return "", fmt.Errorf("Sentinel of %s: %v, %w", m.Name, reply, err)
	}
	return reply[0], nil
}

// checkSentinelDiscovery returns nil if the machine's Sentinel has discovered this many replicas
// and other Sentinels.
func (m *machine) checkSentinelDiscovery(replicas, sentinels int) error {
	reply, err := m.do(26379, "", "INFO", "sentinel").Text()
	want := fmt.Sprintf("status=ok,address=10.78.0.11:%d,slaves=%d,sentinels=%d", m.env.redisPort, replicas, sentinels+1)
	if err == nil && !strings.Contains(reply, want) {
		err = fmt.Errorf("want %s: %s", want, reply)
	}
	return err
}

// status fetches /status from the machine's holdfast.
func (m *machine) status() (st health.Status, err error) {
	_, body, err := rig.Get(m.env.Context(), m.Host.Host, "http://127.0.0.1:9121/status")
	if err == nil {
		err = json.Unmarshal([]byte(body), &st)
	}
	if err == nil && len(st.Routers) != 1 {
		err = fmt.Errorf("/status lists %d routers, want 1", len(st.Routers))
	}
	return st, err
}

// checkReady returns nil if the machine's holdfast is ready and able to own the virtual address.
func (m *machine) checkReady() error {
	st, err := m.status()
	if err == nil && (!st.Ready || st.Routers[0].State != "master" && st.Routers[0].State != "backup") {
		err = fmt.Errorf("%q, %+v", st.NotReady, st.Routers[0])
	}
	return err
}

// awaitTrouble waits until /status lists a trouble with this id and with want in its text.
func (m *machine) awaitTrouble(id doctor.ID, want string) {
	m.env.Helper()
	m.env.await(fmt.Sprintf("%s reports trouble %s", m.Name, id), func() error {
		st, err := m.status()
		if err == nil && !slices.ContainsFunc(st.Troubles, func(t doctor.Trouble) bool { return t.ID == id && strings.Contains(t.Text, want) }) {
			err = fmt.Errorf("troubles: %v", st.Troubles)
		}
		return err
	})
}

// The unit must score at most 3.0 in systemd-analyze security (0 is fully restricted, 10
// unrestricted), both with and without the drop-in for virtual addresses.
func TestSystemdUnitIsHardened(t *testing.T) {
	redistest.RequirePrograms(t, "systemd-analyze")
	root := t.TempDir()
	units := filepath.Join(root, "etc/systemd/system")
	if err := os.CopyFS(units, os.DirFS(examplesDir)); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		out, err := exec.Command("systemd-analyze", "security", "--offline=true", "--threshold=30", "--no-pager", "--root="+root, "holdfast.service").CombinedOutput()
		if err != nil {
			t.Errorf("%v: %s", err, out)
		}
		if err := os.RemoveAll(filepath.Join(units, "holdfast.service.d")); err != nil {
			t.Fatal(err)
		}
	}
}

// systemd must restart holdfast however and however often it exits. By default it gives up after
// five starts in ten seconds.
func TestSystemdUnitAlwaysRestarts(t *testing.T) {
	unit, err := os.ReadFile(filepath.Join(examplesDir, "holdfast.service"))
	if err != nil {
		t.Fatal(err)
	}
	unitSection, serviceSection, _ := strings.Cut(string(unit), "\n[Service]\n")
	if !strings.Contains(unitSection, "\nStartLimitIntervalSec=0\n") || !strings.Contains(serviceSection, "\nRestart=always\n") {
		t.Error("the unit lacks StartLimitIntervalSec=0 or Restart=always")
	}
}

func TestExampleConfigsAreValid(t *testing.T) {
	if testing.Short() {
		t.Skip("builds holdfast")
	}
	env := &testEnv{T: t}
	for _, example := range []string{"two-nodes.yaml", "three-nodes.yaml"} {
		dir := t.TempDir() + "/"
		installExample(env, example, dir+"holdfast.yaml", "/etc/holdfast/", dir)
		env.must(os.WriteFile(dir+"redis-password", []byte(password), 0o600))
		out, err := exec.Command(rig.Binary(t), "check", "-c", dir+"holdfast.yaml").CombinedOutput()
		if err != nil || !strings.Contains(string(out), "is valid") {
			t.Errorf("%s: %v: %s", example, err, out)
		}
	}
}
