package doctor

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"holdfast/config"
	"holdfast/internal/localaddr"
	"holdfast/internal/nodeinfo"
	"holdfast/internal/plural"
	"holdfast/node"
)

const (
	defaultRedisPort = 6379
	maxBindAddrs     = 16 // CONFIG_BINDADDR_MAX in Redis
)

// nodeSockets is what a Redis node reports about its sockets.
type nodeSockets struct {
	addr    netip.AddrPort // where doctor has reached the node
	clients string         // CLIENT LIST; "" if it is not permitted
	// bind is nil if it is unknown, or if a port mapping leads to the node, so that its addresses are
	// not the machine's.
	bind []string

	clientsErr, bindErr error // why the node has not told
}

// checkBypass reports a Redis node that answers on a virtual address itself.
//
// Redis on 0.0.0.0 at another port than the listener's is a normal setup. It is reported only if
// applications are likely to use that port: it is Redis' default, or some do so now.
func (p *NodePoller) checkBypass(ctx context.Context, l *troubleList, cfg *config.Config, n Node) {
	virtual := virtualAddrs(cfg)
	if len(virtual) == 0 {
		return
	}
	sockets, err := p.querySockets(ctx, n)
	if n.wasQueried() {
		l.skipped.addError(n, aboutBypass, "CLIENT LIST", cmp.Or(err, sockets.clientsErr))
		l.skipped.addError(n, aboutBypass, "CONFIG GET", sockets.bindErr)
	}
	if err != nil {
		return
	}
	machine := localaddr.Read()
	isLocal := localaddr.IsLocal(sockets.addr.Addr())
	for _, ip := range virtual {
		at := netip.AddrPortFrom(ip, sockets.addr.Port())
		hasListener := slices.ContainsFunc(cfg.Listeners, func(listener config.Listener) bool {
			_, port, _ := net.SplitHostPort(listener.Address)
			return port == strconv.Itoa(int(at.Port())) && listensOn(listener.Address, ip)
		})
		var problem string
		switch clients := strings.Count(sockets.clients, " laddr="+at.String()+" "); {
		case clients > 0 && !hasListener:
			problem = fmt.Sprintf("has %s on the virtual address %s, where holdfast does not listen, and they can reach a replica when the address moves; add a listener on %[2]s", plural.Count(clients, "client"), at)
		case !isLocal || !sockets.answersAt(at, hasListener):
			continue
		case hasListener:
			problem = fmt.Sprintf("also listens on the virtual address %s, so holdfast cannot, and does not take the address; use exactly %[1]s as the listener's address", at)
		case at.Port() == defaultRedisPort:
			problem = fmt.Sprintf("also listens on the virtual address %s, where holdfast does not, so applications that use this port can reach a replica; add a listener on %[1]s", at)
		default:
			continue
		}
		t := l.add("vip-bypassed", n.Master, n.Address, "Redis %s %s, and bind Redis to its machine's own addresses, also in redis.conf; change the machine that has the virtual address last", n.Address, problem)
		// On the machine that has the address, the change would refuse the applications. In Redis 6.2,
		// setting bind for the first time also ends protected mode.
		hasAddress := slices.ContainsFunc(virtual, machine.Assigned)
		protected := n.AuthOptional && n.Settings["protected-mode"] == "yes"
		if bind := sockets.bindWithout(virtual, machine); isLocal && !hasAddress && !protected && len(bind) > 0 && len(bind) <= maxBindAddrs {
			suggestBind(t, cfg, n, bind)
		}
		return
	}
}

func (p *NodePoller) querySockets(ctx context.Context, n Node) (s nodeSockets, err error) {
	err = p.servers.WithConn(ctx, n.Address, p.logins[n.Master], p.timeout, func(c *node.Conn) error {
		s.addr, _ = netip.ParseAddrPort(c.RemoteAddr().String())
		replies, err := c.Pipeline(append([][]string{{"CLIENT", "LIST"}}, nodeinfo.ConfigCommands("bind")...)...)
		if err != nil {
			return err
		}
		s.clients, s.clientsErr = replies[0].Text()
		settings, err := nodeinfo.ReadConfig(replies[1])
		s.bindErr = err
		if bind, ok := settings["bind"]; ok && strings.Contains(s.clients, fmt.Sprintf(" addr=%s laddr=%s ", c.LocalAddr(), s.addr)) {
			if s.bind = strings.Fields(bind); len(s.bind) == 0 {
				s.bind = []string{"*", "-::*"} // the default, which Redis 6.2 shows as ""
			}
		}
		return nil
	})
	if node.Refused(err) { // without a login, only the node's address is known
		s.addr, err = netip.ParseAddrPort(resolveListenAddr(ctx, n.Address, p.timeout))
	}
	return s, err
}

// answersAt reports whether a node on this machine would accept clients at a virtual address. If its
// bind setting is unknown, the port is tried, unless a running holdfast could be the one to have it.
func (s nodeSockets) answersAt(at netip.AddrPort, hasListener bool) bool {
	if s.bind != nil {
		return slices.ContainsFunc(s.bind, func(entry string) bool { return bindCovers(entry, at.Addr()) })
	}
	return !hasListener && errors.Is(tryListen(at.String(), true), syscall.EADDRINUSE)
}

// bindWithout returns a bind setting that covers the same addresses of the machine as the node's,
// except the virtual ones. It returns nil if the node's setting is unknown.
func (s nodeSockets) bindWithout(virtual, machine []netip.Addr) []string {
	if s.bind == nil || slices.Contains(virtual, s.addr.Addr()) {
		return nil
	}
	var bind []string
	for _, entry := range s.bind {
		if !slices.ContainsFunc(virtual, func(ip netip.Addr) bool { return bindCovers(entry, ip) }) {
			bind = append(bind, entry)
			continue
		}
		for _, ip := range machine {
			switch {
			case !bindCovers(entry, ip) || slices.Contains(virtual, ip) || ip.IsLinkLocalUnicast():
			case ip == s.addr.Addr() || ip.Is4() && ip.IsLoopback():
				bind = append(bind, ip.String())
			default:
				bind = append(bind, "-"+ip.String()) // Redis starts even if this address is gone
			}
		}
	}
	// Redis 6.2 connects to its master from the first address.
	if i := slices.Index(bind, s.addr.Addr().String()); i > 0 {
		bind[0], bind[i] = bind[i], bind[0]
	}
	return bind
}

// bindCovers reports whether an entry of Redis' bind setting accepts clients on ip. Redis' IPv6
// sockets accept no IPv4 clients.
func bindCovers(entry string, ip netip.Addr) bool {
	switch entry = strings.TrimPrefix(entry, "-"); entry {
	case "*", "0.0.0.0":
		return ip.Is4()
	case "::*", "::":
		return ip.Is6()
	}
	addr, _ := netip.ParseAddr(entry)
	return addr == ip
}
