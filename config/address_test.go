package config

import (
	"net"
	"net/netip"
	"strings"
	"testing"
)

func TestAddressTemplatesAreExpanded(t *testing.T) {
	loopback := loopbackInterface(t)
	template := `{{ GetAllInterfaces | include "name" "` + loopback + `" | include "type" "IPv4" | attr "address" }}`
	text := "sentinel: {addresses: ['" + template + ":26379']}\n" +
		"listeners: [{address: '" + template + ":6379', master: m}, {address: ':6380', master: m}]\n" +
		"health: {address: '" + template + ":9121'}\n"
	config, err := Parse([]byte(text), nil)
	if err != nil {
		t.Fatal(err)
	}
	for got, want := range map[string]string{
		config.Sentinel.Addresses[0]: "127.0.0.1:26379",
		config.Listeners[0].Address:  "127.0.0.1:6379",
		config.Listeners[1].Address:  ":6380",
		config.Health.Address:        "127.0.0.1:9121",
	} {
		if got != want {
			t.Errorf("address = %s, want %s", got, want)
		}
	}
}

func loopbackInterface(t *testing.T) string {
	t.Helper()
	interfaces, err := net.Interfaces()
	if err != nil {
		t.Fatal(err)
	}
	for _, i := range interfaces {
		addresses, _ := i.Addrs()
		for _, a := range addresses {
			if p, err := netip.ParsePrefix(a.String()); err == nil && p.Addr().String() == "127.0.0.1" {
				return i.Name
			}
		}
	}
	t.Skip("no interface has the address 127.0.0.1")
	return ""
}

// An unset variable leaves an empty name, which go-sockaddr would match against any interface.
func TestTemplateRejectsEmptyName(t *testing.T) {
	for _, address := range []string{`{{ GetInterfaceIP "" }}:1`, `{{ GetInterfaceIP " " }}:1`, "{{ GetAllInterfaces | include `name` `` | attr `address` }}:1"} {
		if got, _, err := listenerForm.resolve(address); err == nil {
			t.Errorf("resolve(%s) = %s, want an error", address, got.hostPort)
		}
	}
}

// An empty name is rejected no matter how it is passed to the selecting function.
func TestTemplateRejectsEmptyNameInAnyExpression(t *testing.T) {
	for _, text := range []string{
		`{{ GetInterfaceIPs "" }}`,
		`{{ "" | GetInterfaceIP }}`,
		`{{ $name := "" }}{{ GetInterfaceIP $name }}`,
		`{{ GetInterfaceIP (printf "%s" "") }}`,
		`{{ . | include "address" "" | attr "address" }}`,
	} {
		if got, err := expandTemplate(text); err == nil || !strings.Contains(err.Error(), "empty name") {
			t.Errorf("expandTemplate(%s) = %q, %v; want an empty name error", text, got, err)
		}
	}
}

func TestTemplateAllowsOtherEmptyStrings(t *testing.T) {
	name := loopbackInterface(t)
	loopback := `GetAllInterfaces | include "name" "` + name + `" | include "address" "^127.0.0.1"`
	for _, text := range []string{
		`{{ ` + loopback + ` | join "address" " " }}`,
		`{{ ` + loopback + " | join `address` `` }}",
		`{{ ` + loopback + ` | exclude "name" " " | attr "address" }}`,
		`{{ $ip := ` + loopback + ` | attr "address" }}{{ if ne $ip "" }}{{ $ip }}{{ end }}`,
		`{{ GetAllInterfaces | include "name" (or "" "` + name + `") | include "address" "^127.0.0.1" | attr "address" }}`,
		`{{ or "" "127.0.0.1" }}`,
		`{{/* not "" */}}127.0.0.1`,
	} {
		if got, _, err := listenerForm.resolve(text + ":6379"); err != nil || got.hostPort != "127.0.0.1:6379" {
			t.Errorf("resolve(%s) = %q, %v; want 127.0.0.1:6379", text, got.hostPort, err)
		}
	}
}

func TestBareVariableAndListenerPasswordAreNotExpanded(t *testing.T) {
	t.Setenv("HOME", "here")
	config, err := Parse([]byte("sentinel: {addresses: [s1:26379]}\nlisteners: [{address: ':1', master: $HOME, password: 'a${HOME}'}]\n"), nil)
	if err != nil {
		t.Fatal(err)
	}
	if l := config.Listeners[0]; l.Master != "$HOME" || l.Password != "a${HOME}" {
		t.Errorf("master = %s, password = %s; want both unexpanded", l.Master, string(l.Password))
	}
}

func TestParseAddressNormalizesOrRejects(t *testing.T) {
	for address, want := range map[string]endpoint{
		":6379":                       {"", 6379},
		"0.0.0.0:0":                   {"0.0.0.0", 0},
		"10.0.0.1:1":                  {"10.0.0.1", 1},
		"[::1]:65535":                 {"::1", 65535},
		"[0:0::0:1]:65535":            {"::1", 65535},
		"[fe80::1%eth0]:6379":         {"fe80::1%eth0", 6379},
		"Redis-1.Internal.:6379":      {"redis-1.internal", 6379},
		"redis_1:6379":                {"redis_1", 6379},
		"1.redis.svc.cluster.local:6": {"1.redis.svc.cluster.local", 6},
	} {
		if got, err := parseAddress(address); err != nil || got != want {
			t.Errorf("parseAddress(%s) = %v, %v", address, got, err)
		}
	}
	for _, address := range []string{
		"", "a", "a:", "a:b", "a:-1", "a:+1", "a:65536", "a:redis", "1.2.3:4", "1.2.3.4.5:6", "a b:1", "ä:1",
		".:1", "..:1", "::1:6379", "[::1]", "[::1", "a/b:1", "http://a:1", "u@a:1", "a:1:2", "127.0.0.1 127.0.0.2:1",
	} {
		if got, err := parseAddress(address); err == nil {
			t.Errorf("parseAddress(%q) = %v, want an error", address, got)
		}
	}
}

// overlaps must report a conflict exactly when the second net.Listen fails.
func TestOverlapsMatchesListen(t *testing.T) {
	for _, host := range []string{"", "0.0.0.0", "127.0.0.1"} {
		first, err := net.Listen("tcp", host+":0")
		if err != nil {
			t.Fatal(err)
		}
		_, port, _ := net.SplitHostPort(first.Addr().String())
		for _, other := range []string{"", "0.0.0.0", "127.0.0.1", "127.0.0.2"} {
			second, err := net.Listen("tcp", other+":"+port)
			if err == nil {
				second.Close()
			}
			var d loader
			a, b := host+":"+port, other+":"+port
			overlaps := d.resolveListenAddress("a", &a, listenerForm).overlaps(d.resolveListenAddress("b", &b, listenerForm))
			if overlaps != (err != nil) {
				t.Errorf("%s and %s: overlaps = %v, but Listen returned %v", a, b, overlaps, err)
			}
		}
		first.Close()
	}
}
