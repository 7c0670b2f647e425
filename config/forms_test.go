package config

import (
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"gopkg.in/yaml.v3"
)

// fileWith returns a valid file in which the key, such as listeners[0].mode, is on the last line and
// has the value as written.
func fileWith(key, value string) string {
	sections := [][]string{
		{"sentinel", "addresses: [s1:26379]"},
		{"listeners[0]", "address: 127.0.0.1:1", "master: m"},
		{"vip[0]", "name: v", "interface: eth0", "addresses: [10.0.0.100]", "router_id: 1"},
	}
	section, name, _ := strings.Cut(key, ".")
	if strings.HasPrefix(name, "acknowledge_") {
		sections[1] = append(sections[1], "acknowledge: 1")
	}
	last := []string{section}
	var out strings.Builder
	write := func(lines []string) {
		title, isList := strings.CutSuffix(lines[0], "[0]")
		out.WriteString(title + ":\n")
		for i, line := range lines[1:] {
			out.WriteString(map[bool]string{true: "  - ", false: "    "}[isList && i == 0] + line + "\n")
		}
	}
	for _, lines := range sections {
		if lines[0] != section {
			write(lines)
			continue
		}
		for _, line := range lines[1:] {
			if !strings.HasPrefix(line, name+":") {
				last = append(last, line)
			}
		}
	}
	write(append(last, name+": "+value))
	return out.String()
}

// valueOf returns the value of a key as text, including passwords.
func valueOf(t *testing.T, c *Config, key string) string {
	t.Helper()
	v := reflect.ValueOf(c).Elem()
	for name := range strings.SplitSeq(key, ".") {
		name, isElement := strings.CutSuffix(name, "[0]")
		_, fields := yamlFields(v)
		if v = fields[name]; isElement {
			v = v.Index(0)
		}
	}
	if v = reflect.Indirect(v); v.Kind() == reflect.String {
		return v.String()
	}
	return fmt.Sprint(v.Interface())
}

