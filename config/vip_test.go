package config

import (
	"reflect"
	"strings"
	"testing"

	"gopkg.in/yaml.v3"
)

const withoutVIP = "sentinel: {addresses: [s1:26379]}\nlisteners: [{address: ':1', master: m}]\n"

// The VRRP instance in the example shows the default of every key that has one.
func TestExampleVIPMatchesDefaults(t *testing.T) {
	var root struct {
		VIP []map[string]any `yaml:"vip"`
	}
	text := commentedKey.ReplaceAll(readExample(t), []byte("$1$2"))
	if err := yaml.Unmarshal(text, &root); err != nil || len(root.VIP) != 1 {
		t.Fatal(root, err)
	}
	for name := range root.VIP[0] {
		switch name {
		case "password", "password_file", "source", "peers", "prefer_local_master", "notify_master", "notify_backup", "notify_fault", "notify_stop":
			delete(root.VIP[0], name)
		}
	}
	instance, err := yaml.Marshal(root)
	if err != nil {
		t.Fatal(err)
	}
	config, err := Parse([]byte(withoutVIP+string(instance)), nil)
	if err != nil {
		t.Fatal(err)
	}
	got, want := config.VIP[0], DefaultVIP()
	want.Name, want.Interface, want.Addresses, want.RouterID = got.Name, got.Interface, got.Addresses, got.RouterID
	if !reflect.DeepEqual(got, want) {
		t.Errorf("VIP:\n%+v\nwant:\n%+v", got, want)
	}
}

// All VRRP keys in the example are valid together, except that password and password_file are
// mutually exclusive.
func TestExampleVIPIsValid(t *testing.T) {
	text := string(commentedKey.ReplaceAll(readExample(t), []byte("$1$2")))
	_, instance, _ := strings.Cut(text, "\nvip:\n")
	instance, _, _ = strings.Cut(instance, "\nlog:\n")
	instance = strings.ReplaceAll(instance, "    password_file: /run/secrets/vrrp\n", "")
	instance = strings.ReplaceAll(instance, `'{{ GetInterfaceIP "eth0" }}'`, "10.0.0.1") // the template's result depends on the machine
	config, err := Parse([]byte(withoutVIP+"vip:\n"+instance), nil)
	if err != nil {
		t.Fatal(err)
	}
	if v := config.VIP[0]; v.Password != "secret" || len(v.Peers) != 2 || len(v.NotifyBackup) != 2 {
		t.Errorf("VIP = %+v, want the values from the example", v)
	}
}

