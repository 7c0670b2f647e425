package doctor

import (
	"fmt"
	"net"
	"os"
	"slices"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/testkit/pki"
	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/respclient"
	"holdfast/internal/testkit/suite"
	"holdfast/sentinel"
)

// While holdfast is serving, a certificate expires and is then corrupted, the master reaches
// maxclients, and Sentinels misbehave.
func TestCertificateCapacityAndSentinelTroubles(t *testing.T) {
	suite.Slow(t)
	t.Parallel()
	d := deploy(t, redistest.Options{Replicas: 1, Sentinels: 4, DownAfter: 30 * time.Second}, "drain: {timeout: 0}")
	ca, err := pki.New(t.TempDir(), "ca")
	if err != nil {
		t.Fatal(err)
	}
	if err := ca.IssueUntil("server", time.Now().Add(-time.Minute)); err != nil {
		t.Fatal(err)
	}
	tlsListener := d.cfg.Listeners[0]
	tlsListener.Address, tlsListener.TLS = "127.0.0.1:0", config.ServerTLS{CertFile: ca.File("server.pem"), KeyFile: ca.File("server.key")}
	d.cfg.Listeners = append(d.cfg.Listeners, tlsListener)
	inst := d.startHoldfast()
	inst.waitForTrouble("certificate-expired", "TLS certificate expired")
	inst.waitForTrouble("sentinels-even", "4 Sentinels")
	if err := os.WriteFile(ca.File("server.pem"), []byte("half a certif"), 0o600); err != nil {
		t.Fatal(err)
	}
	inst.waitForTrouble("certificate-unusable", "the previous one stays in use")
	inst.exhaustMaxclients()

	// One Sentinel is pointed at another master, and two freeze.
	host, port, _ := net.SplitHostPort(inst.Nodes[1].Addr)
	inst.do(inst.Sentinels[:1], "SENTINEL", "REMOVE", "mymaster")
	inst.do(inst.Sentinels[:1], "SENTINEL", "MONITOR", "mymaster", host, port, "2")
	inst.waitForTrouble("sentinel-disagrees", inst.Nodes[1].Addr)
	for _, s := range inst.Sentinels[2:] {
		if err := s.Freeze(); err != nil {
			t.Fatal(err)
		}
	}
	inst.waitForTrouble("sentinels-missing", "a failover needs 3")
}

// exhaustMaxclients makes the master reject new connections twice: first before any client is
// served, then while some clients share a connection and others need a dedicated one.
func (inst *instance) exhaustMaxclients() {
	inst.Helper()
	admin := inst.connect(inst.Nodes[0].Addr)
	setMaxclients := func(clients string) {
		if got := <-admin("CONFIG SET maxclients " + clients); got != "+OK\r\n" {
			inst.Fatal(got)
		}
	}
	address := inst.proxy.Stats().Listeners[0].Address
	setMaxclients("1")
	pong := inst.connect(address)("PING")
	inst.waitForTrouble("clients-barred", "maxclients")
	setMaxclients("1000")
	if got := <-pong; got != "+PONG\r\n" {
		inst.Fatal(got)
	}
	setMaxclients("1")
	for range 4 { // more than the number of spare connections
		inst.connect(address)("BLPOP list 0")
	}
	inst.waitForTrouble("clients-unattached", "maxclients")
	setMaxclients("1000")
}

// connect dials address and returns a function that sends a command and delivers its reply on a
// channel.
func (inst *instance) connect(address string) func(command string) (reply <-chan string) {
	inst.Helper()
	c, err := respclient.Dial(address, 0)
	if err != nil {
		inst.Fatal(err)
	}
	inst.Cleanup(func() { c.Close() })
	return func(command string) <-chan string {
		fmt.Fprint(c, command+"\r\n")
		reply := make(chan string, 1)
		go func() {
			frame, _ := c.Frame()
			reply <- frame
		}()
		return reply
	}
}

// The Sentinels are reconfigured to monitor a Redis with unrelated data.
func TestUnrelatedMasterIsReportedAsLineageBroken(t *testing.T) {
	t.Parallel()
	inst := deploy(t, redistest.Options{Sentinels: 3, DownAfter: 30 * time.Second}).startHoldfast()
	other := redistest.New(t, redistest.Options{}).Nodes
	inst.do(inst.Nodes, "SET", "key", "ours")
	inst.do(other, "SET", "key", "theirs")
	host, port, _ := net.SplitHostPort(other[0].Addr)
	inst.do(inst.Sentinels, "SENTINEL", "REMOVE", "mymaster")
	inst.do(inst.Sentinels, "SENTINEL", "MONITOR", "mymaster", host, port, "2")
	inst.waitForTrouble("lineage-broken", other[0].Addr)
}

// Replicas and Sentinels are not reported while they switch to a new master.
func TestNoReplicaTroublesRightAfterFailover(t *testing.T) {
	t.Parallel()
	inst := deploy(t, redistest.Options{Replicas: 2, Sentinels: 3, DownAfter: 30 * time.Second, Args: []string{"--appendonly", "yes"}}).startHoldfast()
	inst.waitUntil(func(troubles []Trouble) bool { return len(troubles) == 0 }, "no troubles")
	inst.do(inst.Sentinels[:1], "SENTINEL", "FAILOVER", "mymaster")
	inst.waitUntil(func(troubles []Trouble) bool {
		for _, trouble := range troubles {
			if trouble.ID != "master-unserved" {
				t.Fatal(trouble)
			}
		}
		m := inst.group.Stats().Masters[0]
		for _, replica := range m.Replicas {
			if replica.Address == m.View.Master {
				t.Fatalf("%s is listed as its own replica", replica.Address)
			}
		}
		return m.Moves == 1 && slices.ContainsFunc(m.Replicas, func(r sentinel.Replica) bool { return r.LinkUp })
	}, "a replica to follow the new master")
}
