package config

import (
	"strings"
	"testing"
)

func TestProtectionsWithoutEffectCauseAWarning(t *testing.T) {
	const unreplaced = "listeners[0].password: is used literally, but looks like a reference"
	for _, c := range []struct{ variables, want string }{
		{"PASSWORD=$(PW)", unreplaced},
		{"PASSWORD=$(db_pw2)", unreplaced},
		{"PASSWORD=${PW}", unreplaced},
		{"PASSWORD=$(a)b", ""},
		{"TLS_CERT_FILE=", "HOLDFAST_LISTEN_TLS_CERT_FILE is empty, so the listener does not use TLS"},
		{"TLS_CLIENT_CA_FILE=", "HOLDFAST_LISTEN_TLS_CLIENT_CA_FILE is empty, so clients need no certificate"},
		{"NETWORKS=", "HOLDFAST_LISTEN_NETWORKS is empty, so the listener admits every client"},
		{"ACKNOWLEDGE_TIMEOUT=1s", "listeners[0].acknowledge_timeout: has no effect, because no write waits for a replica; set HOLDFAST_LISTEN_ACKNOWLEDGE"},
		{"ACKNOWLEDGE_TIMEOUT=2s ACKNOWLEDGE=master", "listeners[0].acknowledge_timeout: has no effect"},
		{"ACKNOWLEDGE_WITHOUT=refuse", "listeners[0].acknowledge_without: has no effect"},
		{"ACKNOWLEDGE_TIMEOUT=2s ACKNOWLEDGE=1", ""},
		{"ACKNOWLEDGE_TIMEOUT=2s MAX_UNREPLICATED=1s", ""},
	} {
		t.Run(c.variables, func(t *testing.T) {
			for variable := range strings.FieldsSeq(c.variables) {
				name, value, _ := strings.Cut(variable, "=")
				t.Setenv("HOLDFAST_LISTEN_"+name, value)
			}
			cfg, err := LoadWithFlags("", Flags{Sentinels: "s1", Master: "m"})
			if err != nil {
				t.Fatal(err)
			}
			if w := cfg.Warnings(); len(w) != min(len(c.want), 1) || !strings.HasPrefix(strings.Join(w, ""), c.want) {
				t.Errorf("warnings %q, want %q", w, c.want)
			}
		})
	}
	cfg, err := Parse([]byte(oneListener+"listeners[0].password: ${P}"), env{"P": "$(PW)"}.get)
	if err != nil || len(cfg.Warnings()) != 1 || !strings.HasPrefix(cfg.Warnings()[0], unreplaced) {
		t.Errorf("an unreplaced reference behind ${P} causes no warning; error: %v", err)
	}
}

func TestExampleAndPrintedConfigurationCauseNoWarning(t *testing.T) {
	const withTLS = oneListener + "listeners[0].tls: {cert_file: testdata/tls.pem, key_file: testdata/tls.pem}"
	for _, text := range []string{string(readExample(t)), withTLS} {
		for range 2 {
			cfg, err := Parse([]byte(text), nil)
			if err != nil {
				t.Fatal(err)
			}
			if text = cfg.String(); len(cfg.Warnings()) > 0 {
				t.Errorf("warnings: %q", cfg.Warnings())
			}
		}
	}
}