// acceptedForms maps a key to its expected values, and those to the ways of writing them.
var acceptedForms = map[string]map[string][]string{
	"sentinel.addresses": {
		"[s1:26379]": {"s1", "s1:26379", "redis://s1", "REDIS://s1:26379/", "redis://s1/0", "tcp://s1", "s1 26379", "s1,", "' s1 '", "“s1”", "sentinel://s1"},
		"[s1:26379 s2:26380]": {
			"s1,s2:26380", "s1, s2:26380,", "s1 s2:26380", "s1;s2:26380", "s1 26379 s2 26380", "s1 26379, s2 26380", "redis://s1 redis://s2:26380",
			"redis+sentinel://s1,s2:26380/m", "redis+sentinel://s1, s2:26380/m/0", "redis-sentinel://s1,s2:26380/0#m", "redis://s1,s2:26380?master_name=m",
			`'["s1", "s2:26380"]'`, "'[s1 s2:26380]'",
		},
		"[10.0.0.1:26379 10.0.0.2:26379]":   {"10.0.0.1 10.0.0.2", "10.0.0.1 26379 10.0.0.2"},
		"[127.0.0.1:26379 127.0.0.1:26380]": {"26379 26380", "26379,26380", "127.0.0.1, 26380", `":26379,:26380"`},
		"[[fd00::1]:26379]":                 {"fd00::1", `"[fd00::1]"`, "[fd00::1]:26379", "redis://[fd00::1]"},
	},
	"listeners[0].address": {
		"0.0.0.0:6379":   {"6379", `"6379"`, "*:6379", `"*:6379"`, `"*"`, "0.0.0.0", "redis://*:6379"},
		"127.0.0.1:6379": {"127.0.0.1", "redis://127.0.0.1", "redis://127.0.0.1:6379/0", "127.0.0.1 6379", `'{{ "127.0.0.1" }}'`, `'"127.0.0.1:6379"'`},
		"[::]:6379":      {`"::"`, "[::]:6379"},
		":6379":          {":6379"},
	},
	"listeners[0].announce": {"redis.example.com:1": {"redis.example.com", "redis://redis.example.com"}},
	"health.address": {
		"127.0.0.1:9000": {"9000", "http://127.0.0.1:9000", "http://127.0.0.1:9000/metrics"},
		"0.0.0.0:9121":   {"0.0.0.0", "*:9121"},
		"":               {"off", "false", "None"},
	},
	"vip[0].addresses":      {"[10.0.0.7]": {"10.0.0.7", "10.0.0.7/24"}, "[10.0.0.7 10.0.0.8]": {"10.0.0.7, 10.0.0.8", `'{{ "10.0.0.7" }} 10.0.0.8'`}},
	"vip[0].peers":          {"[10.0.0.1 10.0.0.2]": {"10.0.0.1 10.0.0.2"}},
	"listeners[0].networks": {"[10.0.0.0/8 ::1/128]": {"10.0.0.0/8, ::1"}},
	"listeners[0].prefer":   {"[10.0.0.1:6379]": {"10.0.0.1:6379"}},
	"hold.max_bytes": {
		"256MiB":  {"256mb", "256Mb", "256 mb", "256Mi", "256mi", "256mib", "256MIB", "262144kb", "268435456", `"268435456"`, "2.68435456e+08", "0.25gb", "268435456 bytes"},
		"256MB":   {"256MB", "256m", "256M", "256000k", "256000KB", "256000kB", "256e6"},
		"1GiB":    {"1gb", "1Gi"},
		"1536MiB": {"1.5GiB", "1.5gb"},
	},
	"hold.max_wait": {
		"30s":   {"30", `"30"`, "30 s", "30S", "30sec", "30 seconds", "0.5 min", "30000 ms", "30\u00a0s"},
		"1m30s": {"90", "1m 30s", "1 min 30 sec"},
		"500ms": {"0.5"},
		"auto":  {"Auto", "AUTO"},
	},
	"drain.timeout":          {"5m": {"300"}},
	"listeners[0].max_wait":  {"2s": {"2", "2 s"}},
	"handover.linger":        {"24h": {"1d", "1 day"}, "36h": {"1.5d", "1d12h"}, "1h": {"3600"}, "168h": {"1w"}},
	"vip[0].advert_interval": {"2s": {"2"}},
	"listeners[0].max_lag": {
		"1m": {"1m", "60 s", "1 min"}, "1MB": {"1M", "1MB", "1000000"}, "10MiB, 5s": {"10mb, 5 s", "5s,10Mi", "10mb, 5"}, "10B": {"10B"},
	},
	"log.level":                        {"debug": {"DEBUG", "verbose"}, "info": {"Info", "notice"}, "warn": {"warning", "WARNING", `" warn"`}, "error": {"ERR"}},
	"log.format":                       {"json": {"JSON"}, "console": {"text", "plain"}},
	"listeners[0].mode":                {"dedicated": {"Dedicated"}},
	"listeners[0].role":                {"replica": {"slave", "Replicas"}, "master": {"MASTER", "primary"}},
	"listeners[0].reads":               {"replicas": {"replica", "slaves"}},
	"listeners[0].consistency":         {"eventual": {"Eventual"}},
	"listeners[0].acknowledge":         {"all": {"ALL"}, "master": {"Master", "0", "none"}, "2": {`"2"`}},
	"listeners[0].acknowledge_without": {"continue": {"Continue"}, "refuse": {"reject"}},
	"failover.release":                 {"promoted": {"PROMOTED"}},
	"failover.lineage":                 {"warn": {"warning"}, "require": {"Required"}},
	"vip[0].checksum":                  {"pseudo": {"Pseudo"}},
	"limits.max_clients":               {"5000": {`"5000"`, `'5000'`, "5_000", "5e3", `"5e+03"`, `"05000"`, "0x1388", "5000.0"}},
	"failover.require_quorum":          {"true": {`"true"`, "yes", `"Yes"`, "on", "1", "tRuE", "enabled"}},
	"failover.reissue_blocking":        {"false": {`"false"`, "no", "OFF", "0"}},
}

