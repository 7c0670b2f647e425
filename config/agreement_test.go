package config

import (
	"strings"
	"testing"
)

const fullFile = `
sentinel: {addresses: [s1:26379, s2:26379], tls: {enabled: true, server_name: s}}
redis:
  password: ${HOLDFAST_REDIS_PASSWORD}
listeners:
  - {address: "0.0.0.0:6380", master: m, announce: "h:6380", max_wait: 1m, networks: [10.0.0.0/8], password: hunter2}
  - {address: "0.0.0.0:26380", master: m, role: Sentinel}
failover: {on_crash: request}
health: {address: off}
log: {level: warn}
`

func TestVariablesMayRepeatTheFile(t *testing.T) {
	want, err := Parse([]byte(fullFile), env{"HOLDFAST_REDIS_PASSWORD": "p"}.get)
	if err != nil {
		t.Fatal(err)
	}
	for name, values := range map[string]struct{ same, different []string }{
		"HOLDFAST_SENTINELS": {
			[]string{"S2", "s2,s1:26379", "redis+sentinel://:p@s1/m"},
			[]string{"s3", "s1,s3", "s1:1", "redis+sentinel://:hunter3@s1/m", "redis+sentinel://s1/n"},
		},
		"HOLDFAST_SENTINEL_TLS":      {[]string{"yes"}, []string{"no", "maybe"}},
		"HOLDFAST_MASTER":            {[]string{"m"}, []string{"M"}},
		"HOLDFAST_LISTEN":            {[]string{"6380", ":6380", "*:6380"}, []string{"127.0.0.1:6380", "26380"}},
		"HOLDFAST_ANNOUNCE":          {[]string{"h"}, []string{"h:1"}},
		"HOLDFAST_TRUST":             {[]string{"false"}, []string{"true", "maybe"}},
		"HOLDFAST_LISTEN_MAX_WAIT":   {[]string{"60s"}, []string{"1s", "long"}},
		"HOLDFAST_LISTEN_NETWORKS":   {[]string{"10.1.0.0/8"}, []string{"10.0.0.0/9"}},
		"HOLDFAST_LISTEN_PASSWORD":   {[]string{"hunter2"}, []string{"Hunter2"}},
		"HOLDFAST_FAILOVER_ON_CRASH": {[]string{"Request"}, []string{"wait"}},
		"HOLDFAST_HEALTH":            {[]string{"none"}, []string{"9121"}},
		"HOLDFAST_LOG_LEVEL":         {[]string{"WARNING"}, []string{"info"}},
		"HOLDFAST_SENTINEL_LISTEN":   {[]string{"26380", ":26380"}, []string{"127.0.0.1:26380"}},
	} {
		for _, value := range values.same {
			if got, err := Parse([]byte(fullFile), env{"HOLDFAST_REDIS_PASSWORD": "p", name: value}.get); err != nil || got.String() != want.String() || len(got.Warnings()) > 0 {
				t.Errorf("%s=%s changes the configuration; error: %v", name, value, err)
			}
		}
		for _, value := range values.different {
			if _, err := Parse([]byte(fullFile), env{"HOLDFAST_REDIS_PASSWORD": "p", name: value}.get); err == nil || !strings.Contains(err.Error(), name) || strings.Contains(err.Error(), "unter") {
				t.Errorf("%s=%s: error %v, want one that names the variable", name, value, err)
			}
		}
	}
}

func TestURLThatRepeatsASentinelKeepsItsLogin(t *testing.T) {
	c, err := Parse([]byte(oneListener), env{"HOLDFAST_SENTINELS": "redis+sentinel://:p@s1/m"}.get)
	if err != nil || c.Redis.Password != "p" {
		t.Errorf("%v\nerror: %v", c, err)
	}
}

func TestListenerVariableMustAgreeWithAllListeners(t *testing.T) {
	file := strings.Replace(twoListeners, "m}]", "n}]", 1)
	if _, err := Parse([]byte(file), env{"HOLDFAST_MASTER": "m"}.get); err == nil || !strings.HasPrefix(err.Error(), "listeners[1].master: is set both") {
		t.Errorf("error: %v", err)
	}
}

// Such a file may be older than the variable.
func TestOneOfSeveralListenersMayReferToAListenerVariable(t *testing.T) {
	file := strings.Replace(twoListeners, "m}]", `m, max_wait: "${HOLDFAST_LISTEN_MAX_WAIT}"}]`, 1)
	c, err := Parse([]byte(file), env{"HOLDFAST_LISTEN_MAX_WAIT": "2s"}.get)
	if err != nil || c.Listeners[0].MaxWait != nil || c.Listeners[1].MaxWait.String() != "2s" {
		t.Errorf("%v\nerror: %v", c, err)
	}
}

func TestReferenceToAVariableKeepsItsReleasedMeaning(t *testing.T) {
	variables := env{"HOLDFAST_HOLD_MAX_WAIT": "2s", "HOLDFAST_DRAIN_TIMEOUT": "2000", "HOLDFAST_REDIS_PASSWORD": "p"}
	file := strings.Replace(twoListeners, "m}]", `m, max_wait: "${HOLDFAST_HOLD_MAX_WAIT}", password: "${HOLDFAST_REDIS_PASSWORD}"}]`, 1) +
		"\ndrain.timeout: ${HOLDFAST_DRAIN_TIMEOUT}ms\n"
	c, err := Parse([]byte(file), variables.get)
	if err != nil || c.Hold.MaxWait != Auto || c.Drain.Timeout.String() != "2s" || c.Redis.Password != "p" {
		t.Errorf("%v\nerror: %v", c, err)
	}

	// The first listener would have no password.
	file = strings.Replace(twoListeners, "m}]", `m, password: "${HOLDFAST_LISTEN_PASSWORD}"}]`, 1)
	if _, err := Parse([]byte(file), env{"HOLDFAST_LISTEN_PASSWORD": "p"}.get); err == nil || !strings.HasPrefix(err.Error(), "listeners[0].password:") {
		t.Errorf("error: %v", err)
	}
}
