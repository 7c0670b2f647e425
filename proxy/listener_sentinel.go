package proxy

import (
	"cmp"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"time"

	"holdfast/config"
	"holdfast/proxy/internal/endpoint"
)

// A listener with role: sentinel accepts and limits its clients like any other, but passes them to
// package endpoint instead of a loop.

// newEndpoint returns the Sentinel endpoint for lis. All listeners must have been created.
func (lis *listener) newEndpoint(cfg *config.Config) *endpoint.Server {
	master, replicas, sentinels := cfg.NamedBy(lis.index)
	all := lis.proxy.listeners
	ec := endpoint.Config{Master: lis.cfg.Master}
	ec.Topology = func(local netip.Addr) (t endpoint.Topology, err error) {
		if t.Master, err = all[master].announcedAddress(local); err != nil {
			return t, err
		}
		self, _ := lis.announcedAddress(local)
		t.Replicas, t.Sentinels = announcedAddresses(all, replicas, local, t.Master), announcedAddresses(all, sentinels, local, self)
		return t, nil
	}
	ec.OnProxyHeader = func(peer netip.AddrPort) { lis.recordBadHeader(peer, reasonUnexpectedHeader) }
	if lis.cfg.Password != "" {
		ec.CheckPassword = lis.checkPassword
	}
	return endpoint.New(ec)
}

// announcedAddresses returns the distinct addresses of the listeners with the given indexes,
// without except.
func announcedAddresses(all []*listener, indexes []int, local netip.Addr, except endpoint.Address) (list []endpoint.Address) {
	for _, i := range indexes {
		if a, err := all[i].announcedAddress(local); err == nil && a != except && !slices.Contains(list, a) {
			list = append(list, a)
		}
	}
	return list
}

// announcedAddress returns the address of lis for a client that is connected to the local address.
func (lis *listener) announcedAddress(local netip.Addr) (endpoint.Address, error) {
	address := lis.cfg.Address
	if bound := lis.lastBoundAddr.Load(); bound != nil {
		address = *bound
	}
	host, digits, _ := net.SplitHostPort(cmp.Or(lis.cfg.Announce, address))
	port, _ := strconv.Atoi(digits)
	if port == 0 {
		return endpoint.Address{}, fmt.Errorf("the listener %s has no port yet", lis.cfg.Address)
	}
	if host == "" || net.ParseIP(host).IsUnspecified() {
		host = local.String()
	}
	return endpoint.Address{Host: host, Port: strconv.Itoa(port)}, nil
}

// assignToEndpoint passes a client to the Sentinel endpoint.
func (lis *listener) assignToEndpoint(nc net.Conn, peer netip.AddrPort) {
	p := lis.proxy
	lis.unassigned.Add(-1)
	lis.endpoint.Add(nc, p.lastClientID.Add(1), peer, func() { p.clients.Add(-1) })
}

// closeEndpointClients closes the matching clients of all Sentinel endpoints, and returns their
// number.
func (p *Proxy) closeEndpointClients(match func(endpoint.Client) bool) (closed int) {
	for _, lis := range p.listeners {
		if lis.endpoint != nil {
			closed += lis.endpoint.CloseIf(match)
		}
	}
	return closed
}

// endpointClients returns the clients of all Sentinel endpoints.
func (p *Proxy) endpointClients(now time.Time) (all []ClientStats) {
	for _, lis := range p.listeners {
		if lis.endpoint == nil {
			continue
		}
		for _, c := range lis.endpoint.Clients() {
			state := "idle"
			if c.Subscribed {
				state = "listening"
			}
			all = append(all, ClientStats{
				ID: c.ID, Address: c.Peer.String(), Name: c.Name, Library: c.Library, Listener: lis.cfg.Address, Master: lis.cfg.Master, State: state,
				Since: c.Since, Idle: max(0, now.Sub(cmp.Or(c.LastCommand, c.Since)).Seconds()), Commands: c.Commands, BytesIn: c.BytesIn, BytesOut: c.BytesOut,
			})
		}
	}
	return all
}

// addEndpointStats adds the counters of the Sentinel endpoint to those of its listener.
func (lis *listener) addEndpointStats(st *ListenerStats) {
	es := lis.endpoint.Stats()
	st.Clients, st.Traffic = es.Clients, Traffic{Connections: es.Connections, Commands: es.Commands, BytesIn: es.BytesIn, BytesOut: es.BytesOut}
}