func TestFormsInFile(t *testing.T) {
	for key, forms := range acceptedForms {
		for want, values := range forms {
			for _, value := range values {
				c, err := Parse([]byte(fileWith(key, value)), nil)
				if err != nil {
					t.Errorf("%s: %s: %v", key, value, err)
				} else if got := valueOf(t, c, key); got != want || len(c.Warnings()) > 0 {
					t.Errorf("%s: %s is read as %s, want %s; warnings: %q", key, value, got, want, c.Warnings())
				}
			}
		}
	}
}

// Variables, ${NAME} and flags accept every form that the file accepts.
func TestFormsInVariablesAndFlags(t *testing.T) {
	variables := make(map[string]string)
	for _, v := range allVariables() {
		variables[v.key] = v.name
	}
	for key, forms := range acceptedForms {
		for want, values := range forms {
			for _, value := range values {
				if strings.ContainsAny(value[:1], `"'`) {
					if err := yaml.Unmarshal([]byte(value), &value); err != nil {
						t.Fatal(err)
					}
				}
				check := func(source, file string, e env, flags Flags) {
					ld, err := parse([]byte(file), e.get, flags)
					if err != nil || len(ld.errs) > 0 {
						t.Errorf("%s: %s in %s: %v %v", key, value, source, err, ld.errs)
					} else if got := valueOf(t, &ld.Config, key); got != want || len(ld.warnings) > 0 {
						t.Errorf("%s: %s in %s is read as %s, want %s; warnings: %q", key, value, source, got, want, ld.warnings)
					}
				}
				if value == "0x1388" { // only YAML has hexadecimal numbers
					continue
				}
				check("${V}", fileWith(key, "${V}"), env{"V": value}, Flags{})
				check("--set", fileWith(key, ""), nil, setFlags(key+"="+value))
				if name := variables[key]; name != "" {
					for _, value := range []string{value, `"` + value + `"`, value + "\r"} { // as env files leave it
						e := env{"HOLDFAST_SENTINELS": "s1", "HOLDFAST_MASTER": "m", "HOLDFAST_LISTEN": "1"}
						if strings.Contains(key, "acknowledge_") {
							e["HOLDFAST_LISTEN_ACKNOWLEDGE"] = "1"
						}
						e[name] = value
						check(name, "", e, Flags{})
					}
				}
				flags := Flags{Sentinels: "s1", Master: "m"}
				if field := map[string]*string{"sentinel.addresses": &flags.Sentinels, "listeners[0].address": &flags.Listen, "health.address": &flags.Health}[key]; field != nil {
					*field = value
					check("a flag", "", nil, flags)
				}
			}
		}
	}
}

