package main

import (
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/rs/zerolog"
	"golang.org/x/net/dns/dnsmessage"

	"holdfast/config"
	"holdfast/health"
	"holdfast/internal/testkit/pki"
	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/respclient"
	"holdfast/internal/testkit/rig"
	"holdfast/internal/testkit/suite"
	"holdfast/sentinel"
)

// installFakeResolver makes this process resolve every name that is not in the hosts file to
// 127.0.0.host.
func installFakeResolver(t *testing.T, host *atomic.Int32) {
	serveDNS := func(c net.Conn) {
		defer c.Close()
		var length uint16
		if binary.Read(c, binary.BigEndian, &length) != nil {
			return
		}
		query := make([]byte, length)
		var m dnsmessage.Message
		if _, err := io.ReadFull(c, query); err != nil || m.Unpack(query) != nil {
			return
		}
		m.Response, m.Authoritative, m.Additionals = true, true, nil
		if q := m.Questions[0]; q.Type == dnsmessage.TypeA {
			m.Answers = []dnsmessage.Resource{{
				Header: dnsmessage.ResourceHeader{Name: q.Name, Class: q.Class},
				Body:   &dnsmessage.AResource{A: [4]byte{127, 0, 0, byte(host.Load())}},
			}}
		}
		if reply, err := m.Pack(); err == nil {
			c.Write(append(binary.BigEndian.AppendUint16(nil, uint16(len(reply))), reply...))
		}
	}
	before := net.DefaultResolver
	t.Cleanup(func() { net.DefaultResolver = before })
	net.DefaultResolver = &net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) {
		client, server := net.Pipe()
		go serveDNS(server)
		return client, nil
	}}
}

// mustDo sends a command to a server and returns the reply as text.
func mustDo(t *testing.T, n *redistest.Node, args ...any) string {
	t.Helper()
	reply, err := n.Do(t.Context(), args...)
	if err != nil {
		t.Fatalf("%s: %v: %v", n, args, err)
	}
	return fmt.Sprint(reply)
}

func pollUntil(t *testing.T, what string, cond func() bool) {
	t.Helper()
	if err := rig.Poll(t.Context(), 20*time.Millisecond, func() error {
		if !cond() {
			return fmt.Errorf("still waiting until %s", what)
		}
		return nil
	}); err != nil {
		t.Fatal(err)
	}
}

func portPart(addr string) string {
	_, port, _ := net.SplitHostPort(addr)
	return port
}

func serverConfigFile(t *testing.T, n *redistest.Node) string {
	t.Helper()
	info, err := n.Info(t.Context(), "server")
	if err != nil {
		t.Fatal(err)
	}
	return info["config_file"]
}

// doctorOutput returns the output of holdfast doctor for a configuration file.
func doctorOutput(t *testing.T, file string) string {
	out, _ := exec.CommandContext(t.Context(), rig.Binary(t), "doctor", "-c", file).CombinedOutput() // doctor exits non-zero if it finds troubles
	return string(out)
}

