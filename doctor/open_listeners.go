package doctor

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"holdfast/config"
	"holdfast/node"
)

// localSettings are the settings whose value "local" restricts a feature to loopback clients.
var localSettings = []string{"enable-debug-command", "enable-module-command", "enable-protected-configs"}

// checkOpenListeners reports listeners that are reachable from the network and need no
// authentication. A Sentinel endpoint is exempt, because it reveals only addresses.
func (s Snapshot) checkOpenListeners(l *troubleList) {
	for i, listener := range s.Listeners[:min(len(s.Listeners), len(s.Proxy.Listeners))] {
		bound := s.Proxy.Listeners[i]
		if s.resolvedAddrs != nil {
			bound.Address = s.resolvedAddrs[i]
		}
		addr, err := netip.ParseAddrPort(bound.Address)
		if !bound.Bound || err != nil || addr.Addr().IsLoopback() || listener.Role == config.RoleSentinel || authenticatesClients(listener) || restrictsNetworks(listener) {
			continue
		}
		nodes := s.servingNodes(listener)
		reason, remedy := "it has trust: true", "replace trust with a password"
		if !listener.Trust {
			if nodes = slices.DeleteFunc(nodes, func(n Node) bool { return !n.AuthOptional }); len(nodes) == 0 {
				continue
			}
			reason, remedy = "the default user of "+nodes[0].Address+" needs no password", "set a password in Redis"
			if listener.Mode != config.Tunnel {
				remedy += " or for the listener"
			}
		}
		where := ""
		if addr.Addr() == netip.IPv6Unspecified() {
			where = " (all addresses, IPv4 and IPv6)"
		}
		restrict := "admit only some addresses (networks)"
		if listener.ProxyProtocol.ContainsAll() {
			restrict += " and list only the load balancers in proxy_protocol"
		}
		l.add("listener-open", listener.Master, listener.Address, "listener %s is reachable from the network%s and requires no login, because %s%s; %s, require client certificates (tls.client_ca_file), %s, or listen on 127.0.0.1",
			listener.Address, where, reason, bypassedProtections(nodes), remedy, restrict)
	}
}

// authenticatesClients reports whether the listener itself requires a password or a client
// certificate.
func authenticatesClients(listener config.Listener) bool {
	return listener.Password != "" || listener.PasswordFile != "" || listener.TLS.On() && listener.TLS.ClientCAFile != ""
}

// restrictsNetworks reports whether the listener admits only some addresses. A client that may send
// a PROXY header can claim any address.
func restrictsNetworks(listener config.Listener) bool {
	return len(listener.Networks) > 0 && !listener.Networks.ContainsAll() && !listener.ProxyProtocol.ContainsAll()
}

// servingNodes returns the nodes that serve, and therefore authenticate, the listener's clients.
func (s Snapshot) servingNodes(listener config.Listener) (nodes []Node) {
	for _, m := range s.Sentinel.Masters {
		for _, n := range s.Nodes {
			if m.View.Name == listener.Master && n.Master == listener.Master && (n.Address == m.View.Master) != (listener.Role == config.RoleReplica) {
				nodes = append(nodes, n)
			}
		}
	}
	return nodes
}

// bypassedProtections describes the features that a node restricts to local clients, but that all
// of holdfast's clients get because holdfast connects over loopback. It returns "" if there are
// none.
func bypassedProtections(nodes []Node) string {
	for _, n := range nodes {
		var protections []string
		switch mode, known := n.Settings["protected-mode"]; {
		case n.AuthOptional && mode == "yes":
			protections = append(protections, "Redis' protected mode")
		case n.AuthOptional && !known:
			protections = append(protections, "Redis' protected mode (if it is on)")
		}
		for _, name := range localSettings {
			if n.Settings[name] == "local" {
				protections = append(protections, name+" local")
			}
		}
		if n.ViaLoopback && len(protections) > 0 {
			return fmt.Sprintf("; holdfast connects to %s over loopback, so Redis treats every client as local, which bypasses %s", n.Address, strings.Join(protections, ", "))
		}
	}
	return ""
}

// defaultUserIsOpen reports whether, according to ACL LIST, the default user can run some command
// without a password.
func defaultUserIsOpen(aclRules []string) bool {
	return slices.ContainsFunc(aclRules, func(line string) bool {
		rules := strings.Fields(line)
		return strings.HasPrefix(line, "user default ") && slices.Contains(rules, "on") && slices.Contains(rules, "nopass") &&
			slices.ContainsFunc(rules, func(rule string) bool { return strings.HasPrefix(strings.TrimPrefix(rule, "("), "+") })
	})
}

// tryWithoutLogin checks whether a node serves unauthenticated clients, for use when its ACL LIST
// cannot be read. RESET drops any login that the node derived from holdfast's TLS certificate.
func (p *NodePoller) tryWithoutLogin(ctx context.Context, addr string) (open, viaLoopback bool) {
	_ = p.servers.WithConn(ctx, addr, config.Login{}, p.timeout, func(c *node.Conn) error {
		replies, err := c.Pipeline([]string{"RESET"}, []string{"PING"}, []string{"EXISTS", "holdfast"})
		open = err == nil && (replies[1].Err() == nil || replies[2].Err() == nil)
		viaLoopback = isLoopbackConn(c)
		return err
	})
	return open, viaLoopback
}

// isLoopbackConn reports whether the node sees c as a local connection.
func isLoopbackConn(c *node.Conn) bool {
	from, ok := c.LocalAddr().(*net.TCPAddr)
	return ok && from.IP.IsLoopback()
}

// resolveListenAddr returns the address that net.Listen would bind for address.
func resolveListenAddr(ctx context.Context, address string, timeout time.Duration) string {
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		return address
	}
	ip, err := netip.ParseAddr(host)
	switch {
	case host == "" || ip.IsUnspecified():
		return net.JoinHostPort("::", port)
	case err == nil:
		return address
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	ips, _ := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	if len(ips) == 0 {
		return address
	}
	first := max(0, slices.IndexFunc(ips, func(ip netip.Addr) bool { return ip.Unmap().Is4() }))
	return net.JoinHostPort(ips[first].Unmap().String(), port)
}
