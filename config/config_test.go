package config

import (
	"encoding"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"gopkg.in/yaml.v3"

	"holdfast/internal/configkey"
	"holdfast/internal/testkit/suite"
)

const examplePath = "../config.example.yaml"

func readExample(t *testing.T) []byte {
	t.Helper()
	data, err := os.ReadFile(examplePath)
	if err != nil {
		t.Fatal(err)
	}
	return data
}

func TestExampleMatchesDefaults(t *testing.T) {
	config, err := Parse(readExample(t), nil)
	if err != nil {
		t.Fatal(err)
	}
	listener := DefaultListener()
	listener.Address, listener.Master = config.Listeners[0].Address, config.Listeners[0].Master
	if !reflect.DeepEqual(config.Listeners, []Listener{listener}) {
		t.Errorf("listeners = %+v, want %+v", config.Listeners, listener)
	}
	config.Sentinel.Addresses, config.Listeners = nil, nil
	if want := Default(); !reflect.DeepEqual(*config, want) {
		t.Errorf("config:\n%v\nwant:\n%v", config, want)
	}
}

// commentedKey matches the commented-out keys in the example file.
var commentedKey = regexp.MustCompile(`(?m)^( *)#([^ #\n])`)

// With all keys uncommented, the example contains exactly the key paths of Config.
func TestExampleListsEveryKey(t *testing.T) {
	text := commentedKey.ReplaceAll(readExample(t), []byte("$1$2"))
	var root yaml.Node
	if err := yaml.Unmarshal(text, &root); err != nil {
		t.Fatal(err)
	}
	inExample := make(map[string]bool)
	collectNodePaths("", root.Content[0], inExample)
	known := make(map[string]bool)
	collectTypePaths("", reflect.TypeFor[Config](), known)
	for path := range known {
		if !inExample[path] {
			t.Errorf("%s is not in the example", path)
		}
	}
	for path := range inExample {
		if !known[path] {
			t.Errorf("%s is in the example but is not a known key", path)
		}
	}
	if len(known) < 40 {
		t.Errorf("only %d keys found", len(known))
	}
}

func collectTypePaths(path string, typ reflect.Type, paths map[string]bool) {
	switch {
	case reflect.PointerTo(typ).Implements(reflect.TypeFor[encoding.TextUnmarshaler]()):
	case typ.Kind() == reflect.Slice:
		collectTypePaths(path, typ.Elem(), paths)
	case typ.Kind() == reflect.Struct:
		for i := range typ.NumField() {
			if !typ.Field(i).IsExported() {
				continue
			}
			name, option, _ := strings.Cut(typ.Field(i).Tag.Get("yaml"), ",")
			if option != "inline" {
				name = path + "." + name
				paths[name] = true
			} else {
				name = path
			}
			collectTypePaths(name, typ.Field(i).Type, paths)
		}
	}
}

func collectNodePaths(path string, n *yaml.Node, paths map[string]bool) {
	for i := 0; i < len(n.Content); i++ {
		switch {
		case n.Kind == yaml.SequenceNode:
			collectNodePaths(path, n.Content[i], paths)
		case n.Kind == yaml.MappingNode && path != ".sentinel.address_map":
			name := path + "." + n.Content[i].Value
			paths[name] = true
			i++
			collectNodePaths(name, n.Content[i], paths)
		}
	}
}

func TestExampleListsEveryVariableThatBreaksTheRule(t *testing.T) {
	text := string(readExample(t))
	regular := make(map[string]bool)
	for _, key := range knownKeys {
		regular[configkey.RegularVariable(key.path)] = true
	}
	Parse(nil, func(name string) string {
		if !regular[name] && !regexp.MustCompile(`\b`+name+`\b`).MatchString(text) {
			t.Errorf("%s is not in the example", name)
		}
		return ""
	})
}

// The output of String can be parsed again.
func TestConfigStringRoundTrips(t *testing.T) {
	config, err := Parse(readExample(t), nil)
	if err != nil {
		t.Fatal(err)
	}
	reparsed, err := Parse([]byte(config.String()), nil)
	if err != nil {
		t.Fatal(err)
	}
	if reparsed.String() != config.String() {
		t.Errorf("after round trip:\n%v\nwant:\n%v", reparsed, config)
	}
}