func TestStructuralForms(t *testing.T) {
	const sentinel, listener = "sentinel: {addresses: [s1:26379]}\n", "listeners: [{address: '0.0.0.0:6379', master: m}]\n"
	const two = sentinel + "listeners: [{address: ':1', master: m, mode: dedicated}, {address: ':2', master: m, mode: dedicated}]"
	for standard, files := range map[string][]string{
		sentinel + listener: {
			sentinel + "listeners: {address: 6379, master: m}",
			sentinel + "listeners:\n  address: *:6379\n  master: m\n  tls: false",
			sentinel + "listeners: [{address: *:6379, master: m}]",
			"---\n" + sentinel + listener + "---\n", "# Source: chart\n---\n---\n" + sentinel + listener + "...\n---\n# end\n",
			"Sentinel: {ADDRESSES: s1}\n" + listener + "redis: {tls: off}",
			"sentinel:\n  addresses: redis+sentinel://s1/m",
			"sentinel:\n  addresses: redis+sentinel://s1/m\nlisteners: {address: 6379}",
			"&self\n<<: *self\n" + sentinel + listener,
		},
		"sentinel: {addresses: ['[::1]:1', 's2:26379', 's3:26379']}\n" + listener: {
			"sentinel: {addresses: [[::1]:1, s2 s3]}\n" + listener,
			"sentinel:\n  addresses:\n    - [::1]:1\n    - s2, s3\n" + listener,
		},
		two: {
			sentinel + "listeners:\n  - &first {address: ':1', master: m, mode: dedicated}\n  - <<: *first\n    address: ':2'",
			sentinel + "listeners:\n  - &first {address: ':1', master: m, mode: dedicated}\n  - address: ':2'\n    <<: *first",
			sentinel + "x-a: &a {master: m}\nx-unused: 1\ndefaults: &b {<<: {mode: dedicated}, master: other}\nlisteners: [{address: ':1', <<: [*a, *b]}, {<<: *b, address: ':2', master: m}]",
		},
		sentinel + listener + "hold: {max_wait: 1s}": {sentinel + listener + "hold: {max-wait: 1}", sentinel + listener + "hold: {maxWait: 1}"},
		"sentinel: {addresses: [s1:26379], tls: {enabled: true}}\n" + listener: {
			"sentinel: {addresses: s1, tls: true}\n" + listener, "sentinel: {addresses: s1, tls: 'yes'}\n" + listener, "sentinel: {addresses: 'rediss://s1'}\n" + listener,
		},
		"sentinel: {addresses: [s1:26379], tls: {enabled: true}}\nredis: {tls: {enabled: true}}\n" + listener: {"sentinel: {addresses: 'rediss+sentinel://s1/m'}"},
		sentinel + listener + "redis: {tls: {enabled: true, ca_file: testdata/tls.pem}}":                      {sentinel + listener + "redis: {tls: {ca_file: testdata/tls.pem}}"},
		sentinel + "listeners: [{address: '0.0.0.0:6379', master: m}, {address: '0.0.0.0:26379', master: m, role: sentinel}]": {
			sentinel + "listeners: [{address: '*', master: m}, {address: '*', master: m, role: Sentinel}]",
		},
	} {
		want, err := Parse([]byte(standard), nil)
		if err != nil {
			t.Fatal(err)
		}
		for _, file := range files {
			if got, err := Parse([]byte(file), nil); err != nil || got.String() != want.String() || len(got.Warnings()) > 0 {
				t.Errorf("%s\nis not read like\n%s\nerror: %v", file, standard, err)
			}
		}
	}
}

func TestHandoverPeersGetThePortOfTheAddress(t *testing.T) {
	const files = "ca_file: testdata/tls.pem, cert_file: testdata/tls.pem, key_file: testdata/tls.pem"
	for address, want := range map[string]string{"10.0.0.1": "[10.0.0.1:9122 10.0.0.2:7]", "9000": "[10.0.0.1:9000 10.0.0.2:7]"} {
		c, err := Parse([]byte(fileWith("log.level", "info")+"handover: {address: "+address+", peers: 10.0.0.1 10.0.0.2:7, "+files+"}"), nil)
		if err != nil || valueOf(t, c, "handover.peers") != want {
			t.Errorf("%s: want peers %s\n%v\nerror: %v", address, want, c, err)
		}
	}
}

func TestLoginsInSentinelURLs(t *testing.T) {
	for url, want := range map[string][2]Login{
		"redis://:p%40%2C@s1/m":                   {{Password: "p@,"}, {}},
		"redis://p@s1/m":                          {{Password: "p"}, {}},
		"redis://u:a:b@c@s1/m redis://u:a:b@c@s2": {{Username: "u", Password: "a:b@c"}, {}},
		"redis+sentinel://u:p+q@s1,s2/m":          {{}, {Username: "u", Password: "p+q"}},
		"redis+sentinel://:p@s1/m?sentinel_username=w&sentinelPassword=q@": {{Username: "w", Password: "q@"}, {Password: "p"}},
	} {
		c, err := Parse(nil, env{"HOLDFAST_SENTINELS": url}.get)
		if err != nil {
			t.Errorf("%s: %v", url, err)
		} else if got := [2]Login{c.Sentinel.Login, c.Redis.Login}; got != want || c.Sentinel.Addresses[0] != "s1:26379" {
			t.Errorf("%s: addresses %v, passwords %q and %q", url, c.Sentinel.Addresses, string(got[0].Password), string(got[1].Password))
		}
	}
}

