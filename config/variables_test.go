package config

import (
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
)

func parseWithVariables(text string, variables map[string]string) (*Config, error) {
	return Parse([]byte(text), func(name string) string { return variables[name] })
}

func TestVariablesAreExpanded(t *testing.T) {
	const text = `
sentinel:
  addresses: ["${HOST}:${PORT}"]
  timeout: ${TWO}s
  password: ${ODD}
  address_map:
    ${HOST}: ${HOST}.example
redis: {username: "${ODD}", password: "${ODD}"}
listeners:
  - address: '{{ $a := "127.0.0.1" }}{{ $a }}:${PORT}'
    master: $m$$-${}-${1}-${A:-b}-$${TWO}
    password: a${TWO}
    max_wait: ${TWO}s
    acknowledge: ${TWO}
    prefer:
      - 10.0.0.${TWO}
    redis:
      password: ${TWO}${TWO}
hold: {max_bytes: "${TWO}MiB"}
failover: {require_quorum: "${YES}"}
limits:
  loops: ${TWO}
vip:
  - name: v
    interface: eth${TWO}
    addresses: ["10.0.0.${TWO}"]
    router_id: ${TWO}
    notify_master: tell ${TWO} ${ABSENT}
    notify_backup: [sh, -c, "echo ${HOLDFAST_VIP_STATE}"]
    password: ${TWO}
`
	const special = ` #a: [b], "${TWO}' &*!`
	c, err := parseWithVariables(text, map[string]string{"HOST": "s1", "PORT": "26379", "TWO": "2", "YES": "true", "ODD": special})
	if err != nil {
		t.Fatal(err)
	}
	l, v := c.Listeners[0], c.VIP[0]
	for i, pair := range [][2]any{
		{c.Sentinel.Addresses, []string{"s1:26379"}}, {c.Sentinel.Timeout.String(), "2s"}, {c.Sentinel.AddressMap, map[string]string{"s1": "s1.example"}},
		{string(c.Sentinel.Password), special}, {c.Redis.Username, special}, {string(c.Redis.Password), special},
		{l.Address, "127.0.0.1:26379"}, {l.Master, "$m$$-${}-${1}-${A:-b}-$2"}, {string(l.Password), "a${TWO}"}, {string(l.Redis.Password), "${TWO}${TWO}"},
		{l.MaxWait.String(), "2s"}, {l.Acknowledge, Replicas(2)}, {l.Prefer[0].String(), "10.0.0.2"},
		{c.Hold.MaxBytes, Size(2 << 20)}, {c.Failover.RequireQuorum, true}, {c.Limits.Loops, 2},
		{v.Interface, "eth2"}, {v.Addresses[0].String(), "10.0.0.2"}, {v.RouterID, 2}, {string(v.Password), "2"},
		{v.NotifyMaster, Command{"tell", "${TWO}", "${ABSENT}"}}, {v.NotifyBackup, Command{"sh", "-c", "echo ${HOLDFAST_VIP_STATE}"}},
	} {
		if !reflect.DeepEqual(pair[0], pair[1]) {
			t.Errorf("value %d = %v, want %v", i, pair[0], pair[1])
		}
	}
}

const minimalConfig = "sentinel: {addresses: [s1:26379]}\nlisteners: [{address: ':1', master: m}]\n"

func TestVariableErrorsAreReportedWithoutValues(t *testing.T) {
	const unset = "the environment variable ABSENT is not set, or is empty"
	for text, want := range map[string]string{
		"redis:\n  username: u\n  password: ${ABSENT}": "redis.password: " + unset + " (line 5)",
		"limits:\n  loops: ${ABSENT}":                  "limits.loops: " + unset + " (line 4)",
		"hold:\n  max_wait: ${ABSENT}":                 "hold.max_wait: " + unset + " (line 4)",
		"redis:\n  password_file: /${ABSENT}":          "redis.password_file: " + unset + " (line 4)",
		"health:\n  address: ${A}:${B}":                "health.address: the environment variables A, B are not set, or are empty (line 4)",
		"limits:\n  loops: ${NULL}":                    "limits.loops: must be a whole number, without a unit or separators (line 4)",
		"failover:\n  require_quorum: ${NULL}":         "failover.require_quorum: must be true or false (line 4)",
		"redis:\n  password: ${LINES}":                 "redis.password: contains a line break; a password must be a single line (line 4)",
		"log:\n  level: ${SECRET}":                     `log.level: the value of "${SECRET}" is invalid; valid values: debug, info, warn, error (line 4)`,
		"drain:\n  timeout: ${SECRET}":                 `drain.timeout: the value of "${SECRET}" is not a duration; write a number with a unit, like 30s or 1500ms (line 4)`,
		"redis:\n  password_file: ${SECRET}":           "redis.password_file: open ${SECRET}: no such file or directory (line 4)",
		"redis: {password: ${SECRET}}":                 `invalid YAML: line 3: did not find expected ',' or '}'; inside [...] or {...}, put quotes around a value with a variable: "${NAME}"`,
		"handover:\n  peers: [${A}:1]":                 `invalid YAML: line 4: did not find expected ',' or ']'; inside [...] or {...}, put quotes around a value with a variable: "${NAME}"`,
		"log:\n  level: ${A}\nhandover: [":             "invalid YAML: line 5: did not find expected node content; check the brackets and commas, and put quotes around values with special characters",
	} {
		_, err := parseWithVariables(minimalConfig+text, map[string]string{"SECRET": "/hunter2", "NULL": "null", "LINES": "hunter2\nb: c"})
		if err == nil || err.Error() != want {
			t.Errorf("%s\nerror: %v\nwant:  %s", text, err, want)
		}
	}
}

func TestLoadHealthIgnoresUnsetVariablesInOtherSections(t *testing.T) {
	t.Setenv("TEST_PORT", "9")
	for text, want := range map[string]string{
		"redis: {username: u, password: '${TEST_ABSENT}'}\nhealth: {address: 'h:${TEST_PORT}'}": "h:9",
		"limits: {loops: '${TEST_ABSENT}'}":                                                     "127.0.0.1:9121",
		"health: {address: 'h:${TEST_ABSENT}'}":                                                 "TEST_ABSENT is not set",
		"limits: {loops: -1}":                                                                   "out of range",
	} {
		file := filepath.Join(t.TempDir(), "holdfast.yaml")
		if err := os.WriteFile(file, []byte(minimalConfig+text), 0o600); err != nil {
			t.Fatal(err)
		}
		if health, err := LoadHealth(file); err == nil && health.Address != want || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %q, %v; want %s", text, health.Address, err, want)
		}
	}
}