func TestParseDecodesEverySection(t *testing.T) {
	config, err := Parse([]byte(`
sentinel:
  addresses: [s1:26379, "[::1]:26380"]
  username: watcher
  password: 0123
  poll_interval: 250ms
  timeout: 2s
  address_map: {10.0.0.1:6379: 192.0.2.1:16379, redis-1: 192.0.2.1}
  tls: {enabled: true}
redis: {username: holdfast, password: 1_000, tls: {enabled: true, ca_file: testdata/tls.pem, cert_file: testdata/tls.pem, key_file: testdata/tls.pem, server_name: redis.internal}}
listeners:
  - {address: ":6379", master: one, trust: yes, reads: replicas, consistency: eventual, max_lag: "10MB, 5s", prefer: [10.1.2.3/16, "[::1]:6379", 10.0.0.7], skip_priority_0: true, acknowledge: all, acknowledge_timeout: 2s, acknowledge_without: continue, on_failure: close, fail_fast_after: 2s, check_master: idle, max_unreplicated: 3s}
  - {address: "127.0.0.1:0", master: two, mode: tunnel}
  - {address: "127.0.0.1:0", master: two, redis: {password: "true"}, password: x, tls: {cert_file: testdata/tls.pem, key_file: testdata/tls.pem, client_ca_file: testdata/tls.pem}}
hold: {max_wait: 0, max_bytes: 1MB}
failover: {release: promoted, fence_timeout: 1m, require_quorum: true, demote_old_master: true, lineage: require, reissue_blocking: false, on_crash: request}
limits: {max_clients: 7, client_buffer: 65536, replay_bytes: 64KiB, loops: 2}
drain: {timeout: 0s}
handover: {linger: 5m}
health: {address: ""}
vip:
  - {name: a, interface: eth0, addresses: [10.0.0.100/24, "::ffff:10.0.0.101"], router_id: 51, password: 0123, source: ""}
  - name: b
    interface: '{{ printf "eth%d" 7 }}'
    addresses: ["fe80::100", "2001:DB8::1/64"]
    router_id: 51
    priority: 200
    advert_interval: 100ms
    version: 3
    source: fe80::1
    peers: [fe80::1, fe80::2]
    preempt_delay: 5s
    prefer_local_master: 54
    notify_master: [/bin/notify, "two words"]
    notify_backup: /bin/notify  backup
    notify_fault: ""
    notify_stop: []
  - {name: c, interface: eth1, addresses: ['{{ "10.0.0.102/32" }}'], router_id: 51, version: 3, preempt: false, checksum: plain}
log: {level: debug, format: console, slow_commands: 2s}
`), nil)
	if err != nil {
		t.Fatal(err)
	}
	const second, pem = Duration(1e9), "testdata/tls.pem"
	if conf := config.Redis.TLS.For("10.0.0.1:6379"); conf.ServerName != "redis.internal" || conf.RootCAs == nil || conf.GetClientCertificate == nil {
		t.Errorf("Redis TLS config = %+v", conf)
	}
	if conf := config.Sentinel.TLS.For("[::1]:26380"); conf.ServerName != "::1" || conf.RootCAs != nil || conf.GetClientCertificate != nil {
		t.Errorf("Sentinel TLS config = %+v", conf)
	}
	config.Redis.TLS.conf, config.Sentinel.TLS.conf = nil, nil
	ip := netip.MustParseAddr
	want := &Config{
		Sentinel: Sentinel{
			Addresses:    []string{"s1:26379", "[::1]:26380"},
			Login:        Login{Username: "watcher", Password: "0123"},
			PollInterval: second / 4,
			TLS:          ClientTLS{Enabled: true},
			Timeout:      2 * second,
			AddressMap:   map[string]string{"10.0.0.1:6379": "192.0.2.1:16379", "redis-1": "192.0.2.1"},
		},
		Redis: Redis{
			Login: Login{Username: "holdfast", Password: "1_000"},
			TLS:   ClientTLS{Enabled: true, CAFile: pem, CertFile: pem, KeyFile: pem, ServerName: "redis.internal"},
		},
		Listeners: []Listener{
			{Address: ":6379", Master: "one", Role: "master", Mode: Shared, Trust: true, Reads: FromReplicas, Consistency: Eventual, MaxLag: Lag{1e7, 5 * second}, Prefer: []AddressPattern{mustParsePattern("10.1.0.0/16"), mustParsePattern("[::1]:6379"), mustParsePattern("10.0.0.7")}, SkipPriority0: true, Acknowledge: AckAll, AcknowledgeTimeout: 2 * second, AcknowledgeWithout: Continue, OnFailure: FailWithClose, FailFastAfter: 2 * second, CheckMaster: CheckIdle, MaxUnreplicated: 3 * second},
			{Address: "127.0.0.1:0", Master: "two", Role: "master", Mode: Tunnel, Reads: FromMaster, Consistency: BySession, AcknowledgeTimeout: second, AcknowledgeWithout: Refuse, OnFailure: FailWithError, CheckMaster: CheckOverdue},
			{Address: "127.0.0.1:0", Master: "two", Role: "master", Mode: Shared, Reads: FromMaster, Consistency: BySession, AcknowledgeTimeout: second, AcknowledgeWithout: Refuse, OnFailure: FailWithError, CheckMaster: CheckOverdue, Redis: Login{Password: "true"}, Password: "x", TLS: ServerTLS{CertFile: pem, KeyFile: pem, ClientCAFile: pem}},
		},
		Hold:     Hold{MaxBytes: 1000000},
		Failover: Failover{Release: Promoted, FenceTimeout: 60 * second, RequireQuorum: true, DemoteOldMaster: true, Lineage: LineageRequire, OnCrash: OnCrashRequest},
		Handover: Handover{Linger: 300 * second},
		Limits:   Limits{MaxClients: 7, ClientBuffer: 64 << 10, ReplayBytes: 64 << 10, Loops: 2},
		VIP: []VIP{
			{
				Name: "a", Interface: "eth0", Addresses: []netip.Addr{ip("10.0.0.100"), ip("10.0.0.101")}, RouterID: 51, Priority: 100,
				AdvertInterval: second, Version: 2, Password: "0123", Preempt: true, Checksum: ChecksumPseudo,
			},
			{
				Name: "b", Interface: "eth7", Addresses: []netip.Addr{ip("fe80::100"), ip("2001:db8::1")}, RouterID: 51, Priority: 200,
				AdvertInterval: second / 10, Version: 3, Source: ip("fe80::1"), Peers: []netip.Addr{ip("fe80::1"), ip("fe80::2")},
				Preempt: true, PreemptDelay: 5 * second, PreferLocalMaster: 54, Checksum: ChecksumPseudo,
				NotifyMaster: Command{"/bin/notify", "two words"}, NotifyBackup: Command{"/bin/notify", "backup"}, NotifyFault: Command{}, NotifyStop: Command{},
			},
			{
				Name: "c", Interface: "eth1", Addresses: []netip.Addr{ip("10.0.0.102")}, RouterID: 51, Priority: 100,
				AdvertInterval: second, Version: 3, Checksum: ChecksumPlain,
			},
		},
		Log: Log{Level: "debug", Format: "console", Slow: Duration(2e9)},
	}
	if !reflect.DeepEqual(config, want) {
		t.Errorf("config:\n%#v\nwant:\n%#v", config, want)
	}
}

