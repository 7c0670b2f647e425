package config

import (
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
)

// parseListeners parses a file with the given listeners, the first of which is on line 3.
func parseListeners(listeners ...string) (*Config, error) {
	return Parse([]byte("sentinel: {addresses: ['127.0.0.1:26379']}\nlisteners:\n  - {"+strings.Join(listeners, "}\n  - {")+"}\n"), nil)
}

const (
	dataListener     = "address: ':6379', master: m"
	sentinelListener = "address: ':26380', master: m, role: sentinel"
)

func TestSentinelEndpointErrors(t *testing.T) {
	for want, listeners := range map[string][]string{
		"listeners[0].role: sentinel needs a listener to name as the master":      {sentinelListener},
		"listeners[1].role: sentinel needs a listener to name as the master":      {dataListener + ", role: replica", sentinelListener},
		"listeners[1].role: sentinel needs a listener to name as the master; add": {"address: ':6379', master: other", sentinelListener},
		"listeners[0].announce: must be host:port":                                {dataListener + ", announce: '::1:6379'"},
		`listeners[0].announce: ":6379" has no host`:                              {dataListener + ", announce: ':6379'"},
		`listeners[0].announce: "redis:0" has an invalid port`:                    {dataListener + ", announce: 'redis:0'"},
		`listeners[0].announce: "0.0.0.0:6379" is a wildcard address`:             {dataListener + ", announce: '0.0.0.0:6379'"},
		`listeners[0].announce: "[::]:6379" is a wildcard address`:                {dataListener + ", announce: '[::]:6379'"},
		`listeners[1].announce: "Redis:1" is also announced by listeners[0]`:      {dataListener + ", announce: 'redis:1'", "address: ':6380', master: m, role: replica, announce: 'Redis:1'"},
		`"127.0.0.1:26379" is holdfast's own Sentinel endpoint, listeners[1]`:     {dataListener, "address: ':26379', master: m, role: sentinel"},
		`"127.0.0.1:26379" is holdfast's own Sentinel endpoint`:                   {dataListener, sentinelListener + ", announce: '127.0.0.1:26379'"},
		"listeners[1].tls.key_file: is missing":                                   {dataListener, sentinelListener + ", tls: {cert_file: a.pem}"},
	} {
		if _, err := parseListeners(listeners...); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "\n") {
			t.Errorf("%q:\ngot  %v\nwant one error with %s", listeners, err, want)
		}
	}
}

