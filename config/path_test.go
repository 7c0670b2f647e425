package config

import (
	"errors"
	"reflect"
	"strings"
	"testing"

	"holdfast/internal/configkey"
)

// Each key has the same effect, or gets the same error, however it is set.
func TestEveryKeyWorksDottedInSetAndInAVariable(t *testing.T) {
	paths := make(map[string]bool)
	collectTypePaths("", reflect.TypeFor[Config](), paths)
	for path := range paths {
		for other := range paths {
			if strings.HasPrefix(other, path+".") {
				paths[path] = false // a section
			}
		}
	}
	const vip = "vip: [{}]\n"
	for path, isKey := range paths {
		key := strings.NewReplacer(".listeners.", "listeners[0].", ".vip.", "vip[0].").Replace(path)
		if key = strings.TrimPrefix(key, "."); !isKey || key == "sentinel.address_map" {
			continue
		}
		effect := func(file string, e env, flags Flags) (value any) {
			ld, err := parse([]byte(vip+file), e.get, flags)
			if err != nil {
				t.Fatal(err)
			}
			return ld.field(key).Interface()
		}
		listener := "listeners: [{address: 6379}]\n"
		if key == "listeners[0].address" {
			listener = "listeners: [{}]\n"
		}
		initial, changed := defaultOf(key).Interface(), false
		for _, value := range []string{"7", "true", "false", "10.0.0.7"} {
			want := effect(listener+key+": "+value, nil, Flags{})
			changed = changed || !reflect.DeepEqual(want, initial)
			if got := effect("", nil, setFlags(key+"="+value)); !reflect.DeepEqual(got, want) {
				t.Errorf("--set %s=%s gives %v, want %v", key, value, got, want)
			}
			if name := configkey.Variable(key); !strings.HasPrefix(key, "vip") && !reflect.DeepEqual(effect("", env{name: value}, Flags{}), want) {
				t.Errorf("%s=%s does not set %s to %v", name, value, key, want)
			}
		}
		if !changed {
			t.Errorf("no value changes %s", key)
		}
	}
}

func TestVariablesHaveDistinctNames(t *testing.T) {
	owners := map[string]string{"HOLDFAST_SENTINEL_LISTEN": "--sentinel-listen"}
	for _, v := range allVariables() {
		for _, name := range []string{v.name, configkey.RegularVariable(v.key)} {
			if owner := owners[name]; owner != "" && owner != v.key {
				t.Errorf("%s belongs to %s and %s", name, owner, v.key)
			}
			owners[name] = v.key
		}
		// Kubernetes sets NAME_PORT, NAME_PORT_6379_TCP, NAME_SERVICE_HOST and the like for each Service.
		if notASetting.MatchString(v.name + "=tcp://10.96.0.7:6379") {
			t.Errorf("%s is also set by Kubernetes or by holdfast itself", v.name)
		}
	}
	for _, service := range []string{"HOLDFAST", "HOLDFAST_SENTINEL", "HOLDFAST_REDIS", "HOLDFAST_LISTEN", "HOLDFAST_HEALTH", "HOLDFAST_HANDOVER"} {
		for _, suffix := range []string{"_PORT", "_PORT_6379_TCP", "_PORT_6379_TCP_ADDR", "_SERVICE_HOST", "_SERVICE_PORT", "_SERVICE_PORT_REDIS"} {
			if !notASetting.MatchString(service + suffix + "=tcp://10.96.0.7:6379") {
				t.Errorf("%s%s is not recognized as a variable of Kubernetes", service, suffix)
			}
		}
	}
}

func TestWarningNamesTheRightVariable(t *testing.T) {
	for guess, want := range map[string]string{
		"HOLDFAST_SENTINEL_ADDRESSES": "use HOLDFAST_SENTINELS",
		"HOLDFAST_LISTEN_MASTER":      "use HOLDFAST_MASTER",
		"HOLDFAST_FAILOVER_RELEASE":   "use HOLDFAST_RELEASE",
		"HOLDFAST_ACKNOWLEDGE":        "use HOLDFAST_LISTEN_ACKNOWLEDGE",
		"HOLDFAST_MAX_WAIT":           "use HOLDFAST_LISTEN_MAX_WAIT or HOLDFAST_HOLD_MAX_WAIT",
		"HOLDFAST_COLOR":              "config.example.yaml says how variables are named",
	} {
		t.Run(guess, func(t *testing.T) {
			t.Setenv(guess, "1")
			c, err := Load(examplePath)
			if err != nil || len(c.Warnings()) != 1 || c.Warnings()[0] != guess+" is ignored, because holdfast has no such variable; "+want {
				t.Errorf("error %v, want a warning with %q", err, want)
			}
		})
	}
}