func TestNullKeepsDefault(t *testing.T) {
	config, err := Parse([]byte("sentinel: {addresses: [s1:26379], username: , password: , poll_interval: }\n"+
		"listeners: [{address: ':1', master: m, mode: , redis: }]\nlog:\n"), nil)
	if err != nil {
		t.Fatal(err)
	}
	if want := Default(); config.Sentinel.PollInterval != want.Sentinel.PollInterval || config.Log != want.Log || config.Listeners[0].Mode != Shared {
		t.Errorf("a null value replaced a default:\n%v", config)
	}
}

func TestYAMLAliasResolvesToAnchor(t *testing.T) {
	config, err := Parse([]byte("sentinel: {addresses: [s1:26379], password: &p x}\nlisteners: [{address: ':1', master: m, password: *p}]\n"), nil)
	if err != nil {
		t.Fatal(err)
	}
	if config.Listeners[0].Password != "x" {
		t.Errorf("the alias did not resolve to its anchor's value:\n%v", config)
	}
}

// Without a limit, a small file with aliases could expand to exhaust memory.
func TestYAMLAliasExpansionIsBounded(t *testing.T) {
	suite.Slow(t)
	suite.NoRace(t)
	for _, value := range []string{"{peers: [" + strings.Repeat("1.1.1.1,", 10000) + "]}", "{" + strings.Repeat("x: 1, ", 10000) + "}"} {
		_, err := Parse([]byte("vip:\n- &v "+value+"\n"+strings.Repeat("- *v\n", 10000)), nil)
		if err == nil || len(err.Error()) > 200 || !strings.Contains(err.Error(), "aliases") {
			t.Errorf("error = %.300v, want a short error about aliases", err)
		}
	}
}

