package config

import (
	"reflect"
	"testing"
	"time"
)

// env is a fake set of environment variables.
type env map[string]string

func (e env) get(name string) string { return e[name] }

func TestEnvironmentSufficesWithoutFile(t *testing.T) {
	config, err := Parse(nil, env{
		"HOLDFAST_SENTINELS": "s1:26379, s2:26379",
		"HOLDFAST_MASTER":    "mymaster",
		"HOLDFAST_PORT":      "tcp://10.96.0.7:6379",
	}.get)
	if err != nil {
		t.Fatal(err)
	}
	want := Default()
	want.Sentinel.Addresses = []string{"s1:26379", "s2:26379"}
	want.Listeners = []Listener{{Address: "0.0.0.0:6379", Master: "mymaster", Role: "master", Mode: Shared, Reads: FromMaster, Consistency: BySession, AcknowledgeTimeout: Duration(time.Second), AcknowledgeWithout: Refuse, OnFailure: FailWithError, CheckMaster: CheckOverdue}}
	if !reflect.DeepEqual(*config, want) {
		t.Errorf("config:\n%v\nwant:\n%v", config, want)
	}
}

func TestEnvironmentVariablesSetTheirKeys(t *testing.T) {
	full := env{
		"HOLDFAST_SENTINELS":         "s1:26379",
		"HOLDFAST_SENTINEL_USERNAME": "watcher",
		"HOLDFAST_SENTINEL_PASSWORD": "p1",
		"HOLDFAST_REDIS_USERNAME":    "holdfast",
		"HOLDFAST_REDIS_PASSWORD":    "p2",
		"HOLDFAST_MASTER":            "mymaster",
		"HOLDFAST_LISTEN":            "127.0.0.1:7000",
		"HOLDFAST_TRUST":             "true",
		"HOLDFAST_HEALTH":            "127.0.0.1:7001",
		"HOLDFAST_LOG_LEVEL":         "debug",
		"HOLDFAST_RELEASE":           "promoted",
	}
	config, err := Parse([]byte("--- # nothing\n"), full.get)
	if err != nil {
		t.Fatal(err)
	}
	want := Default()
	want.Sentinel.Addresses = []string{"s1:26379"}
	want.Sentinel.Login = Login{Username: "watcher", Password: "p1"}
	want.Redis = Redis{Login: Login{Username: "holdfast", Password: "p2"}}
	want.Listeners = []Listener{{Address: "127.0.0.1:7000", Master: "mymaster", Role: "master", Mode: Shared, Trust: true, Reads: FromMaster, Consistency: BySession, AcknowledgeTimeout: Duration(time.Second), AcknowledgeWithout: Refuse, OnFailure: FailWithError, CheckMaster: CheckOverdue}}
	want.Health.Address = "127.0.0.1:7001"
	want.Log.Level = "debug"
	want.Failover.Release = Promoted
	if !reflect.DeepEqual(*config, want) {
		t.Errorf("config:\n%v\nwant:\n%v", config, want)
	}
}

func TestPasswordFilesFromEnvironmentAreRead(t *testing.T) {
	config, err := Parse(nil, env{
		"HOLDFAST_SENTINELS":              "s1:26379",
		"HOLDFAST_SENTINEL_PASSWORD_FILE": "testdata/secret",
		"HOLDFAST_REDIS_PASSWORD_FILE":    "testdata/secret",
		"HOLDFAST_MASTER":                 "mymaster",
		"HOLDFAST_LISTEN_PASSWORD_FILE":   "testdata/secret",
	}.get)
	if err != nil {
		t.Fatal(err)
	}
	for _, got := range []Secret{config.Sentinel.Password, config.Redis.Password, config.Listeners[0].Password} {
		if got != "hunter2" {
			t.Errorf("password = %q, want the content of the file", string(got))
		}
	}
}

func TestEnvironmentSupplementsFile(t *testing.T) {
	file := "sentinel: {addresses: [s1:26379], username: watcher}\nlisteners: [{address: ':6379', master: m}]\nredis:\n"
	config, err := Parse([]byte(file), env{
		"HOLDFAST_SENTINEL_PASSWORD": "p1",
		"HOLDFAST_REDIS_PASSWORD":    "p2",
		"HOLDFAST_MASTER":            "",
	}.get)
	if err != nil {
		t.Fatal(err)
	}
	if config.Sentinel.Login != (Login{Username: "watcher", Password: "p1"}) || config.Redis.Login != (Login{Password: "p2"}) {
		t.Errorf("Sentinel login = %#v, Redis = %#v", config.Sentinel.Login, config.Redis)
	}
}

