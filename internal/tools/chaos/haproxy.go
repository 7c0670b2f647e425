package chaos

import (
	"context"
	"fmt"
	"io"
	"net"
	"strings"

	"holdfast/internal/testkit/rig"
)

const haproxyDefaults = `global
  nbthread 1
defaults
  mode tcp
  timeout connect 1s
  timeout client 1h
  timeout server 1h
  timeout check 1s
`

// HAProxy runs haproxy in its simplest configuration for Redis. It checks every node
// for role:master twice a second, and closes the sessions of a node that fails the check.
func HAProxy(_ context.Context, env *Env, log io.Writer) (*RunningEndpoint, error) {
	var addr string
	if err := rig.FreeAddrs(env.Endpoint(), &addr); err != nil {
		return nil, err
	}
	conf := haproxyDefaults + fmt.Sprintf(`frontend clients
  bind %s
  default_backend redis
backend redis
  option tcp-check
  tcp-check connect
  tcp-check send "info replication\r\n"
  tcp-check expect string role:master
`, addr)
	for _, n := range env.Nodes {
		conf += fmt.Sprintf("  server %s %s check inter 500ms fall 1 rise 1 on-marked-down shutdown-sessions\n", n.Name, n.Addr)
	}
	return startProcess(env.Endpoint(), addr, conf, log, "haproxy", "-db", "-f")
}

// HAProxyMajority runs haproxy so that a node gets traffic only while it reports
// role:master and a majority of the Sentinels names it. Otherwise its sessions are closed.
// Both conditions are checked five times a second.
func HAProxyMajority(_ context.Context, env *Env, log io.Writer) (*RunningEndpoint, error) {
	var addr, votesAddr string
	if err := rig.FreeAddrs(env.Endpoint(), &addr, &votesAddr); err != nil {
		return nil, err
	}
	votesHost, votesPort, err := net.SplitHostPort(votesAddr)
	if err != nil {
		return nil, err
	}
	const check = "check inter 200ms fall 1 rise 1"
	var backends, votes, routes strings.Builder
	for i, n := range env.Nodes {
		// The servers of this backend that are up are the Sentinels that name the node.
		// Every node has a port of its own, so the port identifies it.
		_, port, err := net.SplitHostPort(n.Addr)
		if err != nil {
			return nil, err
		}
		fmt.Fprintf(&backends, `backend votes%d
  option tcp-check
  tcp-check send "SENTINEL get-master-addr-by-name %s\r\n"
  tcp-check expect string %s
`, i, env.MasterName(), port)
		for _, sentinel := range env.Sentinels {
			fmt.Fprintf(&backends, "  server %s %s %s\n", sentinel.Name, sentinel.Addr, check)
		}
		// A health check cannot read nbsrv, so it asks an HTTP frontend that can. Only a
		// failed check closes sessions.
		fmt.Fprintf(&votes, "  http-request return status 200 if { path /%d } { nbsrv(votes%[1]d) gt %d }\n", i, len(env.Sentinels)/2)
		fmt.Fprintf(&backends, `backend node%d
  option tcp-check
  tcp-check connect
  tcp-check send "INFO replication\r\n"
  tcp-check expect string role:master
  tcp-check connect addr %s port %s
  tcp-check send "GET /%[1]d HTTP/1.0\r\n\r\n"
  tcp-check expect string 200
  server %[4]s %s %s on-marked-down shutdown-sessions
`, i, votesHost, votesPort, n.Name, n.Addr, check)
		fmt.Fprintf(&routes, "  use_backend node%d if { nbsrv(node%[1]d) ge 1 }\n", i)
	}
	conf := haproxyDefaults + backends.String() + fmt.Sprintf(`frontend votes
  mode http
  bind %s
%s  http-request return status 503
frontend clients
  bind %s
%s`, votesAddr, &votes, addr, &routes)
	return startProcess(env.Endpoint(), addr, conf, log, "haproxy", "-db", "-f")
}
