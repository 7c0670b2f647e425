package doctor

import (
	"fmt"
	"net"
	"os"
	"slices"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/pki"
	"holdfast/internal/redistest"
	"holdfast/internal/respclient"
	"holdfast/sentinel"
)

// Faults that come while holdfast serves: of a certificate, of Sentinels, and a master that takes
// no more clients.
func TestStrained(t *testing.T) {
	t.Parallel()
	d := deploy(t, redistest.Options{Replicas: 1, Sentinels: 4, DownAfter: 30 * time.Second}, "drain: {timeout: 0}")
	ca, err := pki.New(t.TempDir(), "ca")
	if err != nil {
		t.Fatal(err)
	}
	if err := ca.IssueUntil("server", time.Now().Add(-time.Minute)); err != nil {
		t.Fatal(err)
	}
	secure := d.cfg.Listeners[0]
	secure.Address, secure.TLS = "127.0.0.1:0", config.ServerTLS{CertFile: ca.File("server.pem"), KeyFile: ca.File("server.key")}
	d.cfg.Listeners = append(d.cfg.Listeners, secure)
	r := d.run()
	r.tells("certificate-expired", "TLS certificate expired")
	r.tells("sentinels-even", "4 Sentinels")
	if err := os.WriteFile(ca.File("server.pem"), []byte("half a certif"), 0o600); err != nil {
		t.Fatal(err)
	}
	r.tells("certificate-unusable", "the previous one stays in use")
	r.crowd()

	// One Sentinel is told of another master, and two hang.
	host, port, _ := net.SplitHostPort(r.Nodes[1].Addr)
	r.do(r.Sentinels[:1], "SENTINEL", "REMOVE", "mymaster")
	r.do(r.Sentinels[:1], "SENTINEL", "MONITOR", "mymaster", host, port, "2")
	r.tells("sentinel-disagrees", r.Nodes[1].Addr)
	for _, s := range r.Sentinels[2:] {
		if err := s.Freeze(); err != nil {
			t.Fatal(err)
		}
	}
	r.tells("sentinels-missing", "a failover needs 3")
}

// crowd has the master take no more clients than it has: first before any of holdfast's is
// served, then when some share a connection and others want their own.
func (r *running) crowd() {
	r.Helper()
	admin := r.connect(r.Nodes[0].Addr)
	most := func(clients string) {
		if got := <-admin("CONFIG SET maxclients " + clients); got != "+OK\r\n" {
			r.Fatal(got)
		}
	}
	address := r.proxy.Stats().Listeners[0].Address
	most("1")
	pong := r.connect(address)("PING")
	r.tells("clients-barred", "maxclients")
	most("1000")
	if got := <-pong; got != "+PONG\r\n" {
		r.Fatal(got)
	}
	most("1")
	for range 4 { // more than there are spare connections
		r.connect(address)("BLPOP list 0")
	}
	r.tells("clients-unattached", "maxclients")
	most("1000")
}

// connect returns a function that sends a command and later returns the reply.
func (r *running) connect(address string) func(command string) (reply <-chan string) {
	r.Helper()
	c, err := respclient.Dial(address, 0)
	if err != nil {
		r.Fatal(err)
	}
	r.Cleanup(func() { c.Close() })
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

// The Sentinels are told to watch a Redis with other data.
func TestOtherData(t *testing.T) {
	t.Parallel()
	r := deploy(t, redistest.Options{Sentinels: 3, DownAfter: 30 * time.Second}).run()
	other := redistest.New(t, redistest.Options{}).Nodes
	r.do(r.Nodes, "SET", "key", "ours")
	r.do(other, "SET", "key", "theirs")
	host, port, _ := net.SplitHostPort(other[0].Addr)
	r.do(r.Sentinels, "SENTINEL", "REMOVE", "mymaster")
	r.do(r.Sentinels, "SENTINEL", "MONITOR", "mymaster", host, port, "2")
	r.tells("lineage-broken", other[0].Addr)
}

// While replicas and Sentinels turn to a new master, there is nothing to tell of them.
func TestReplicasAreGivenTimeAfterAFailover(t *testing.T) {
	t.Parallel()
	r := deploy(t, redistest.Options{Replicas: 2, Sentinels: 3, Args: []string{"--appendonly", "yes"}}).run()
	r.told(func(all []Trouble) bool { return len(all) == 0 }, "that all is well")
	r.do(r.Sentinels[:1], "SENTINEL", "FAILOVER", "mymaster")
	r.told(func(all []Trouble) bool {
		for _, trouble := range all {
			if trouble.ID != "master-unserved" {
				t.Fatal(trouble)
			}
		}
		m := r.group.Stats().Masters[0]
		for _, replica := range m.Replicas {
			if replica.Address == m.View.Master {
				t.Fatalf("%s is said to be a replica of its own", replica.Address)
			}
		}
		return m.Moves == 1 && slices.ContainsFunc(m.Replicas, func(r sentinel.Replica) bool { return r.LinkUp })
	}, "that a replica follows the new master")
}
