package main

import (
	"fmt"
	"net"
	"strings"
	"syscall"
	"testing"

	"holdfast/internal/testkit/pki"
	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/respclient"
)

// Each reload removes one client of the first process from networks.
func TestReloadAppliesNetworksToAllClients(t *testing.T) {
	ca, err := pki.New(t.TempDir(), "ca")
	if err == nil {
		err = ca.Issue("server")
	}
	if err != nil {
		t.Fatal(err)
	}
	servers := startCluster(t, redistest.Options{})
	for name, key := range map[string]string{
		"staying": "mode: tunnel",
		"relayed": fmt.Sprintf("tls: {cert_file: %q, key_file: %q}", ca.File("server.pem"), ca.File("server.key")),
	} {
		t.Run(name, func(t *testing.T) {
			address, ips := freeAddr(t), []string{"127.0.0.2", "127.0.0.3", "127.0.0.4", "127.0.0.5"}
			p := startWithListener(t, servers, fmt.Sprintf("master: mymaster}, {address: %q, master: mymaster, %s, networks: [%s]", address, key, strings.Join(ips, ", ")), "")
			var clients []*client
			for _, ip := range ips {
				nc, err := (&net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(ip)}}).Dial("tcp", address)
				if err != nil {
					t.Fatal(err)
				}
				t.Cleanup(func() { nc.Close() })
				c := &client{respclient.New(nc, testTimeout)}
				if name == "relayed" {
					c = c.withTLS(ca)
				}
				c.expect(t, "PING", "+PONG")
				clients = append(clients, c)
			}
			for i, ip := range ips[:3] {
				p.editConfig(t, func(text string) string { return strings.Replace(text, ip+", ", "", 1) })
				p.signal(t, syscall.SIGHUP)
				p.log.awaitAfter(t, i, "handed over clients to the new process")
				clients[i].wantClosed(t)
				for _, c := range clients[i+1:] {
					c.expect(t, "PING", "+PONG")
				}
			}
		})
	}
}