func TestListenerLoginOverridesTopLevelLogin(t *testing.T) {
	global, override := Login{Password: "ours"}, Login{Username: "app", Password: "own"}
	listeners := []Listener{{Master: "a"}, {Master: "a", Redis: override}, {Master: "b", Redis: override}, {Master: "b"}}
	for _, c := range []struct {
		topLevel    Login
		perListener []Login
		want        map[string]Login
	}{
		{Login{}, []Login{{}, override, override, {}}, map[string]Login{"a": override, "b": override}},
		{global, []Login{global, override, override, global}, map[string]Login{"a": global, "b": override}},
	} {
		config := Config{Redis: Redis{Login: c.topLevel}, Listeners: listeners}
		for i, l := range listeners {
			if got := config.LoginFor(l); got != c.perListener[i] {
				t.Errorf("listener %d with top-level login %#v: LoginFor = %#v", i, c.topLevel, got)
			}
		}
		if got := config.Masters(); !maps.Equal(got, c.want) {
			t.Errorf("top-level login %#v: Masters = %#v", c.topLevel, got)
		}
	}
}

func TestLoadReadsFileAndEnvironment(t *testing.T) {
	if _, err := Load(filepath.Join(t.TempDir(), "absent.yaml")); err == nil || !strings.Contains(err.Error(), "absent.yaml: no such file") {
		t.Errorf("Load of a missing file: error = %v", err)
	}
	if _, err := Load("/dev/zero"); err == nil || err.Error() != "/dev/zero is larger than 1MiB" {
		t.Errorf("Load of an endless file: error = %v", err)
	}
	t.Setenv("HOLDFAST_REDIS_PASSWORD", "p")
	if config, err := Load(examplePath); err != nil || config.Redis.Password != "p" {
		t.Errorf("Load of the example with a password variable:\n%v\nerror: %v", config, err)
	}
	t.Setenv("HOLDFAST_SENTINELS", "s1:26379")
	t.Setenv("HOLDFAST_MASTER", "m")
	if config, err := Load(""); err != nil || config.Listeners[0].Master != "m" {
		t.Errorf("Load without a file:\n%v\nerror: %v", config, err)
	}
}

func FuzzParse(f *testing.F) {
	files, _ := filepath.Glob("testdata/bad/*.yaml")
	for _, file := range slices.Concat(files, []string{examplePath}) {
		data, err := os.ReadFile(file)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(data)
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		// Skip input whose result depends on other files or on this machine's interfaces.
		if strings.Contains(string(data), "_file") || strings.Contains(string(data), "{{") {
			return
		}
		config, err := Parse(data, nil)
		if err != nil {
			return
		}
		reparsed, err := Parse([]byte(config.String()), nil)
		if err != nil {
			t.Fatalf("printed config:\n%v\nwas rejected: %v", config, err)
		}
		if reparsed.String() != config.String() {
			t.Fatalf("after round trip:\n%v\nwant:\n%v", reparsed, config)
		}
	})
}