func TestDottedKeys(t *testing.T) {
	const pem = "testdata/tls.pem"
	withListener := func(keys string) string { return strings.Replace(oneListener, "master: m", "master: m, "+keys, 1) }
	for dotted, nested := range map[string]string{
		oneListener + "failover.on_crash: request\nFailover.fenceTimeout: 2s":       oneListener + "failover: {on_crash: request, fence_timeout: 2s}",
		oneListener + "redis.password: p\nredis: {username: u}\nredis.tls: true":    oneListener + "redis: {username: u, password: p, tls: true}",
		oneListener + "redis: {tls.ca_file: " + pem + "}\nredis.tls: {verify: ca}":  oneListener + "redis: {tls: {ca_file: " + pem + ", verify: ca}}",
		oneListener + "sentinel.address_map: {a.b: c.d, log.level: e}":              strings.Replace(oneListener, "]}", "], address_map: {a.b: c.d, log.level: e}}", 1),
		oneListener + "listeners[].max_wait: 2s":                                    withListener("max_wait: 2s"),
		"listeners[0].acknowledge: all\n" + oneListener:                             withListener("acknowledge: all"),
		withListener("tls.cert_file: " + pem + ", tls.key_file: " + pem):            withListener("tls: {cert_file: " + pem + ", key_file: " + pem + "}"),
		withListener("<<: {redis.password: a, mode: dedicated}, redis.password: b"): withListener("mode: dedicated, redis: {password: b}"),
		"x-a.b: 1\nredis.defaults: &d {mode: dedicated}\n" + withListener("<<: *d"): withListener("mode: dedicated"),
	} {
		got, err := Parse([]byte(dotted), nil)
		want, wantErr := Parse([]byte(nested), nil)
		if err = errors.Join(err, wantErr); err != nil {
			t.Errorf("%s\nerror: %v", dotted, err)
		} else if got.String() != want.String() || got.Redis.Login != want.Redis.Login || got.Listeners[0].Redis != want.Listeners[0].Redis || len(got.Warnings()) > 0 {
			t.Errorf("%s\nis not read like\n%s\nwarnings: %q", dotted, nested, got.Warnings())
		}
	}
}

func TestErrorsOfDottedAndMisplacedKeys(t *testing.T) {
	for text, want := range map[string]string{
		"log.level: info\nlog:\n  level: info":      "log.level: duplicate key, first set on line 3; remove one (line 5)",
		"log: {level: info}\nlog.level: warn":       "log.level: duplicate key, first set on line 3; remove one (line 4)",
		"log.level: info\nlog.level: warn":          "log.level: duplicate key, first set on line 3; remove one (line 4)",
		"redis.tls: true\nredis.tls.enabled: false": "redis.tls.enabled: duplicate key, first set on line 3; remove one (line 4)",
		"listeners[0].master: n":                    "listeners[0].master: duplicate key, first set on line 2; remove one (line 3)",
		"listeners[1].master: n":                    "listeners[1]: does not exist; the first entry is [0], and listeners has 1 (line 3)",
		"fail_fast_after: 2s":                       "fail_fast_after: unknown key; it belongs to a listener, so move it into an entry of listeners, or write listeners[0].fail_fast_after (line 3)",
		"on_crash: request":                         "on_crash: unknown key; write its whole path: failover.on_crash (line 3)",
		"max_wait: 2s":                              "max_wait: unknown key; write its whole path: listeners[0].max_wait or hold.max_wait (line 3)",
		"log:\n  failover.on_crash: request":        "log.failover: unknown key; failover.on_crash belongs at the top level, without indentation (line 4)",
		"redis.password: #hunter2":                  "redis.password: begins with #, which starts a comment in YAML; put quotes around the password or, if it is a comment, add a space after the # (line 3)",
		"listeners[0].password: #hunter2":           "listeners[0].password: begins with #, which starts a comment in YAML; put quotes around the password or, if it is a comment, add a space after the # (line 3)",
		"redis: {admin.password: ab,hunter2}":       "redis.admin.password: is followed by a comma and an unknown key; if they are part of the password, put quotes around the password (line 3)",
		"redis: {admin.password:hunter2.x}":         `redis.admin."password:...": unknown key; valid keys here: username, password, password_file (line 3)`,
	} {
		if _, err := Parse([]byte(oneListener+text), nil); err == nil || err.Error() != want {
			t.Errorf("%s\nerror: %v\nwant:  %s", text, err, want)
		}
	}
	c, err := Parse([]byte(oneListener+"redis.password: abc #hunter2"), nil)
	if err != nil || len(c.Warnings()) != 1 || !strings.HasPrefix(c.Warnings()[0], "redis.password: ends before the #") {
		t.Errorf("a password with a comment: %v", err)
	}
}
