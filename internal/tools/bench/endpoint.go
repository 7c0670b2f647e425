//go:build linux

package main

import (
	"crypto/tls"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// masterName is the name under which the Sentinel monitors the testbed's Redis.
const masterName = "bench"

// endpoint is something that clients connect to: Redis itself, a proxy in front of it, or the floor
// server.
type endpoint struct {
	name        string
	binary      string   // looked up in PATH; empty for a direct connection to Redis
	versionArgs []string // arguments that print the version; nil if there is none to report
	// setup writes the proxy's configuration to dir and returns its arguments. The proxy listens on
	// i.port and i.tlsPort, and serves metrics on i.metricsPort.
	setup         func(r *testbed, i *instance, dir string) ([]string, error)
	skipRules     []func(c class) string // each returns a reason to skip a class, or ""
	waitReplicas  int                    // see class.waitReplicas
	constantReply bool                   // see class.constantReply
	samplesKeys   bool                   // as for holdfast top --keys
	isHoldfast    bool                   // reports its allocations in /metrics
}

// Names of the endpoints that ratios and targets refer to.
const (
	epDirect    = "direct"
	epShared    = "holdfast-shared"
	epBefore    = "holdfast-before"
	epDedicated = "holdfast-dedicated"
	epKeys      = "holdfast-keys"
	epReplicas  = "holdfast-replicas"
	epStrong    = "holdfast-strong"
	epAck1      = "holdfast-ack1"
	epAck2      = "holdfast-ack2"
	epWait1     = "direct-wait1"
	epHAProxy1  = "haproxy-1t"
	epTwemproxy = "nutcracker"
	epFloor     = "floor"

	epBeforeDedicated = "holdfast-before-dedicated"
)

// allEndpoints returns every endpoint, in table column order. binary is the path of holdfast,
// beforeBinary that of an optional second holdfast to compare with, and self that of this program.
func allEndpoints(binary, beforeBinary, self string) []endpoint {
	type skipRules = []func(class) string
	all := []endpoint{
		{name: epDirect, skipRules: skipRules{noDistantTLS}},
		{name: epShared, binary: binary, versionArgs: []string{"version"}, setup: holdfastSetup("shared"), isHoldfast: true},
		{name: epDedicated, binary: binary, versionArgs: []string{"version"}, setup: holdfastSetup("dedicated"), skipRules: skipRules{needsTwoFDsPerClient}, isHoldfast: true},
		{name: epKeys, binary: binary, versionArgs: []string{"version"}, setup: holdfastSetup("shared"), skipRules: skipRules{keySamplingClassesOnly}, samplesKeys: true, isHoldfast: true},
		{name: epReplicas, binary: binary, versionArgs: []string{"version"}, setup: holdfastSetup("shared, reads: replicas"), skipRules: skipRules{skipReasonWithoutReplicas}, isHoldfast: true},
		{name: epStrong, binary: binary, versionArgs: []string{"version"}, setup: holdfastSetup("shared, reads: replicas, consistency: strong"), skipRules: skipRules{skipReasonWithoutReplicas}, isHoldfast: true},
		{name: epAck1, binary: binary, versionArgs: []string{"version"}, setup: holdfastSetup("shared, acknowledge: 1"), skipRules: skipRules{replicatedWritesOnly}, isHoldfast: true},
		{name: epAck2, binary: binary, versionArgs: []string{"version"}, setup: holdfastSetup("shared, acknowledge: 2"), skipRules: skipRules{replicatedWritesOnly}, isHoldfast: true},
		{name: epWait1, waitReplicas: 1, skipRules: skipRules{replicatedWritesOnly}},
		{name: "direct-wait2", waitReplicas: 2, skipRules: skipRules{replicatedWritesOnly}},
		{name: epHAProxy1, binary: "haproxy", versionArgs: []string{"-v"}, setup: haproxySetup(1, masterPorts), skipRules: skipRules{needsTwoFDsPerClient}},
		{name: "haproxy-2t", binary: "haproxy", versionArgs: []string{"-v"}, setup: haproxySetup(2, masterPorts), skipRules: skipRules{needsTwoFDsPerClient}},
		{name: "haproxy-replicas", binary: "haproxy", versionArgs: []string{"-v"}, setup: haproxySetup(1, replicaPorts), skipRules: skipRules{needsTwoFDsPerClient, skipReasonWithoutReplicas, readsOnly}},
		{name: epTwemproxy, binary: "nutcracker", versionArgs: []string{"-V"}, setup: twemproxySetup, skipRules: skipRules{dataCommandsOnly, noTLS}},
		{name: epFloor, binary: self, setup: floorSetup, skipRules: skipRules{smallValuesOnly, noTLS, noDistance}, constantReply: true},
	}
	if beforeBinary != "" {
		all = slices.Insert(all, 2, endpoint{name: epBefore, binary: beforeBinary, versionArgs: []string{"version"}, setup: holdfastSetup("shared"), isHoldfast: true},
			endpoint{name: epBeforeDedicated, binary: beforeBinary, versionArgs: []string{"version"}, setup: holdfastSetup("dedicated"), skipRules: skipRules{needsTwoFDsPerClient}, isHoldfast: true})
	}
	return all
}

// needsTwoFDsPerClient is the skip rule for proxies that open one Redis connection per client. It
// skips classes that would exceed the descriptor limit.
func needsTwoFDsPerClient(c class) string {
	var limit unix.Rlimit
	need := 2*uint64(c.idleConns+c.conns) + 1000
	if unix.Getrlimit(unix.RLIMIT_NOFILE, &limit) == nil && limit.Cur < need {
		return fmt.Sprintf("needs two descriptors per client, %d in total, but the limit is %d", need, limit.Cur)
	}
	return ""
}

func dataCommandsOnly(c class) string {
	switch {
	case c.command == mixedCommands || c.sends(transactionCommand):
		return "does not support transactions or blocking commands"
	case c.command == loginCommands:
		return "does not support users or SELECT"
	case c.useGoRedis || c.useBullMQ:
		return "does not support HELLO"
	}
	return ""
}

func smallValuesOnly(c class) string {
	if c.command != "GET" && c.command != "SET" || c.useGoRedis || c.valueSize != smallValueSize || c.writePercent > 0 {
		return "only replies with one small constant value"
	}
	return ""
}

func skipReasonWithoutReplicas(c class) string {
	if !c.withReplicas {
		return "the class has no replicas to read from"
	}
	return ""
}

func readsOnly(c class) string {
	if c.command == "SET" || c.writePercent > 0 {
		return "replicas reject writes"
	}
	return ""
}

func replicatedWritesOnly(c class) string {
	if !c.withReplicas || c.command != "SET" {
		return "only applies to write-only classes with replicas"
	}
	return ""
}

func noTLS(c class) string {
	if c.tls {
		return "does not support TLS"
	}
	return ""
}

func noDistance(c class) string {
	if c.distance > 0 {
		return "has no master that could be far away"
	}
	return ""
}

func noDistantTLS(c class) string {
	if c.tls && c.distance > 0 {
		return "Redis' TLS port is not behind the relay"
	}
	return ""
}

// selectEndpoints returns the endpoints named in a comma-separated list. An empty list selects all
// whose binary is installed; skipped has a message for each of the others.
func selectEndpoints(all []endpoint, list string) (selected []endpoint, skipped []string, err error) {
	named := strings.Split(list, ",")
	for _, name := range named {
		if list != "" && !slices.ContainsFunc(all, func(e endpoint) bool { return e.name == name }) {
			return nil, nil, fmt.Errorf("unknown endpoint %q; valid endpoints: %s", name, endpointNames(all))
		}
	}
	for _, e := range all {
		if list != "" && !slices.Contains(named, e.name) {
			continue
		}
		if e.binary != "" {
			if _, err := exec.LookPath(e.binary); err != nil {
				if list != "" {
					return nil, nil, fmt.Errorf("%s: %w", e.name, err)
				}
				skipped = append(skipped, fmt.Sprintf("%s skipped: %v", e.name, err))
				continue
			}
		}
		selected = append(selected, e)
	}
	return selected, skipped, nil
}

func endpointNames(all []endpoint) string {
	names := make([]string, len(all))
	for i, e := range all {
		names[i] = e.name
	}
	return strings.Join(names, ", ")
}

func masterPorts(bed *testbed) []int  { return []int{bed.masterPort} }
func replicaPorts(bed *testbed) []int { return bed.replicaPorts }

// haproxySetup configures HAProxy as a round-robin TCP proxy. The timeouts are long so that idle
// connections stay open.
func haproxySetup(threads int, ports func(*testbed) []int) func(*testbed, *instance, string) ([]string, error) {
	return func(bed *testbed, i *instance, dir string) ([]string, error) {
		var servers strings.Builder
		for n, port := range ports(bed) {
			fmt.Fprintf(&servers, "  server redis%d 127.0.0.1:%d\n", n, port)
		}
		path, err := writeFile(dir, "haproxy.cfg", `global
  nbthread %d
  maxconn 20000
  no strict-limits
  ssl-default-bind-options ssl-min-ver TLSv1.3
  ssl-default-bind-ciphersuites %s
defaults
  mode tcp
  maxconn 20000
  timeout connect 10s
  timeout client 1h
  timeout server 1h
frontend redis
  bind 127.0.0.1:%d backlog 4096
  bind 127.0.0.1:%d backlog 4096 ssl crt %s
  default_backend redis
backend redis
  balance roundrobin
%s`, threads, tls.CipherSuiteName(tlsCipher), i.port, i.tlsPort, bed.certs.combined, &servers)
		return []string{"-db", "-f", path}, err
	}
}

// twemproxySetup configures twemproxy (nutcracker). By default it multiplexes all clients over one
// connection.
func twemproxySetup(bed *testbed, i *instance, dir string) ([]string, error) {
	path, err := writeFile(dir, "nutcracker.yml", `bench:
  listen: 127.0.0.1:%d
  redis: true
  hash: fnv1a_64
  distribution: modula
  backlog: 4096
  preconnect: true
  servers:
   - 127.0.0.1:%d:1
`, i.port, bed.masterPort)
	return []string{"-c", path, "-a", "127.0.0.1", "-s", fmt.Sprint(i.metricsPort), "-p", filepath.Join(dir, "nutcracker.pid")}, err
}

// holdfastSetup configures holdfast to use the testbed's Sentinel. Only the client limit differs
// from the defaults.
func holdfastSetup(mode string) func(*testbed, *instance, string) ([]string, error) {
	return func(bed *testbed, i *instance, dir string) ([]string, error) {
		path, err := writeFile(dir, "holdfast.yaml", `sentinel:
  addresses: ["127.0.0.1:%d"]
listeners:
  - {address: "127.0.0.1:%d", master: %s, mode: %s}
  - {address: "127.0.0.1:%d", master: %s, mode: %s, tls: {cert_file: "%s", key_file: "%s"}}
limits:
  max_clients: 16000
health:
  address: "127.0.0.1:%d"
`, bed.sentinelPort, i.port, masterName, mode,
			i.tlsPort, masterName, mode, bed.certs.cert, bed.certs.key, i.metricsPort)
		return []string{"run", "-c", path}, err
	}
}

func floorSetup(_ *testbed, i *instance, _ string) ([]string, error) {
	return []string{"-floor", fmt.Sprint(i.port)}, nil
}

func writeFile(dir, name, format string, args ...any) (string, error) {
	path := filepath.Join(dir, name)
	return path, os.WriteFile(path, fmt.Appendf(nil, format, args...), 0o600)
}