func TestInvalidVIPSettingsAreRejected(t *testing.T) {
	const valid = "name: a, interface: eth0, addresses: [10.0.0.100], router_id: 51"
	const valid6 = "name: a, interface: eth0, addresses: [fe80::100], router_id: 51, version: 3"
	for _, c := range []struct{ first, second, want string }{
		{valid, "name: b, interface: eth0, addresses: [10.0.0.101], router_id: 52", ""},
		{valid, "name: b, interface: eth1, addresses: [10.0.0.101], router_id: 51", ""},
		{valid, "name: b, interface: eth0, addresses: ['2001:db8::1'], version: 3, router_id: 51", ""},
		{valid, valid, `vip[1].name: "a" is already the name of vip[0]; choose another
vip[1].addresses[0]: 10.0.0.100 is already in vip[0].addresses; remove one
vip[1].router_id: 51 is already used by vip[0].router_id on eth0; choose another`},

		{"priority: 100", "", `vip[0].interface: is missing; set the network interface for the virtual addresses
vip[0].name: is missing; set a name to identify this instance in logs, metrics and status
vip[0].router_id: 0 is out of range; must be between 1 and 255
vip[0].addresses: at least one is required; list the virtual addresses that applications connect to`},
		{valid + ", router_id: 256", "", `vip[0].router_id: duplicate key, first set on line 4; remove one`},
		{"name: a, interface: eth0, addresses: [10.0.0.100], router_id: 256", "", `vip[0].router_id: 256 is out of range; must be between 1 and 255`},
		{"name: a, interface: eth 0, addresses: [10.0.0.100], router_id: 1", "", `vip[0].interface: "eth 0" is not a valid name for a single network interface`},
		{"name: a, interface: 0123456789abcdef, addresses: [10.0.0.100], router_id: 1", "", `vip[0].interface: "0123456789abcdef" is not a valid name for a single network interface`},
		{`name: a, interface: '{{ GetAllInterfaces | include "name" "absent0" | attr "name" }}', addresses: [10.0.0.100], router_id: 1`, "",
			`vip[0].interface: "{{ GetAllInterfaces | include \"name\" \"absent0\" | attr \"name\" }}" matches no interface on this machine`},
		{`name: a, interface: '{{ GetInterfaceIP }}', addresses: [10.0.0.100], router_id: 1`, "",
			`vip[0].interface: unable to execute sockaddr input "{{ GetInterfaceIP }}": template: sockaddr.Parse:1:3: executing "sockaddr.Parse" at <GetInterfaceIP>: wrong number of args for GetInterfaceIP: want 1 got 0`},

		{"name: a, interface: eth0, router_id: 1, addresses: [10.0.0.256, redis, 10.0.0.1:6379, 'fe80::1%eth0', '', 0.0.0.0, 224.0.0.1, 127.0.0.1, 255.255.255.255]", "",
			`vip[0].addresses[0]: "10.0.0.256" is not an IP address; write one like 10.0.0.100, without a port
vip[0].addresses[1]: "redis" is not an IP address; write one like 10.0.0.100, without a port
vip[0].addresses[2]: "10.0.0.1:6379" is not an IP address; write one like 10.0.0.100, without a port
vip[0].addresses[3]: "fe80::1%eth0" is not an IP address; write one like 10.0.0.100, without a port
vip[0].addresses[4]: is missing; write an IP address
vip[0].addresses[5]: 0.0.0.0 is not a usable unicast address; write an address in the interface's network
vip[0].addresses[6]: 224.0.0.1 is not a usable unicast address; write an address in the interface's network
vip[0].addresses[7]: 127.0.0.1 is not a usable unicast address; write an address in the interface's network
vip[0].addresses[8]: 255.255.255.255 is not a usable unicast address; write an address in the interface's network`},
		{"name: a, interface: eth0, router_id: 1, addresses: [10.0.0.100/24, '2001:db8::1', '::ffff:10.0.0.100']", "",
			`vip[0].addresses[1]: 2001:db8::1 is not in the same address family as 10.0.0.100; IPv4 and IPv6 need separate instances
vip[0].addresses[2]: 10.0.0.100 is a duplicate of vip[0].addresses[0]; remove one`},
		{"name: a, interface: eth0, router_id: 1, addresses: ['2001:db8::1']", "", `vip[0].addresses[0]: 2001:db8::1 is IPv6, which needs version: 3`},
		{"name: a, interface: eth0, router_id: 1, addresses: ['{{ GetInterfaceIP \"absent0\" }}']", "",
			`vip[0].addresses[0]: "{{ GetInterfaceIP \"absent0\" }}" matches no address on this machine`},
		{"name: a, interface: eth0, router_id: 1, addresses: [" + strings.Repeat("10.0.0.100,", 65) + "]", "", "vip[0].addresses: has more than 64 addresses; move the rest to a second instance"},

		{valid + ", version: 4", "", `vip[0].version: unknown VRRP version 4; valid values: 2, 3`},
		{valid + ", advert_interval: 1500ms", "", `vip[0].advert_interval: 1.5s is not a whole number of seconds, which VRRP version 2 requires; version 3 allows fractions`},
		{valid + ", advert_interval: 100ms", "", `vip[0].advert_interval: 100ms is out of range; must be between 1s and 4m15s`},
		{valid + ", advert_interval: 256s", "", `vip[0].advert_interval: 4m16s is out of range; must be between 1s and 4m15s`},
		{valid + ", version: 3, advert_interval: 15ms", "", `vip[0].advert_interval: 15ms is not a multiple of 10ms, which VRRP version 3 requires`},
		{valid + ", version: 3, advert_interval: 41s", "", `vip[0].advert_interval: 41s is out of range; must be between 10ms and 40.95s`},
		{valid + ", version: 3, password: x", "", `vip[0].password: VRRP version 3 does not support passwords; use peers, and a firewall that accepts IP protocol 112 only from them`},
		{valid + ", version: 3, password_file: testdata/secret", "", `vip[0].password: VRRP version 3 does not support passwords; use peers, and a firewall that accepts IP protocol 112 only from them`},
		{valid + ", password: hunter2hunter2", "", `vip[0].password: is longer than 8 bytes, the maximum in VRRP; keepalived uses the first 8 bytes of a longer password`},
		{valid + ", password: x, password_file: testdata/secret", "", `vip[0].password_file: cannot be combined with vip[0].password (line 4); remove one`},
		{valid + ", checksum: none", "", `vip[0].checksum: "none" is invalid; valid values: pseudo, plain`},
		{valid + ", checksum: plain", "", `vip[0].checksum: applies only to VRRP version 3 over IPv4; remove it`},
		{valid6 + ", checksum: plain", "", `vip[0].checksum: applies only to VRRP version 3 over IPv4; remove it`},

		{valid + ", source: 10.0.0.100", "", `vip[0].source: 10.0.0.100 is one of the virtual addresses; write the node's own address`},
		{valid + ", source: 224.0.0.1", "", `vip[0].source: 224.0.0.1 is not a usable unicast address; write an address in the interface's network`},
		{valid + ", source: 'fe80::1'", "", `vip[0].source: fe80::1 is not in the same address family as 10.0.0.100`},
		{valid6 + ", source: '2001:db8::1'", "", `vip[0].source: 2001:db8::1 is not a link-local address, which IPv6 multicast needs`},
		{valid6 + ", source: '2001:db8::1', peers: ['2001:db8::2']", "", ""},
		{valid + ", peers: ['', 10.0.0.100, 10.0.0.1, 10.0.0.1, 'fe80::1']", "", `vip[0].peers[0]: is missing; write an IP address
vip[0].peers[1]: 10.0.0.100 is one of the virtual addresses; write the node's own address
vip[0].peers[3]: 10.0.0.1 is a duplicate of vip[0].peers[2]; remove one
vip[0].peers[4]: fe80::1 is not in the same address family as 10.0.0.100`},

		{valid + ", priority: 0", "", `vip[0].priority: 0 is out of range; must be between 1 and 255`},
		{valid + ", priority: 255", "", ""},
		{valid + ", priority: 255, preempt: false, preempt_delay: 5s, prefer_local_master: 1", "",
			`vip[0].preempt: cannot be false with priority 255, which always takes the addresses at startup; use a priority of 254 or less
vip[0].preempt_delay: cannot be set with priority 255, which always takes the addresses at startup; use a priority of 254 or less
vip[0].prefer_local_master: cannot be set with priority 255, which is the maximum; use a lower priority`},
		{valid + ", preempt: false", "", ""},
		{valid + ", preempt: false, preempt_delay: 5s, prefer_local_master: 50", "",
			`vip[0].preempt_delay: has no effect with preempt: false; remove one
vip[0].prefer_local_master: has no effect with preempt: false, because the addresses then stay with their owner; remove one`},
		{valid + ", preempt_delay: 1001s", "", `vip[0].preempt_delay: 16m41s is out of range; must be between 0s and 16m40s`},
		{valid + ", prefer_local_master: 154", "", ""},
		{valid + ", prefer_local_master: 155", "", `vip[0].prefer_local_master: 155 plus priority 100 exceeds the maximum of 254; lower one`},
		{valid + ", prefer_local_master: 254", "", `vip[0].prefer_local_master: 254 is out of range; must be between 0 and 253`},

		{valid + ", notify_master: ['', x], notify_stop: ['']", "", `vip[0].notify_master: must begin with the program to run
vip[0].notify_stop: must begin with the program to run`},
		{valid + ", notify_fault: {}", "", `vip[0].notify_fault: must be a list`},
	} {
		text := withoutVIP + "vip:\n  - {" + c.first + "}\n"
		if c.second != "" {
			text += "  - {" + c.second + "}\n"
		}
		_, err := Parse([]byte(text), nil)
		got := ""
		if err != nil {
			got = strings.NewReplacer(" (line 4)\n", "\n", " (line 5)\n", "\n").Replace(err.Error() + "\n")
			got = strings.TrimSuffix(got, "\n")
		}
		if got != c.want {
			t.Errorf("%s\nerror:\n%s\nwant:\n%s", text, got, c.want)
		}
		if strings.Contains(got, "hunter") {
			t.Error("the error contains the password")
		}
	}
}
