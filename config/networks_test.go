package config

import (
	"net/netip"
	"strings"
	"testing"
)

func TestNetworksAdmit(t *testing.T) {
	for _, c := range []struct{ networks, admitted, denied string }{
		{"[]", "10.0.0.1 ::1", ""},
		{"[10.0.0.0/8]", "10.0.0.0 10.255.255.255 ::ffff:10.0.0.1", "11.0.0.0 ::1 ::a00:1"},
		{"[10.1.2.3/16]", "10.1.0.1", "10.2.0.1"},
		{"[10.0.0.1, '::1']", "10.0.0.1 ::1", "10.0.0.2 ::2"},
		{"['::ffff:10.0.0.0/104']", "10.0.0.1", "11.0.0.1"},
		{"['fe80::/10']", "fe80::1%eth0", "2001:db8::1"},
		{"[0.0.0.0/0]", "192.0.2.1", "2001:db8::1"},
	} {
		cfg, err := parseListeners(dataListener + ", networks: " + c.networks)
		if err != nil {
			t.Fatal(err)
		}
		for want, addrs := range map[bool]string{true: c.admitted, false: c.denied} {
			for addr := range strings.FieldsSeq(addrs) {
				if got := cfg.Listeners[0].Admits(netip.MustParseAddr(addr)); got != want {
					t.Errorf("networks %s: Admits(%s) = %v", c.networks, addr, got)
				}
			}
		}
	}
}

func TestInvalidNetworksAreErrors(t *testing.T) {
	for _, key := range []string{"networks", "proxy_protocol"} {
		for _, entry := range []string{"10.0.0.0/33", "10.0.0", "'10.0.0.1:6379'", "lb.example.com", "''", "~", "10.0.0.1-10.0.0.2", "[10.0.0.1]"} {
			_, err := parseListeners(dataListener + ", " + key + ": [10.0.0.1, " + entry + "]")
			if err == nil || !strings.HasPrefix(err.Error(), "listeners[0]."+key+"[1]: ") || !strings.HasSuffix(err.Error(), "(line 3)") {
				t.Errorf("%s with %s: %v", key, entry, err)
			}
		}
	}
}

func TestIneffectiveNetworksWarn(t *testing.T) {
	for keys, want := range map[string]string{
		"networks: ": "listeners[0].networks: has no value",
		"networks: [10.0.0.0/8], proxy_protocol: [0.0.0.0/0]": "listeners[0].proxy_protocol: accepts a PROXY header from any address",
		"networks: [], proxy_protocol: []":                    "",
	} {
		cfg, err := parseListeners(dataListener + ", " + keys)
		if err != nil {
			t.Fatal(err)
		}
		if got := strings.Join(cfg.Warnings(), "\n"); !strings.HasPrefix(got, want) || want == "" && got != "" {
			t.Errorf("%s: warnings: %q", keys, got)
		}
	}
}
