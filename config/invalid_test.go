package config

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// badFileErrors maps each file in testdata/bad, one per validation rule, to its exact error text.
// Passwords in these files are hunter2, which must not appear in any error.
var badFileErrors = map[string]string{
	"address_map_empty":     `sentinel.address_map[10.0.0.1]: the announced address and the reachable address must not be empty (line 3)`,
	"address_map_mixed":     `sentinel.address_map[10.0.0.1]: must map a host to a host, or a host:port to a host:port (line 4)`,
	"unknown_anchor":        `invalid YAML: line 5: a value that begins with * is an alias, but no anchor has that name; if it is text, put quotes around it`,
	"anchored_null":         `redis.password: begins with a character that has a special meaning in YAML; put quotes around the value (line 5)`,
	"bool":                  `listeners[0].trust: must be true or false (line 3)`,
	"client_buffer":         `limits.client_buffer: 0 is out of range; must be between 4KiB and 1GiB (line 4)`,
	"drain":                 `drain.timeout: 2h is out of range; must be between 0s and 1h (line 4)`,
	"duplicate_key":         `log.level: duplicate key, first set on line 5; remove one (line 7)`,
	"duration":              `hold.max_wait: "half a minute" is not a duration; write a number with a unit, like 30s or 1500ms (line 5)`,
	"duration_without_unit": `hold.max_wait: "3000" needs a unit, because it could mean milliseconds or seconds; add ms or s (line 5)`,
	"fence_timeout":         `failover.fence_timeout: 0s is out of range; must be between 100ms and 10m (line 4)`,
	"health":                `health.address: must be host:port; put an IPv6 address in brackets, like [::1]:6379 (line 4)`,
	"health_port_conflict":  `health.address: "[::]:6379" conflicts with listeners[0].address, "127.0.0.1:6379"; use another port (line 4)`,
	"int":                   `limits.max_clients: must be a whole number, without a unit or separators (line 4)`,
	"key_not_text":          `log."?": a key must be plain text; put quotes around a value that begins with [ or { (line 5)`,
	"listener_host":         `listeners[0].address: has an invalid host; use an IP address or a host name (line 3)`,
	"listener_no_address":   `listeners[0].address: is missing; write host:port (line 3)`,
	"listener_null": `listeners[0].address: is missing; write host:port (line 2)
listeners[0].master: is missing; set the master name that the Sentinels monitor, here, in --master or in HOLDFAST_MASTER (line 2)`,
	"listener_port":              `listeners[0].address: has an invalid port; use a number up to 65535 (line 3)`,
	"listener_duplicate":         `listeners[1].address: "127.0.0.1:6379" conflicts with listeners[0].address, "127.0.0.1:6379"; use another port (line 4)`,
	"listener_wildcard_conflict": `listeners[1].address: ":6379" conflicts with listeners[0].address, "127.0.0.1:6379"; use another port (line 4)`,
	"listener_username":          `listeners[0].redis.username: is set without a password; set password or password_file, or remove the username (line 3)`,
	"log_format":                 `log.format: "xml" is invalid; valid values: auto, json, console (line 4)`,
	"log_level":                  `log.level: "loud" is invalid; valid values: debug, info, warn, error (line 4)`,
	"loops":                      `limits.loops: -1 is out of range; must be between 0 and 256 (line 4)`,
	"master_name":                `listeners[0].master: "my master" is not a valid master name: it contains a space or a control character; write it as in the line "sentinel monitor" of sentinel.conf (line 3)`,
	"max_bytes":                  `hold.max_bytes: 1KiB is out of range; must be between 64KiB and 1TiB (line 4)`,
	"max_clients":                `limits.max_clients: 0 is out of range; must be between 1 and 1000000 (line 4)`,
	"max_wait":                   `hold.max_wait: 1h1m is out of range; must be between 0s and 1h (line 4)`,
	"max_wait_negative":          `hold.max_wait: -1s is out of range; must be between 0s and 1h (line 4)`,
	"merge_key":                  `listeners[1]."<<": must refer to a mapping, like <<: *defaults (line 6)`,
	"mode_unknown":               `listeners[0].mode: "pooled" is invalid; valid values: shared, dedicated, tunnel (line 3)`,
	"no_listeners":               `listeners: at least one is required; add one here, or name the master in --master or HOLDFAST_MASTER`,
	"no_master":                  `listeners[0].master: is missing; set the master name that the Sentinels monitor, here, in --master or in HOLDFAST_MASTER (line 3)`,
	"no_sentinel":                `sentinel.addresses: at least one is required, here, in --sentinel or in HOLDFAST_SENTINELS; the other Sentinels are discovered automatically`,
	"not_a_mapping":              `the configuration must be a YAML mapping of key: value pairs (line 1)`,
	"not_a_single_value":         `redis.password: must be a single value; put quotes around one that begins with [ or {, or contains ": " (line 5)`,
	"password_and_file":          `redis.password_file: cannot be combined with redis.password (line 5); remove one (line 6)`,
	"password_file_missing":      `redis.password_file: open testdata/absent: no such file or directory (line 5)`,
	"password_file_empty":        `redis.password_file: testdata/secret.empty is empty; write the password into it, or remove the key (line 5)`,
	"password_file_too_large":    `redis.password_file: /dev/zero is larger than 64KiB (line 5)`,
	"password_file_multiline":    `redis.password_file: contains a line break; a password must be a single line (line 5)`,
	"password_file_tunnel":       `listeners[0].password_file: cannot be set in mode tunnel, which forwards bytes without parsing them; remove it, or use another mode (line 3)`,
	"password_line_break":        `redis.password: ends with a line break; remove it, for example by using Unix instead of Windows line endings, echo -n, or |- in YAML (line 5)`,
	"poll_interval":              `sentinel.poll_interval: 10ms is out of range; must be between 100ms and 1m (line 1)`,
	"redis_username":             `redis.username: is set without a password; set password or password_file, or remove the username (line 4)`,
	"release":                    `failover.release: "asap" is invalid; valid values: confirmed, promoted (line 4)`,
	"replay_bytes":               `limits.replay_bytes: 2GiB is out of range; must be between 4KiB and 1GiB (line 4)`,
	"require_quorum":             `failover.require_quorum: must be true or false (line 4)`,
	"reads": `listeners[0].consistency: "strict" is invalid; valid values: session, strong, eventual (line 3)
listeners[0].reads: reading from replicas requires mode: shared (line 3)
listeners[1].reads: "nearest" is invalid; valid values: master, replicas (line 4)`,
	"max_lag": `listeners[0].max_lag: 500ms is too short: replicas acknowledge once a second, so the minimum is 2s (line 3)
listeners[1].max_lag: "little" is invalid; write a size like 10MB, a duration like 5s, or both separated by a comma (line 4)
listeners[2].prefer[1]: "redis-1" is invalid; write an IP address with an optional port, or a network like 10.0.0.0/24 (line 5)`,
	"role": `listeners[0].role: "arbiter" is invalid; valid values: master, replica, sentinel (line 3)
listeners[1].role: replica cannot be combined with acknowledge or max_unreplicated, which apply only to writes; remove them (line 4)
listeners[2].role: this listener and listeners[1] use the same replica, so they need the same max_lag, prefer and skip_priority_0 (line 5)`,
	"second_document":       `found a second YAML document (line 4); remove the line with ---, because the configuration must be a single document`,
	"section_not_a_mapping": `redis: must be a mapping (key: value pairs); valid keys here: username, password, password_file, tls, admin (line 4)`,
	"sentinel_empty":        `sentinel.addresses[0]: is missing; write host:port (line 1)`,
	"sentinel_host":         `sentinel.addresses[0]: has an invalid host; use an IP address or a host name (line 1)`,
	"sentinel_ipv6":         `sentinel.addresses[0]: must be host:port; put an IPv6 address in brackets, like [::1]:6379 (line 1)`,
	"sentinel_no_host":      `sentinel.addresses[1]: is only a port, but other Sentinels are on other machines; write host:port (line 1)`,
	"sentinel_port_zero":    `sentinel.addresses[0]: "10.0.0.1:0" has an invalid port; use 1 to 65535 (line 1)`,
	"sentinel_duplicate": `sentinel.addresses[2]: "redis-1.internal.:26379" is a duplicate of sentinel.addresses[0]; remove one (line 5)
sentinel.addresses[3]: "[::ffff:127.0.0.1]:26379" is a duplicate of sentinel.addresses[1]; remove one (line 6)`,
	"sentinel_url":      `sentinel.addresses[0]: has an unsupported URL scheme; write host:port or redis://host:port (line 1)`,
	"sentinel_username": `sentinel.username: is set without a password; set password or password_file, or remove the username (line 1)`,
	"multiple_errors": `sentinel.adresses: unknown key; valid keys here: addresses, username, password, password_file, tls, poll_interval, timeout, address_map (line 2)
sentinel.poll_interval: "100" needs a unit, because it could mean milliseconds or seconds; add ms or s (line 3)
log.level: duplicate key, first set on line 11; remove one (line 11)
sentinel.addresses: at least one is required, here, in --sentinel or in HOLDFAST_SENTINELS; the other Sentinels are discovered automatically (line 1)
listeners[0].address: must be host:port; put an IPv6 address in brackets, like [::1]:6379 (line 5)
listeners[0].master: is missing; set the master name that the Sentinels monitor, here, in --master or in HOLDFAST_MASTER (line 5)
listeners[0].mode: "pooled" is invalid; valid values: shared, dedicated, tunnel (line 6)
listeners[0].trust: needs redis.password or redis.tls.cert_file, which holdfast uses for the trusted clients (line 7)
listeners[1].address: is missing; write host:port (line 8)
hold.max_wait: 2h is out of range; must be between 0s and 1h (line 10)`,
	"size":                `hold.max_bytes: "1mbit" is not a size; write a number without thousands separators and a unit, like 256mb, 256Mi or 1.5GiB (line 5)`,
	"size_negative":       `hold.max_bytes: "-1" is not a size; write a number without thousands separators and a unit, like 256mb, 256Mi or 1.5GiB (line 5)`,
	"size_too_large":      `hold.max_bytes: "9223372036854775808KiB" is too large; write a smaller value (line 5)`,
	"syntax":              `invalid YAML: line 2: did not find expected ',' or ']'; check the brackets and commas, and put quotes around values with special characters`,
	"tag":                 `redis.password: begins with a character that has a special meaning in YAML; put quotes around the value (line 5)`,
	"template":            `listeners[0].address: unable to execute sockaddr input "{{ GetInterfaceIP }}:6379": template: sockaddr.Parse:1:3: executing "sockaddr.Parse" at <GetInterfaceIP>: wrong number of args for GetInterfaceIP: want 1 got 0 (line 3)`,
	"template_no_match":   `listeners[0].address: "{{ GetInterfaceIP \"absent0\" }}:6379" matches no address on this machine (line 3)`,
	"timeout":             `sentinel.timeout: 2m is out of range; must be between 50ms and 1m (line 1)`,
	"tls_no_key":          `listeners[0].tls.key_file: is missing; set the file with the private key for testdata/tls.pem (line 3)`,
	"tls_no_cert":         `listeners[0].tls.cert_file: is missing; set the file with the certificate (line 3)`,
	"tls_file_missing":    `listeners[0].tls.cert_file: open testdata/absent: no such file or directory (line 3)`,
	"tls_invalid_key":     `listeners[0].tls.cert_file: load certificate testdata/tls.pem and key testdata/secret: tls: failed to find any PEM data in key input (line 3)`,
	"tls_client_ca":       `listeners[0].tls.client_ca_file: testdata/secret contains no PEM certificate (line 3)`,
	"tls_tunnel":          `listeners[0].tls: cannot be set in mode tunnel, which forwards bytes without parsing them; remove it, or use another mode (line 3)`,
	"tls_not_enabled":     `redis.tls.enabled: must be true, or the other keys of redis.tls have no effect (line 3)`,
	"tls_ca":              `sentinel.tls.ca_file: testdata/secret contains no PEM certificate (line 1)`,
	"tls_client_key":      `redis.tls.cert_file: is missing; set the file with the certificate (line 3)`,
	"trust_with_password": `listeners[0].trust: cannot be combined with a listener password; either trust the clients or require a password (line 3)`,
	"trust_without_login": `listeners[0].trust: needs redis.password or redis.tls.cert_file, which holdfast uses for the trusted clients (line 3)`,
	"tunnel_password":     `listeners[0].password: cannot be set in mode tunnel, which forwards bytes without parsing them; remove it, or use another mode (line 3)`,
	"tunnel_redis":        `listeners[0].redis: cannot be set in mode tunnel, which forwards bytes without parsing them; remove it, or use another mode (line 3)`,
	"tunnel_trust":        `listeners[0].trust: cannot be set in mode tunnel, which forwards bytes without parsing them; remove it, or use another mode (line 3)`,
	"unknown_key":         `vips: unknown key; valid keys here: sentinel, redis, listeners, hold, failover, limits, drain, handover, health, vip, log (line 4)`,
	"unknown_key_in_list": `listeners[0].ssl: unknown key; valid keys here: address, master, role, mode, redis, password, password_file, trust, tls, announce, networks, proxy_protocol, max_wait, on_failure, fail_fast_after, check_master, reads, consistency, max_lag, prefer, skip_priority_0, acknowledge, acknowledge_timeout, acknowledge_without, max_unreplicated (line 5)`,
	"unknown_key_nested":  `sentinel.adresses: unknown key; valid keys here: addresses, username, password, password_file, tls, poll_interval, timeout, address_map (line 2)`,
	"unknown_key_dotted":  `log.levle: unknown key; valid keys here: level, format, slow_commands (line 4)`,
}

func TestInvalidFilesGiveExactErrors(t *testing.T) {
	files, err := filepath.Glob("testdata/bad/*.yaml")
	if err != nil || len(files) != len(badFileErrors) {
		t.Fatalf("found %d files for %d entries in badFileErrors, error %v", len(files), len(badFileErrors), err)
	}
	for _, file := range files {
		name := strings.TrimSuffix(filepath.Base(file), ".yaml")
		t.Run(name, func(t *testing.T) {
			data, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			config, err := Parse(data, nil)
			if config != nil || err == nil {
				t.Fatalf("Parse succeeded, want an error; got\n%v", config)
			}
			if err.Error() != badFileErrors[name] {
				t.Errorf("error:\n%v\nwant:\n%s", err, badFileErrors[name])
			}
			if strings.Contains(err.Error(), "hunter") {
				t.Error("the error contains the password")
			}
		})
	}
}