// A Sentinel restarts with the same name but another address, and then leads a failover. The other
// Sentinels cannot use the test's resolver, so they reach it at 127.0.0.1, which holdfast maps to
// the name.
func TestNoWriteIsLostWhenSentinelChangesAddress(t *testing.T) {
	if testing.Short() {
		t.Skip("starts processes")
	}
	for _, mode := range []string{"configured", "discovered"} {
		t.Run(mode, func(t *testing.T) {
			c := redistest.New(t, redistest.Options{Replicas: 1, Sentinels: 3, DownAfter: time.Minute, SentinelConf: []string{"bind 127.0.0.1 127.0.0.2"}})
			var host atomic.Int32
			host.Store(2)
			installFakeResolver(t, &host)
			leader := c.Sentinels[2]
			name, addresses := "pod.test:"+portPart(leader.Addr), c.SentinelAddrs()[:2]
			if mode == "configured" {
				addresses = append(addresses, name)
			}
			cfg, err := config.Parse(fmt.Appendf(nil, `
sentinel: {addresses: ["%s"], address_map: {"%s": "%s"}}
listeners: [{address: 127.0.0.1:0, master: mymaster}]`, strings.Join(addresses, `", "`), leader.Addr, name), nil)
			if err != nil {
				t.Fatal(err)
			}
			h, err := rig.StartInProcess(t.Context(), cfg, zerolog.New(zerolog.NewTestWriter(t)).Level(zerolog.InfoLevel), nil)
			if err != nil {
				t.Fatal(err)
			}
			defer h.Stop()
			subscribed := func() int {
				return len(slices.DeleteFunc(h.Group.Stats().Sentinels, func(s sentinel.SentinelStats) bool { return !s.Subscribed }))
			}
			pollUntil(t, "holdfast is subscribed to all Sentinels", func() bool { return subscribed() == 3 })

			file := serverConfigFile(t, leader)
			leader.Stop()
			pollUntil(t, "holdfast notices the stopped Sentinel", func() bool { return subscribed() == 2 })
			conf, err := os.ReadFile(file)
			if err == nil {
				err = os.WriteFile(file, []byte(strings.ReplaceAll(string(conf), "127.0.0.2", "127.0.0.3")), 0o600)
			}
			if err == nil {
				host.Store(3)
				err = leader.Restart(t.Context(), redistest.KeepData)
			}
			if err != nil {
				t.Fatal(err)
			}
			// Allow time for a busy machine, but less than the lifetime of a cached DNS result.
			for deadline := time.Now().Add(2 * time.Second); subscribed() < 3 && time.Now().Before(deadline); {
				time.Sleep(10 * time.Millisecond)
			}

			client, err := respclient.Dial(h.Addr(0), testTimeout)
			if err != nil {
				t.Fatal(err)
			}
			defer client.Close()
			var acked atomic.Int64
			var wg sync.WaitGroup
			ctx, stop := context.WithCancel(t.Context())
			defer wg.Wait()
			defer stop()
			wg.Go(func() {
				for rig.Sleep(ctx, 2*time.Millisecond) == nil {
					if reply, err := client.Do("INCR", "n"); err != nil || reply.IsError() {
						t.Errorf("INCR: %v, %v", reply, err)
						return
					}
					acked.Add(1)
				}
			})
			pollUntil(t, "the failover begins", func() bool {
				_, err := leader.Do(ctx, "SENTINEL", "FAILOVER", c.MasterName())
				return err == nil
			})
			pollUntil(t, "the replica is served", func() bool {
				v := h.Group.Tracker(c.MasterName()).View()
				return v.Serving() && v.Master == c.Nodes[1].Addr
			})
			stop()
			wg.Wait()
			if got := mustDo(t, c.Nodes[1], "GET", "n"); got != fmt.Sprint(acked.Load()) {
				t.Errorf("the new master has %s of %d acknowledged writes", got, acked.Load())
			}
			if st := h.Group.Stats(); len(st.Sentinels) != 3 || st.Masters[0].KnownSentinels != 3 {
				t.Errorf("%d Sentinels listed and %d known, want 3 each", len(st.Sentinels), st.Masters[0].KnownSentinels)
			}
		})
	}
}

