package config_test

import (
	"fmt"
	"strings"
	"testing"

	"holdfast/config"
)

func TestVerify(t *testing.T) {
	const caFile = "enabled: true, ca_file: testdata/tls.pem, "
	for _, c := range []struct {
		keys    string
		skips   bool
		wantErr string
	}{
		{keys: caFile},
		{keys: caFile + "verify: full"},
		{keys: "enabled: true, verify: full"},
		{keys: caFile + "verify: ca", skips: true},
		{keys: caFile + "verify: none", wantErr: "SECTION.verify: "},
		{keys: "enabled: true, verify: ca", wantErr: "SECTION.verify: ca needs SECTION.ca_file"},
	} {
		cfg, err := config.Parse(fmt.Appendf(nil, `
sentinel: {addresses: [127.0.0.1:1], tls: {%s}}
listeners: [{address: 127.0.0.1:0, master: m}]
redis: {tls: {%[1]s}}`, c.keys), nil)
		if (err == nil) != (c.wantErr == "") {
			t.Errorf("%s: got %v, want %q", c.keys, err, c.wantErr)
			continue
		}
		if err != nil {
			for _, section := range []string{"sentinel.tls", "redis.tls"} {
				if want := strings.ReplaceAll(c.wantErr, "SECTION", section); !strings.Contains(err.Error(), want) {
					t.Errorf("%s: got %v, want %q", c.keys, err, want)
				}
			}
			continue
		}
		for _, section := range []config.ClientTLS{cfg.Sentinel.TLS, cfg.Redis.TLS} {
			if conf := section.For("127.0.0.1:1"); conf.InsecureSkipVerify != c.skips || (conf.VerifyConnection != nil) != c.skips {
				t.Errorf("%s: InsecureSkipVerify is %v, with VerifyConnection: %v", c.keys, conf.InsecureSkipVerify, conf.VerifyConnection != nil)
			}
		}
	}
}
