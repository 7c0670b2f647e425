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

// localSettings may have the value "local", which allows something to clients on loopback only.
var localSettings = []string{"enable-debug-command", "enable-module-command", "enable-protected-configs"}

// openListeners reports listeners that can be reached from the network and used without a login.
func (s Snapshot) openListeners(l *list) {
	for i, on := range s.Listeners[:min(len(s.Listeners), len(s.Proxy.Listeners))] {
		bound := s.Proxy.Listeners[i]
		if s.wouldBind != nil {
			bound.Address = s.wouldBind[i]
		}
		at, err := netip.ParseAddrPort(bound.Address)
		if !bound.Bound || err != nil || at.Addr().IsLoopback() || checksClients(on) {
			continue
		}
		nodes := s.serving(on)
		why, remedy := "it has trust: true", "replace trust with a password"
		if !on.Trust {
			if nodes = slices.DeleteFunc(nodes, func(n Node) bool { return !n.Open }); len(nodes) == 0 {
				continue
			}
			why, remedy = "the default user of "+nodes[0].Address+" needs no password", "set a password in Redis"
			if on.Mode != config.Tunnel {
				remedy += " or for the listener"
			}
		}
		where := ""
		if at.Addr() == netip.IPv6Unspecified() {
			where = " on all addresses, IPv4 and IPv6"
		}
		l.say("listener-open", on.Master, on.Address, "listener %s is reachable from the network%s, and nobody has to log in, because %s%s: %s, require client certificates (tls.client_ca_file), or listen on 127.0.0.1",
			on.Address, where, why, defeated(nodes), remedy)
	}
}

// checksClients reports whether the listener itself requires a password or a certificate.
func checksClients(on config.Listener) bool {
	return on.Password != "" || on.PasswordFile != "" || on.TLS.On() && on.TLS.ClientCAFile != ""
}

// serving returns the nodes that decide whether a listener's clients are admitted.
func (s Snapshot) serving(on config.Listener) (nodes []Node) {
	for _, m := range s.Sentinel.Masters {
		for _, n := range s.Nodes {
			if m.View.Name == on.Master && n.Master == on.Master && (n.Address == m.View.Master) != (on.Role == config.ByReplicas) {
				nodes = append(nodes, n)
			}
		}
	}
	return nodes
}

// defeated names what a node restricts to local clients, and holdfast passes on to all of its own.
func defeated(nodes []Node) string {
	for _, n := range nodes {
		var all []string
		switch mode, known := n.Settings["protected-mode"]; {
		case n.Open && mode == "yes":
			all = append(all, "Redis' protected mode")
		case n.Open && !known:
			all = append(all, "Redis' protected mode (if it is on)")
		}
		for _, name := range localSettings {
			if n.Settings[name] == "local" {
				all = append(all, name+" local")
			}
		}
		if n.Local && len(all) > 0 {
			return fmt.Sprintf("; holdfast reaches %s over loopback, so every client counts as local there, which defeats %s", n.Address, strings.Join(all, ", "))
		}
	}
	return ""
}

// defaultIsOpen reports whether ACL LIST lets the default user run any command without a password.
func defaultIsOpen(list []string) bool {
	return slices.ContainsFunc(list, func(line string) bool {
		rules := strings.Fields(line)
		return strings.HasPrefix(line, "user default ") && slices.Contains(rules, "on") && slices.Contains(rules, "nopass") &&
			slices.ContainsFunc(rules, func(rule string) bool { return strings.HasPrefix(strings.TrimPrefix(rule, "("), "+") })
	})
}

// tryWithoutLogin finds out whether a node whose ACL LIST cannot be read serves a client without a
// login. RESET drops a login that the node derives from holdfast's TLS certificate.
func (r *Rounds) tryWithoutLogin(ctx context.Context, addr string) (open, local bool) {
	_ = r.nodes.Visit(ctx, addr, config.Login{}, r.limit, func(c *node.Conn) error {
		replies, err := c.AskAll([]string{"RESET"}, []string{"PING"}, []string{"EXISTS", "holdfast"})
		open = err == nil && (replies[1].Err() == nil || replies[2].Err() == nil)
		local = overLoopback(c)
		return err
	})
	return open, local
}

// overLoopback reports whether the node sees this connection as a local one.
func overLoopback(c *node.Conn) bool {
	from, ok := c.LocalAddr().(*net.TCPAddr)
	return ok && from.IP.IsLoopback()
}

// resolved returns the address that a listener would be bound to, as net.Listen chooses it.
func resolved(ctx context.Context, address string, limit time.Duration) string {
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
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	ips, _ := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	if len(ips) == 0 {
		return address
	}
	first := max(0, slices.IndexFunc(ips, func(ip netip.Addr) bool { return ip.Unmap().Is4() }))
	return net.JoinHostPort(ips[first].Unmap().String(), port)
}
