package config

import (
	"errors"
	"strings"
	"testing"
)

func setFlags(settings ...string) (flags Flags) {
	for _, setting := range settings {
		key, value, _ := strings.Cut(setting, "=")
		flags.Set = flags.Set.With(key, value)
	}
	return flags
}

func parseAll(file string, e env, flags Flags) (*Config, error) {
	ld, err := parse([]byte(file), e.get, flags)
	if err != nil {
		return nil, err
	}
	return ld.result()
}

const (
	oneListener  = "sentinel: {addresses: [s1:26379]}\nlisteners: [{address: ':1', master: m}]\n"
	twoListeners = "sentinel: {addresses: [s1:26379]}\nlisteners: [{address: ':1', master: m}, {address: ':2', master: m}]\n"
)

func TestSetOverridesFileAndVariables(t *testing.T) {
	const vip = "vip: [{name: v, interface: eth0, addresses: [10.0.0.100], router_id: 1"
	for _, c := range []struct {
		file     string
		env      env
		settings string
		like     string // a file with the same meaning
	}{
		{"", nil, "sentinel.addresses=s1 master=m address=:1", oneListener},
		{oneListener + "failover: {on_crash: wait}", nil, "Failover.On-Crash=request", oneListener + "failover: {on_crash: request}"},
		{oneListener, env{"HOLDFAST_LOG_LEVEL": "warn"}, "log.level=debug", oneListener + "log: {level: debug}"},
		{oneListener + "hold: {max_wait: 100ms}", nil, "hold.max_wait=30", oneListener + "hold: {max_wait: 30s}"},
		{oneListener, nil, "acknowledge=1 listeners[0].failFastAfter=2s", strings.Replace(oneListener, "master: m", "master: m, acknowledge: 1, fail_fast_after: 2s", 1)},
		{twoListeners, nil, "listeners[1].max_wait=2s", strings.Replace(twoListeners, "m}]", "m, max_wait: 2s}]", 1)},
		{"", nil, "listeners[].master=m listeners[].address=:1 sentinel.addresses=s1", oneListener},
		{oneListener + vip + "}]", nil, "vip[0].priority=150", oneListener + vip + ", priority: 150}]"},
		{oneListener, nil, "redis.tls=true redis.password=a=b,c", oneListener + "redis: {tls: true, password: 'a=b,c'}"},
		{oneListener + "redis: {password_file: /absent}", nil, "redis.password=p", oneListener + "redis: {password: p}"},
		{oneListener, env{"HOLDFAST_REDIS_PASSWORD": "p"}, "redis.password_file=testdata/secret", oneListener + "redis: {password_file: testdata/secret}"},
		{oneListener, env{"HOLDFAST_SENTINEL_LISTEN": ":2"}, "listeners[1].password=p mode=dedicated",
			strings.Replace(oneListener, "m}]", "m, mode: dedicated}, {address: ':2', master: m, role: sentinel, password: p}]", 1)},
	} {
		got, err := parseAll(c.file, c.env, setFlags(strings.Fields(c.settings)...))
		want, wantErr := Parse([]byte(c.like), nil)
		if err = errors.Join(err, wantErr); err != nil {
			t.Errorf("%s: %v", c.settings, err)
		} else if got.String() != want.String() || got.Redis.Password != want.Redis.Password || len(got.Warnings()) > 0 {
			t.Errorf("%s is not read like\n%s\nwarnings: %q", c.settings, c.like, got.Warnings())
		}
	}
}

func TestSetErrors(t *testing.T) {
	for _, c := range []struct{ file, settings, want string }{
		{oneListener, "failover.on_crash=now", `failover.on_crash: "now" is invalid; valid values: wait, request`},
		{oneListener, "redis.pasword=hunter2", "redis.pasword: unknown key; valid keys here: username, password, password_file, tls, admin"},
		{oneListener, "redis.password:hunter2=x", `redis."password:...": unknown key; valid keys here: username, password, password_file, tls, admin`},
		{oneListener, "on_crash=request", "on_crash: unknown key; write its whole path: failover.on_crash"},
		{oneListener, "redis=hunter2", "redis: is a section; add a dot and one of its keys: username, password, password_file, tls, admin"},
		{oneListener, "log.level=info,redis.password=hunter2", "log.level: is followed by another setting; give each its own --set"},
		{oneListener, "mode=shared,password=hunter2", "listeners[0].mode: is followed by another setting; give each its own --set"},
		{oneListener, "mode=shared listeners[0].mode=tunnel", "listeners[0].mode: is also set by --set; remove one"},
		{oneListener, "listeners[1].mode=shared", "listeners[1]: does not exist; the first entry is [0], and listeners has 1"},
		{oneListener, "vip[0].password=hunter2", "vip[0]: does not exist; the first entry is [0], and vip has 0"},
		{oneListener, "listeners.mode=shared", "listeners: is a list; name a key of one of its entries, as in listeners[0].KEY"},
		{oneListener, "listeners=x", "listeners: is a list; name a key of one of its entries, as in listeners[0].KEY"},
		{oneListener, "listeners[0]=x", "listeners[0]: needs one of its keys after a dot"},
		{oneListener, "sentinel.addresses[0]=s2", "sentinel.addresses: can be set only as a whole; remove the rest of the key"},
		{oneListener, "sentinel.address_map=a", "sentinel.address_map: can be set only in a file"},
		{twoListeners, "listeners[].mode=shared", "listeners[]: does not say which of the 2 entries to change; write its index, as in listeners[0]"},
		{twoListeners, "password=hunter2", "password: does not say which of the file's 2 listeners to change; write listeners[0].password with the listener's index"},
	} {
		if _, err := parseAll(c.file, nil, setFlags(strings.Fields(c.settings)...)); err == nil || err.Error() != c.want+" (--set)" {
			t.Errorf("%s: error %v, want %s", c.settings, err, c.want)
		}
	}
	flags := setFlags("master=n")
	flags.Master = "m"
	if _, err := parseAll(oneListener, nil, flags); err == nil || !strings.Contains(err.Error(), "is also set by --master") {
		t.Errorf("--master and --set: %v", err)
	}
}