func TestTLSFromVariablesAlone(t *testing.T) {
	const pem = "testdata/tls.pem"
	c, err := Parse(nil, env{
		"HOLDFAST_SENTINELS": "s1", "HOLDFAST_MASTER": "m", "HOLDFAST_SENTINEL_TLS": "yes", "HOLDFAST_SENTINEL_TLS_SERVER_NAME": "sentinel.internal",
		"HOLDFAST_REDIS_TLS_VERIFY": "verify-CA", "HOLDFAST_REDIS_TLS_CA_FILE": pem, "HOLDFAST_REDIS_TLS_CERT_FILE": pem, "HOLDFAST_REDIS_TLS_KEY_FILE": pem,
		"HOLDFAST_LISTEN": "rediss://127.0.0.1", "HOLDFAST_LISTEN_TLS_CERT_FILE": pem, "HOLDFAST_LISTEN_TLS_KEY_FILE": pem, "HOLDFAST_LISTEN_TLS_CLIENT_CA_FILE": pem,
	}.get)
	if err != nil {
		t.Fatal(err)
	}
	if conf := c.Sentinel.TLS.For("s1:26379"); conf == nil || conf.ServerName != "sentinel.internal" {
		t.Errorf("TLS to Sentinels: %+v", conf)
	}
	if conf := c.Redis.TLS.For("r1:6379"); conf == nil || conf.RootCAs == nil || conf.GetClientCertificate == nil || c.Redis.TLS.Verify != VerifyCA {
		t.Errorf("TLS to nodes: %+v", conf)
	}
	if got := c.Listeners[0].TLS; got != (ServerTLS{pem, pem, pem}) {
		t.Errorf("TLS of the listener: %+v", got)
	}
}

// lastLine returns how an error or warning about the key of fileWith ends.
func lastLine(file string) string { return fmt.Sprintf("(line %d)", strings.Count(file, "\n")) }