func TestEnvironmentErrorsNameTheVariable(t *testing.T) {
	const sentinels, listeners = "sentinel:\n  addresses: [s1:26379]\n", "listeners:\n  - {address: ':6379', master: m}\n"
	for _, c := range []struct {
		name, file string
		env        env
		want       string
	}{
		{"empty configuration", "", nil,
			`sentinel.addresses: at least one is required, in --sentinel or in HOLDFAST_SENTINELS; the other Sentinels are discovered automatically
listeners: at least one is required; name the master in --master or HOLDFAST_MASTER`},
		{"set in both file and environment", sentinels + listeners + "log:\n  level: info\n",
			env{"HOLDFAST_SENTINELS": "s2:26379", "HOLDFAST_LOG_LEVEL": "warn", "HOLDFAST_MASTER": "n", "HOLDFAST_LISTEN": ":1"},
			`sentinel.addresses: is set both in the file and by HOLDFAST_SENTINELS, to different values; remove one (line 2)
log.level: is set both in the file and by HOLDFAST_LOG_LEVEL, to different values; remove one (line 6)
listeners[0].address: is set both in the file and by HOLDFAST_LISTEN, to different values; remove one (line 4)
listeners[0].master: is set both in the file and by HOLDFAST_MASTER, to different values; remove one (line 4)`},
		{"password in environment, password_file in file", sentinels + listeners + "redis:\n  password_file: testdata/secret\n",
			env{"HOLDFAST_REDIS_PASSWORD": "hunter2"},
			`redis.password_file: cannot be combined with redis.password (HOLDFAST_REDIS_PASSWORD); remove one (line 6)`},
		{"invalid values", "",
			env{"HOLDFAST_SENTINELS": "s1:26379,s1:1:2", "HOLDFAST_LISTEN": "::1:6379", "HOLDFAST_TRUST": "maybe", "HOLDFAST_RELEASE": "now", "HOLDFAST_REDIS_PASSWORD": "hunter2\n"},
			`listeners[0].trust: must be true or false (HOLDFAST_TRUST)
sentinel.addresses[1]: must be host:port; put an IPv6 address in brackets, like [::1]:6379 (HOLDFAST_SENTINELS)
redis.password: ends with a line break; remove it, for example by using Unix instead of Windows line endings, echo -n, or |- in YAML (HOLDFAST_REDIS_PASSWORD)
listeners[0].address: must be host:port; put an IPv6 address in brackets, like [::1]:6379 (HOLDFAST_LISTEN)
listeners[0].master: is missing; set the master name that the Sentinels monitor, in --master or in HOLDFAST_MASTER
failover.release: "now" is invalid; valid values: confirmed, promoted (HOLDFAST_RELEASE)`},
		{"advice without a file", "",
			env{"HOLDFAST_SENTINELS": "s1", "HOLDFAST_MASTER": "m", "HOLDFAST_LISTEN": "9121", "HOLDFAST_TRUST": "true", "HOLDFAST_SENTINEL_USERNAME": "u", "HOLDFAST_LISTEN_TLS_CERT_FILE": "c"},
			`sentinel.username: is set without a password; set HOLDFAST_SENTINEL_PASSWORD or HOLDFAST_SENTINEL_PASSWORD_FILE, or remove the username (HOLDFAST_SENTINEL_USERNAME)
listeners[0].tls.key_file: is missing; set the file with the private key for c (set it with HOLDFAST_LISTEN_TLS_KEY_FILE or --set)
listeners[0].trust: needs HOLDFAST_REDIS_PASSWORD or HOLDFAST_REDIS_TLS_CERT_FILE, which holdfast uses for the trusted clients (HOLDFAST_TRUST)
health.address: "127.0.0.1:9121" conflicts with listeners[0].address, "0.0.0.0:9121"; use another port (set it with HOLDFAST_HEALTH or --health)`},
		{"a section", "", env{"HOLDFAST_SENTINELS": "s1", "HOLDFAST_MASTER": "m", "HOLDFAST_LISTEN_MODE": "tunnel", "HOLDFAST_LISTEN_REDIS_PASSWORD": "p"},
			`listeners[0].redis: cannot be set in mode tunnel, which forwards bytes without parsing them; remove it, or use another mode (HOLDFAST_LISTEN_REDIS_PASSWORD)`},
		{"missing password file", sentinels + listeners, env{"HOLDFAST_SENTINEL_PASSWORD_FILE": "testdata/absent"},
			`sentinel.password_file: open testdata/absent: no such file or directory (HOLDFAST_SENTINEL_PASSWORD_FILE)`},
		{"listener password with listeners in file", sentinels + listeners, env{"HOLDFAST_LISTEN_PASSWORD": "hunter2"},
			`listeners[0].password: cannot be set by HOLDFAST_LISTEN_PASSWORD, because the file defines the listeners; write password: ${HOLDFAST_LISTEN_PASSWORD} there, or remove the variable (line 4)`},
	} {
		t.Run(c.name, func(t *testing.T) {
			config, err := Parse([]byte(c.file), c.env.get)
			if config != nil || err == nil {
				t.Fatalf("Parse succeeded, want an error; got\n%v", config)
			}
			if err.Error() != c.want {
				t.Errorf("error:\n%v\nwant:\n%s", err, c.want)
			}
		})
	}
}
