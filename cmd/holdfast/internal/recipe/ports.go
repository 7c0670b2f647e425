package recipe

import (
	"errors"
	"net"
	"net/netip"
	"strconv"
	"syscall"

	"holdfast/config"
	"holdfast/internal/localaddr"
)

// A portPicker finds ports that neither this machine nor the configuration uses.
type portPicker struct {
	isFree   func(address string) bool
	reserved map[int]bool
}

const handoverPort = 9122

func newPortPicker(cfg *config.Config, c *cluster, isFree func(address string) bool) *portPicker {
	p := &portPicker{isFree: isFree, reserved: map[int]bool{handoverPort: true}}
	addresses := []string{cfg.Health.Address, cfg.Handover.Address}
	for _, l := range cfg.Listeners[1:] {
		addresses = append(addresses, l.Address)
	}
	for _, n := range append([]dataNode{c.master}, c.replicas...) {
		if host, _ := splitAddress(n.addr); isLocal(host) { // its port is free while it is stopped
			addresses = append(addresses, n.addr)
		}
	}
	for _, address := range addresses {
		_, port := splitAddress(address)
		p.reserved[port] = true
	}
	return p
}

// pick returns the first free address from port on, and reserves it.
func (p *portPicker) pick(host string, port int) string {
	for ; ; port++ {
		address := net.JoinHostPort(host, strconv.Itoa(port))
		if !p.reserved[port] && p.isFree(address) {
			p.reserved[port] = true
			return address
		}
	}
}

// after returns the next free address on the same host.
func (p *portPicker) after(address string) string {
	host, port := splitAddress(address)
	if port == 0 { // the system picks one
		return address
	}
	p.reserved[port] = true
	return p.pick(host, port)
}

// isFree is true for other errors than a port in use, because the address may be that of another machine.
func isFree(address string) bool {
	ln, err := net.Listen("tcp", address)
	if err == nil {
		ln.Close()
	}
	return !errors.Is(err, syscall.EADDRINUSE)
}

func splitAddress(address string) (host string, port int) {
	host, text, _ := net.SplitHostPort(address)
	port, _ = strconv.Atoi(text)
	return host, port
}

func isLocal(host string) bool {
	ip, err := netip.ParseAddr(host)
	return host == "localhost" || err == nil && (ip.IsLoopback() || localaddr.IsLocal(ip))
}

func isLoopback(address string) bool {
	host, _ := splitAddress(address)
	ip, err := netip.ParseAddr(host)
	return host == "localhost" || err == nil && ip.IsLoopback()
}