// Released versions accepted these forms, so they keep their meaning.
func TestSurprisingFormsKeepTheirMeaningAndWarn(t *testing.T) {
	spaced := filepath.Join(t.TempDir(), "password")
	if err := os.WriteFile(spaced, []byte("hunter2 \r\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct{ key, value, want, warning string }{
		{"listeners[0].max_lag", "10", "10B", "means 10 bytes"},
		{"listeners[0].max_lag", "1,5s", "1B, 5s", "means 1 bytes"},
		{"listeners[0].acknowledge_timeout", "50", "50s", "means 50 seconds; write 50ms"},
		{"listeners[0].max_unreplicated", "50", "50s", "means 50 seconds"},
		{"listeners[0].max_wait", "200", "3m20s", "means 200 seconds"},
		{"listeners[0].fail_fast_after", "100", "1m40s", "means 100 seconds"},
		{"hold.max_wait", "250", "4m10s", "means 250 seconds"},
		{"failover.fence_timeout", "300", "5m", "means 300 seconds"},
		{"sentinel.timeout", "50", "50s", "means 50 seconds"},
		{"listeners[0].tls", "", "{  }", "do not use TLS"},
		{"listeners[0].tls", "{}", "{  }", "do not use TLS"},
		{"listeners[0].tls", `{cert_file: "", key_file: ""}`, "{  }", "do not use TLS"},
		{"listeners[0].tls.cert_file", "", "", "do not use TLS"},
		{"listeners[0].tls", "{cert_file: testdata/tls.pem, key_file: testdata/tls.pem, client_ca_file: }", "{testdata/tls.pem testdata/tls.pem }", "clients need no certificate"},
		{"redis.tls.ca_file", `""`, "", "do not use TLS"},
		{"listeners[0].master", "my–master", "my–master", "typographic dash"},
		{"listeners[0].master", "${MASTER:-m}", "${MASTER:-m}", "is used literally"},
		{"listeners[0].master", "$MASTER", "$MASTER", "is used literally"},
		{"redis.password", "$REDIS_PASSWORD", "$REDIS_PASSWORD", "is used literally"},
		{"redis.password", `"hunter2\0"`, "hunter2\x00", "control character"},
		{"vip[0].router_id", "051", "41", "octal number, 41; remove the leading zero if you mean 51"},
		{"limits.max_clients", "5.000", "5", "is read as 5"},
		{"sentinel.addresses", "-s1:26379", "[-s1:26379]", "begins with a dash"},
		{"limits.loops", "1.5", "1", "is read as 1"},
		{"vip[0].notify_master", `/bin/echo "now master"`, `[/bin/echo "now master"]`, "write a list"},
		{"listeners[0].master", "“m”", "“m”", "typographic quotes"},
		{"listeners[0].master", `'"m"'`, `"m"`, "in quotes"},
		{"listeners[0].master", "m\u200b", "m\u200b", "U+200B"},
		{"redis.password", "‘hunter2’", "‘hunter2’", "typographic quotes"},
		{"redis.password", "'hunter2 '", "hunter2 ", "ends with a space"},
		{"redis.password", "hunter2\u00a0", "hunter2\u00a0", "non-breaking space"},
		{"redis.password_file", spaced, spaced, "the password ends with a space"},
	} {
		file := fileWith(c.key, c.value)
		config, err := Parse([]byte(file), nil)
		if err != nil {
			t.Errorf("%s: %s: %v", c.key, c.value, err)
			continue
		}
		warnings := strings.Join(config.Warnings(), "\n")
		if got := valueOf(t, config, c.key); got != c.want || len(config.Warnings()) != 1 || strings.Contains(warnings, "hunter") ||
			!strings.HasPrefix(warnings, c.key) || !strings.Contains(warnings, c.warning) || !strings.HasSuffix(warnings, lastLine(file)) {
			t.Errorf("%s: %s is read as %s, want %s; warnings: %s", c.key, c.value, got, c.want, warnings)
		}
	}
}

func TestAmbiguousFormsAreRefusedWithLineAndFix(t *testing.T) {
	for _, c := range []struct{ key, value, want string }{
		{"hold.max_wait", "30000", "add ms or s"},
		{"listeners[0].max_wait", "500", "add ms or s"},
		{"sentinel.timeout", "200", "add ms or s"},
		{"log.slow_commands", "100", "add ms or s"},
		{"handover.linger", "3600000", "add ms or s"},
		{"listeners[0].max_unreplicated", "100", "a number without a unit means seconds"},
		{"hold.max_wait", "1,5s", "like 30s"},
		{"hold.max_bytes", "1.000MB", "without thousands separators"},
		{"limits.max_clients", `"5.000"`, "whole number"},
		{"limits.max_clients", "5,000", "without a unit or separators"},
		{"listeners[0].tls", "true", "needs a certificate; write tls: {cert_file"},
		{"listeners[0].address", "rediss://127.0.0.1", "set tls.cert_file"},
		{"listeners[0].address", "redis://:hunter2@127.0.0.1", "their own keys"},
		{"listeners[0].address", "redis://127.0.0.1/3", "database"},
		{"listeners[0].address", "6379, 6380", "a single host:port"},
		{"listeners[0].address", "false", "is not an address"},
		{"listeners[0].address", `'redis://{{ GetInterfaceIP "absent0" }}:1'`, "matches no address"},
		{"listeners[0].address", `'{{ GetInterfaceIP "absent0" }}'`, "matches no address"},
		{"listeners[0].announce", "6379", "has no host"},
		{"listeners[0].networks", `""`, "write one network"},
		{"health.address", "https://127.0.0.1", "unsupported URL scheme"},
		{"sentinel.addresses", "10.0.0.1:26379,26380", "is only a port"},
		{"sentinel.addresses", "fd00::1:26379", "in brackets"},
		{"sentinel.addresses", "redis+sentinel://s1/other", "names another master than listeners[0].master"},
		{"sentinel.addresses", "redis+sentinel://s1/m/2", "names a database"},
		{"sentinel.addresses", "redis://s1?password=hunter2", "valid options"},
		{"sentinel.addresses", "redis://s1 rediss://s2", "same scheme"},
		{"sentinel.addresses", "redis://:a@s1 redis://:hunter2@s2", "contradicts sentinel.password"},
		{"sentinel.addresses", "redis://:hunter2,hunter3@s1", "percent-encode"},
		{"sentinel.addresses", "[s1: 26379]", `contains ": "`},
		{"sentinel.addresses", "s1 - s2", "begins with a dash"},
		{"sentinel.addresses", "-s1", "begins with a dash"},
		{"sentinel.addresses", "[{host: s1, port: 26379}]", "write host:port"},
		{"sentinel.addresses", "${HOST:-s1}:26379", "only ${NAME}"},
		{"sentinel.addresses", "'s1 # production'", "comment"},
		{"sentinel.addresses", "redis://s1?sentinel_password=hunter2,hunter3", "percent-encode"},
		{"sentinel.addresses", "redis://s1?sentinel_password=hunter2+", "%2B"},
		{"listeners[0].address", "/run/redis.sock", "Unix socket"},
		{"listeners[0].max_lag", "10,000", "write a size like 10MB"},
		{"listeners[0].redis", "password:hunter2", "space after the colon"},
		{"listeners[0].tls", "{cert_file: testdata/tls.pem, key_file: absent.key}", "tls.key_file: no such file"},
		{"redis.password", `"hunter2\r"`, "Windows line endings"},
		{"redis.password_file", `'"/run/absent"'`, "the file name is in quotes"},
	} {
		file := fileWith(c.key, c.value)
		_, err := Parse([]byte(file), nil)
		if err == nil || !strings.HasPrefix(err.Error(), c.key) || !strings.Contains(err.Error(), c.want) ||
			!strings.HasSuffix(err.Error(), lastLine(file)) || strings.Contains(err.Error(), "hunter") {
			t.Errorf("%s: %s: error %v, want one with %q", c.key, c.value, err, c.want)
		}
	}
}

func TestUnknownVariablesCauseAWarning(t *testing.T) {
	file := filepath.Join(t.TempDir(), "holdfast.yaml")
	if err := os.WriteFile(file, []byte(fileWith("log.level", "${HOLDFAST_MY_LEVEL}")), 0o600); err != nil {
		t.Fatal(err)
	}
	for name, value := range (env{
		"HOLDFAST_LISTEN_TLS": "true", "HOLDFAST_PASSWORD": "hunter2", "HOLDFAST_MODE": "",
		"HOLDFAST_MY_LEVEL": "info", "HOLDFAST_HEALTH": "off", "HOLDFAST_SUCCESSOR": "1",
		"HOLDFAST_PORT": "tcp://10.96.0.7:6379", "HOLDFAST_PORT_6379_TCP_PROTO": "tcp", "HOLDFAST_READS_SERVICE_HOST": "10.96.0.8", "HOLDFAST_SERVICE_PORT_REDIS": "6379",
	}) {
		t.Setenv(name, value)
	}
	c, err := Load(file)
	if err != nil {
		t.Fatal(err)
	}
	if w := c.Warnings(); len(w) != 2 || !strings.HasPrefix(w[0], "HOLDFAST_LISTEN_TLS is ignored") || !strings.HasPrefix(w[1], "HOLDFAST_PASSWORD is ignored") || strings.Contains(w[1], "hunter") {
		t.Errorf("warnings: %q", w)
	}
}

func TestFlagsOverrideFileAndEnvironment(t *testing.T) {
	flags := Flags{Sentinels: "s2,s3", Master: "n", Listen: "7000", Health: "7001"}
	for file, e := range map[string]env{
		fileWith("health.address", "127.0.0.1:2"): nil,
		"": {"HOLDFAST_SENTINELS": "s1", "HOLDFAST_MASTER": "m", "HOLDFAST_LISTEN": "1", "HOLDFAST_HEALTH": "2"},
	} {
		ld, err := parse([]byte(file), e.get, flags)
		if err != nil || len(ld.errs) > 0 {
			t.Fatal(err, ld.errs)
		}
		if got := fmt.Sprintln(ld.Sentinel.Addresses, len(ld.Listeners), ld.Listeners[0].Master, ld.Listeners[0].Address, ld.Health.Address); got != "[s2:26379 s3:26379] 1 n 0.0.0.0:7000 127.0.0.1:7001\n" {
			t.Errorf("file %q: %s", file, got)
		}
	}
	ld, err := parse([]byte("listeners: [{address: 1, master: m}, {address: 2, master: m}]"), nil, flags)
	if err != nil || len(ld.errs) != 1 || !strings.HasPrefix(ld.errs[0].Error(), "--listen: does not say which") {
		t.Errorf("--listen with two listeners: %v %v", err, ld.errs)
	}
}