// Each key of a listener either applies to a Sentinel endpoint or is rejected for it.
func TestSentinelEndpointRejectsDataKeys(t *testing.T) {
	rejected := map[string]string{
		"mode": "tunnel", "redis": "{password: p}", "trust": "true", "max_wait": "1s", "on_failure": "close", "fail_fast_after": "2s", "check_master": "idle", "reads": "replicas", "consistency": "eventual", "max_lag": "5s",
		"prefer": "[10.0.0.1]", "skip_priority_0": "true", "acknowledge": "1", "acknowledge_timeout": "2s", "acknowledge_without": "continue", "max_unreplicated": "1s",
	}
	applied := []string{"address", "master", "role", "password", "password_file", "tls", "announce", "networks", "proxy_protocol"}
	keys, _ := yamlFields(reflect.ValueOf(Listener{}))
	for _, key := range slices.DeleteFunc(keys, func(key string) bool { return slices.Contains(applied, key) }) {
		if rejected[key] == "" {
			t.Fatalf("add a value for %s to rejected, or the key to applied", key)
		}
		_, err := parseListeners(dataListener, sentinelListener+", "+key+": "+rejected[key])
		if want := "listeners[1]." + key + ": cannot be set with role: sentinel"; err == nil || !strings.HasPrefix(err.Error(), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}

func TestSentinelEndpointNamesListenersOfItsMaster(t *testing.T) {
	cfg, err := parseListeners(
		sentinelListener+", password: p",
		"address: ':1', master: other",
		"address: ':2', master: other, role: sentinel",
		"address: ':3', master: m, role: replica",
		dataListener+", announce: '[2001:db8::1]:6379', networks: [10.0.0.0/8], proxy_protocol: [10.0.0.1]",
		"address: ':5', master: m",
		"address: ':6', master: m, role: sentinel",
	)
	if err != nil {
		t.Fatal(err)
	}
	if master, replicas, sentinels := cfg.NamedBy(0); master != 4 || !slices.Equal(replicas, []int{3}) || !slices.Equal(sentinels, []int{6}) {
		t.Errorf("master %d, replicas %v, Sentinels %v", master, replicas, sentinels)
	}
	if cfg.LogsInForClients("m") {
		t.Error("the endpoint's password counts as a login to Redis")
	}
	if printed, err := Parse([]byte(cfg.String()), nil); err != nil || printed.String() != cfg.String() {
		t.Errorf("the printed configuration does not load unchanged: %v\n%v", err, printed)
	}
}

func TestSentinelEndpointDoesNotChooseTheLogin(t *testing.T) {
	cfg, err := Parse([]byte("sentinel: {addresses: [s:1]}\nredis: {password: general}\nlisteners: [{"+sentinelListener+"}, {"+dataListener+", redis: {password: own}}]"), nil)
	if err != nil || cfg.Masters()["m"].Password != "own" {
		t.Errorf("the master's listener must provide the login; error: %v", err)
	}
}

func TestAnnouncingLoopbackToTheNetworkWarns(t *testing.T) {
	for _, c := range []struct {
		data, endpoint string
		warnings       int
	}{
		{"address: '127.0.0.1:6379'", "address: ':26380'", 1},
		{"address: '127.0.0.1:6379', announce: 'redis:6379'", "address: ':26380'", 0},
		{"address: '127.0.0.1:6379'", "address: 'localhost:26380'", 0},
		{"address: ':6379'", "address: ':26380'", 0},
	} {
		cfg, err := parseListeners(c.data+", master: m", c.endpoint+", master: m, role: sentinel")
		if err != nil {
			t.Fatal(err)
		}
		if len(cfg.Warnings()) != c.warnings {
			t.Errorf("%+v: warnings: %q", c, cfg.Warnings())
		}
	}
}

func TestSentinelEndpointWithoutFile(t *testing.T) {
	for name, value := range map[string]string{"SENTINELS": "s:26379", "MASTER": "m", "ANNOUNCE": "redis:6379", "SENTINEL_LISTEN": ":26380"} {
		t.Setenv("HOLDFAST_"+name, value)
	}
	for flag, address := range map[string]string{"": ":26380", ":26381": ":26381"} {
		cfg, err := LoadWithFlags("", Flags{SentinelListen: flag})
		if err != nil {
			t.Fatal(err)
		}
		want := DefaultListener()
		want.Address, want.Master, want.Role = address, "m", RoleSentinel
		if len(cfg.Listeners) != 2 || cfg.Listeners[0].Announce != "redis:6379" || !reflect.DeepEqual(cfg.Listeners[1], want) {
			t.Errorf("flag %q:\n%v", flag, cfg)
		}
	}
	if _, err := LoadWithFlags("", Flags{SentinelListen: "6379"}); err == nil || !strings.HasSuffix(err.Error(), `conflicts with listeners[0].address, "0.0.0.0:6379"; use another port (--sentinel-listen)`) {
		t.Errorf("a conflicting port: %v", err)
	}
}

func TestSentinelListenNeedsOneMaster(t *testing.T) {
	file := filepath.Join(t.TempDir(), "holdfast.yaml")
	for second, wantErr := range map[string]bool{"m": false, "other": true} {
		if err := os.WriteFile(file, []byte("sentinel: {addresses: [s:1]}\nlisteners: [{"+dataListener+"}, {address: ':1', master: "+second+"}]"), 0o600); err != nil {
			t.Fatal(err)
		}
		cfg, err := LoadWithFlags(file, Flags{SentinelListen: ":26380"})
		if wantErr && (err == nil || !strings.HasPrefix(err.Error(), "--sentinel-listen: does not say which")) || !wantErr && (err != nil || len(cfg.Listeners) != 3) {
			t.Errorf("masters m and %s: %v", second, err)
		}
	}
}