// All servers are announced as localhost, which is the only name in their certificate.
func TestTLSVerifiesAnnouncedHostNames(t *testing.T) {
	suite.Slow(t)
	if testing.Short() {
		t.Skip("starts processes")
	}
	ca, err := pki.New(t.TempDir(), "ca")
	if err == nil {
		err = ca.IssueFor("server")
	}
	if err != nil {
		t.Fatal(err)
	}
	before := redistest.TLS
	t.Cleanup(func() { redistest.TLS = before })
	redistest.TLS = ca
	c := redistest.New(t, redistest.Options{Replicas: 1, Sentinels: 2, DownAfter: time.Minute})
	old, newMaster := c.Nodes[0], c.Nodes[1]
	mustDo(t, newMaster, "CONFIG", "SET", "replica-announce-ip", "localhost")
	mustDo(t, newMaster, "CONFIG", "SET", "replica-priority", 1) // otherwise --to waits for the Sentinels to see a new priority
	mustDo(t, newMaster, "REPLICAOF", "localhost", portPart(old.Addr))
	pollUntil(t, "the replica has a name", func() bool { return strings.Contains(mustDo(t, old, "INFO", "replication"), "ip=localhost") })
	for _, s := range c.Sentinels {
		mustDo(t, s, "SENTINEL", "REMOVE", c.MasterName())
	}
	for _, s := range c.Sentinels {
		mustDo(t, s, "SENTINEL", "CONFIG", "SET", "resolve-hostnames", "yes")
		mustDo(t, s, "SENTINEL", "CONFIG", "SET", "announce-hostnames", "yes")
		mustDo(t, s, "SENTINEL", "CONFIG", "SET", "announce-ip", "localhost")
		mustDo(t, s, "SENTINEL", "MONITOR", c.MasterName(), "localhost", portPart(old.Addr), 2)
	}
	for _, s := range c.Sentinels {
		pollUntil(t, "the Sentinels know all servers by name", func() bool {
			return strings.Contains(mustDo(t, s, "SENTINEL", "SENTINELS", c.MasterName()), "ip localhost") &&
				strings.Contains(mustDo(t, s, "SENTINEL", "REPLICAS", c.MasterName()), "master-link-status ok")
		})
	}

	kinds := []string{"acknowledge: 1", "mode: dedicated", "reads: replicas, consistency: eventual", "role: replica"}
	addrs := make([]string, len(kinds))
	conf := fmt.Sprintf("sentinel: {addresses: [\"localhost:%s\"], tls: {enabled: true, ca_file: %s}}\nredis: {tls: {enabled: true, ca_file: %[2]s}}\nlisteners:\n",
		portPart(c.Sentinels[0].Addr), ca.File("ca.pem"))
	for i, kind := range kinds {
		addrs[i] = freeAddr(t)
		conf += fmt.Sprintf("- {address: %q, master: mymaster, %s}\n", addrs[i], kind)
	}
	h := rig.New(t, rig.Options{Config: conf})
	var st health.Status
	pollUntil(t, "the master is served and holdfast is subscribed to both Sentinels", func() bool {
		if strings.Contains(h.Log(), "x509") {
			t.Fatal("a certificate was rejected")
		}
		return h.Status(t.Context(), &st) == nil && len(st.Sentinels) == 2 && st.Sentinels[0].Subscribed && st.Sentinels[1].Subscribed
	})
	if err := h.AwaitReady(t.Context()); err != nil {
		t.Fatal(err)
	}
	dial := func(i int) *client { return (&process{address: addrs[i]}).dial(t) }
	dial(0).expect(t, "SET k v", "+OK")
	dial(1).expect(t, "EXISTS k", ":1")
	dial(3).expect(t, "EXISTS k", ":1")
	reader := dial(2)
	pollUntil(t, "the replica answers a read", func() bool {
		if reply, err := reader.Do("STRLEN", "k"); err != nil || reply.Int() != 1 { // an inline command would go to the master
			t.Fatalf("STRLEN: %v, %v", reply, err)
		}
		return strings.Contains(mustDo(t, newMaster, "INFO", "commandstats"), "cmdstat_strlen")
	})
	if out := doctorOutput(t, h.ConfigFile); strings.Contains(out, "x509") || !strings.Contains(out, "[restart-empties]") { // this trouble shows that doctor reached the master
		t.Errorf("unexpected doctor output:\n%s", out)
	}
	if out, err := h.RunCommand(t.Context(), "switchover", c.MasterName(), "--fence-writers", "--to", "localhost:"+portPart(newMaster.Addr)); err != nil || !strings.Contains(out, "is now a replica of localhost:") {
		t.Fatalf("%v:\n%s", err, out)
	}
	dial(1).expect(t, "DEL k", ":1")
	if strings.Contains(h.Log(), "x509") {
		t.Error("a certificate was rejected")
	}
}

// Three Sentinels are configured by name and announced by address; two of them are stopped.
func TestStoppedSentinelsCountOnce(t *testing.T) {
	if testing.Short() {
		t.Skip("starts processes")
	}
	c := redistest.New(t, redistest.Options{Replicas: 1, Sentinels: 3, DownAfter: time.Minute})
	c.Sentinels[1].Kill()
	c.Sentinels[2].Kill()
	names := strings.ReplaceAll(strings.Join(c.SentinelAddrs(), `", "`), "127.0.0.1", "localhost")
	h := rig.New(t, rig.Options{Config: fmt.Sprintf("sentinel: {addresses: [\"%s\"], timeout: 500ms}\nlisteners: [{address: %q, master: mymaster}]\n", names, freeAddr(t))})
	if err := h.AwaitReady(t.Context()); err != nil {
		t.Fatal(err)
	}
	out := doctorOutput(t, h.ConfigFile)
	if !strings.Contains(out, "holdfast reaches 1 of 3 Sentinels, but a failover needs 2") || strings.Count(out, "[sentinel-unheard]") != 2 {
		t.Errorf("unexpected doctor output:\n%s", out)
	}
	var st health.Status
	if err := h.Status(t.Context(), &st); err != nil {
		t.Fatal(err)
	}
	if got := st.Masters[0].Sentinels; got.Known != 3 || got.Needed != 2 || len(st.Sentinels) != 3 {
		t.Errorf("Sentinels = %+v with %d listed, want 3 known, 2 needed and 3 listed", got, len(st.Sentinels))
	}
}
