//go:build linux

package guide

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"holdfast/internal/pki"
	"holdfast/internal/respclient"
	"holdfast/proxy"
)

// companions are two nodes of which one goes on with the clients of the other.
func companions(t *testing.T, more ...string) (s *site, n1, n2 *machine) {
	t.Helper()
	if testing.Short() {
		t.Skip("starts machines")
	}
	keys, err := os.MkdirTemp("", "keys")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(keys) })
	ca, err := pki.New(keys, "ca")
	if err == nil {
		err = ca.IssueFor("node", []byte{10, 78, 0, 11}, []byte{10, 78, 0, 12})
	}
	for _, file := range []string{"", "ca.pem", "node.pem", "node.key"} {
		err = errors.Join(err, os.Chmod(filepath.Join(keys, file), 0o755))
	}
	if err != nil {
		t.Fatal(err)
	}
	s = deploy(t, "two-nodes.yaml", 2, append(more, fmt.Sprintf(`
handover:
  address: ":9122"
  peers: [10.78.0.11:9122, 10.78.0.12:9122]
  ca_file: %[1]s/ca.pem
  cert_file: %[1]s/node.pem
  key_file: %[1]s/node.key
`, keys))...)
	s.machines[1].keys = keys
	return s, s.machines[0], s.machines[1]
}

// crowd are clients that count, each with a key of its own, as fast as they are answered. Whoever misses a
// number or gets one twice has lost an answer, or had a command executed twice.
type crowd struct {
	s       *site
	all     []*connection
	stop    context.CancelFunc
	running sync.WaitGroup
	counts  []count
}

type count struct {
	sync.Mutex
	n       int
	longest time.Duration // for an answer
	fault   error
}

func (s *site) gather(size int) *crowd {
	s.Helper()
	ctx, stop := context.WithCancel(context.Background())
	c := &crowd{s: s, stop: stop, all: make([]*connection, size), counts: make([]count, size)}
	s.Cleanup(c.end)
	s.gathered++
	for i := range c.all {
		c.all[i] = s.dial()
	}
	for i, one := range c.all {
		c.running.Go(func() { c.counts[i].run(ctx, one, fmt.Sprintf("count:%d:%d", s.gathered, i)) })
	}
	return c
}

// dial opens a connection to the address, and logs in.
func (s *site) dial() *connection {
	s.Helper()
	conn, err := s.lan.Client.DialContext(s.Context(), "tcp", netip.AddrPortFrom(s.address, 6379).String())
	s.must(err)
	s.Cleanup(func() { conn.Close() })
	c := &connection{Conn: respclient.New(conn, replyTimeout)}
	c.wants(s, "+OK", "AUTH", password)
	return c
}

// wants sends a command and insists on the answer.
func (c *connection) wants(t testing.TB, answer string, command ...string) {
	t.Helper()
	if got, err := c.do(command...); err != nil || got != answer {
		t.Fatalf("%s: %q, %v", command, got, err)
	}
}

func (c *count) run(ctx context.Context, conn *connection, key string) {
	for n := 1; ctx.Err() == nil; n++ {
		asked := time.Now()
		got, err := conn.do("INCR", key)
		if err == nil && got != fmt.Sprintf(":%d", n) {
			err = fmt.Errorf("%s is %s and not %d", key, got, n)
		}
		c.Lock()
		if c.n, c.longest = n, max(c.longest, time.Since(asked)); err != nil {
			c.fault = fmt.Errorf("at %d, after %v: %w", n, time.Since(asked), err)
			c.Unlock()
			return
		}
		c.Unlock()
	}
}

// goesOn waits until each has counted on, and returns the longest wait since the last time.
func (c *crowd) goesOn() (longest time.Duration) {
	c.s.Helper()
	from := make([]int, len(c.counts))
	look := func(i int) int {
		n, waited := c.counts[i].now(c.s)
		longest = max(longest, waited)
		return n
	}
	for i := range from {
		from[i] = look(i)
	}
	c.s.until("every client goes on", func() error {
		for i := range from {
			if look(i) < from[i]+3 {
				return fmt.Errorf("client %d stands still", i)
			}
		}
		return nil
	})
	return longest
}

// now is how far it has come, and its longest wait.
func (c *count) now(s *site) (n int, longest time.Duration) {
	s.Helper()
	c.Lock()
	defer c.Unlock()
	if c.fault != nil {
		s.Fatal(c.fault)
	}
	longest, c.longest = c.longest, 0
	return c.n, longest
}

// end is why it has ended; nil: it has not.
func (c *count) end() error {
	c.Lock()
	defer c.Unlock()
	return c.fault
}

// end has them leave.
func (c *crowd) end() {
	c.stop()
	c.running.Wait()
	for _, one := range c.all {
		one.close()
	}
}

// The address goes from node to node and back, and no client notices but for a pause. At last a node is
// taken out of service.
func TestClientsGoAlong(t *testing.T) {
	s, n1, n2 := companions(t)
	// A router in between, as which this node takes itself, must not spoil it.
	s.must(n1.Inside(func() error { return os.WriteFile("/proc/sys/net/ipv4/ip_forward", []byte("1"), 0o644) }))
	c := s.gather(200)
	listens, waits := s.dial(), s.dial()
	listens.wants(s, `*["subscribe" "news" :1]`, "SUBSCRIBE", "news")
	s.must(waits.SendRaw("BLPOP queue 0\r\n"))
	c.goesOn()
	begun := time.Now()
	for _, from := range []*machine{n1, n2, n1, n2} {
		from.yield("has the addresses and 202 clients, which waited for")
		t.Logf("from %s: the longest wait of %d clients: %v", from.Name, len(c.counts), c.goesOn())
	}
	n1.holdfast.Stop(t)
	s.owners.Await(t, "n2")
	t.Logf("n1 stops: the longest wait of %d clients: %v", len(c.counts), c.goesOn())
	n1.prefer(150)
	n1.startHoldfast()
	s.owners.Await(t, "n1")
	t.Logf("n1 comes back, and goes before n2: the longest wait of %d clients: %v", len(c.counts), c.goesOn())
	s.moved(begun, 6)
	other := s.dial()
	other.wants(s, ":1", "PUBLISH", "news", "hello")
	other.wants(s, ":1", "RPUSH", "queue", "x")
	for one, want := range map[*connection]string{listens: `*["message" "news" "hello"]`, waits: `*["queue" "x"]`} {
		if got, err := one.Next(); got.String() != want {
			s.Errorf("%s, %v, and not %s", got, err, want)
		}
	}
	t.Logf("nobody owned the address for %v", s.owners.None(begun))
	st, err := n2.status()
	if s.must(err); st.Moves.Come != 606 || st.Moves.Gone != 606 || st.Moves.Ended != 0 {
		t.Errorf("%+v", st.Moves)
	}
}

// Without a way to each other, nodes still leave the address to each other when asked; clients connect again.
func TestAddressIsLeftWithoutClients(t *testing.T) {
	s, n1, n2 := twoNodes(t)
	connections := s.app.connections()
	for i, from := range []*machine{n1, n2} {
		from.yield("clients must reconnect")
		s.owners.Await(t, s.machines[1-i].Name)
		s.app.goesOn()
	}
	if n := s.app.connections(); n != connections+2 {
		t.Errorf("the application had to connect %d times", n-connections)
	}
}

// yield has the machine leave the address to the other one, which may be too busy at first to answer in time.
func (m *machine) yield(said string) {
	m.s.Helper()
	m.s.until("the other node takes the address", func() error {
		out, err := m.asksToYield()
		if err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		if !strings.Contains(out, said) {
			m.s.Fatalf("it said %s", out)
		}
		return nil
	})
}

// asksToYield returns what the command says.
func (m *machine) asksToYield() (said string, err error) {
	err = m.Inside(func() error {
		out, err := exec.Command(m.s.program, "yield", "redis").CombinedOutput()
		said = string(out)
		return err
	})
	return said, err
}

// prefer gives the machine's holdfast another priority, from its next start on.
func (m *machine) prefer(priority int) {
	m.s.Helper()
	m.reconfigure("router_id:", fmt.Sprintf("priority: %d\n    router_id:", priority))
}

// reconfigure replaces texts in the configuration of the machine's holdfast.
func (m *machine) reconfigure(replacements ...string) {
	m.s.Helper()
	text, err := os.ReadFile(m.file("holdfast.yaml"))
	m.s.must(err)
	m.s.must(os.WriteFile(m.file("holdfast.yaml"), []byte(strings.NewReplacer(replacements...).Replace(string(text))), 0o644))
}

// impostor speaks for a node once, up to where it fails.
func (m *machine) impostor(says ...string) {
	m.s.Helper()
	pair, err := tls.LoadX509KeyPair(m.keys+"/node.pem", m.keys+"/node.key")
	m.s.must(err)
	l, err := m.Listen("tcp", ":9122")
	m.s.must(err)
	go func() {
		conn, err := l.Accept()
		l.Close()
		if err != nil {
			return
		}
		defer conn.Close()
		over := tls.Server(conn, &tls.Config{Certificates: []tls.Certificate{pair}})
		in := json.NewDecoder(over)
		for _, answer := range says {
			if in.Decode(new(any)) != nil {
				return
			}
			if answer == "mute" {
				in.Decode(new(any)) // until the other one has had enough
				return
			}
			over.Write([]byte(answer))
		}
	}()
}

// Whatever becomes of the other node before it goes on with the clients, they go on here.
func TestClientsStayWhenTheOtherNodeFails(t *testing.T) {
	const ready, no = `{"Priority": 100, "Room": 1000}`, `{"Why": "does not like them"}`
	s, n1, n2 := companions(t)
	c := s.gather(50)
	begun := time.Now()
	kill(&n2.holdfast)
	for _, failure := range []struct {
		name string
		says []string
	}{
		{"silent", []string{"mute"}},
		{"gone", nil},
		{"refuses", []string{no}},
		{"silent with clients", []string{ready, "mute"}},
		{"gone with clients", []string{ready}},
		{"cannot make them", []string{ready, no}},
		{"cannot own the address", []string{ready, `{}`, no}},
	} {
		c.goesOn()
		n2.impostor(failure.says...)
		n1.Start(t, exec.Command(s.program, "yield")).Await(t, "the request was not completed")
		t.Logf("%s: the longest wait was %v", failure.name, c.goesOn())
	}
	s.owners.Await(t, "n1")
	if two := s.owners.Two(begun); two > 0 {
		t.Errorf("two nodes owned the address for %v", two)
	}

	// Told to go on with them, it is never heard again. Nobody knows whether it does, so they must not go on here.
	s.until("the other node is told to go on with them", func() error { // it may be too busy at first to answer in time
		n2.impostor(ready, `{}`)
		out, err := n1.asksToYield()
		if err == nil || !strings.Contains(out, "no longer answers") {
			return fmt.Errorf("it said %q, %v", out, err)
		}
		return nil
	})
	s.owners.Await(t, "n1")
	s.until("their connections end", func() error {
		for i := range c.counts {
			if err := c.counts[i].end(); err == nil || strings.Contains(err.Error(), " and not ") {
				return fmt.Errorf("client %d: %v", i, err)
			}
		}
		return nil
	})
	s.work(0)
}

// Whatever becomes of the owner before it has said that its clients are the other node's, that one leaves the
// address alone.
func TestAddressStaysWhenTheOwnerFails(t *testing.T) {
	s, n1, n2 := companions(t)
	c := s.gather(10)
	begun := time.Now()
	pair, err := tls.LoadX509KeyPair(n2.keys+"/node.pem", n2.keys+"/node.key")
	s.must(err)
	greeting := fmt.Sprintf(`{"Speech": 1, "Form": %d, "Addresses": ["10.78.0.100"], "Serves": {"6379": "mymaster"}}`, proxy.Form)
	for says, want := range map[string]string{
		`{}`:                           "speaks version",
		greeting + ` [{}]`:             "there is no connection",
		greeting + ` nonsense`:         `"Room"`,
		greeting + ` []`:               "{}\n",
		`{"Addresses": ["10.0.0.1"]} `: "speaks version",
	} {
		s.until("it answers "+want, func() error {
			conn, err := n1.DialContext(t.Context(), "tcp", "10.78.0.12:9122")
			s.must(err)
			defer conn.Close() // as an owner that dies
			conn.SetDeadline(time.Now().Add(10 * time.Second))
			over := tls.Client(conn, &tls.Config{Certificates: []tls.Certificate{pair}, InsecureSkipVerify: true})
			over.Write([]byte(says))
			heard, b := "", make([]byte, 1000)
			for !strings.Contains(heard, want) {
				n, err := over.Read(b)
				if heard += string(b[:n]); err != nil {
					return fmt.Errorf("to %s it said %q: %w", says, heard, err)
				}
			}
			return nil
		})
	}
	stranger, err := n1.DialContext(t.Context(), "tcp", "10.78.0.12:9122")
	s.must(err)
	defer stranger.Close()
	over := tls.Client(stranger, &tls.Config{InsecureSkipVerify: true})
	over.Write([]byte(greeting))
	if heard, err := io.ReadAll(over); err == nil || len(heard) > 0 {
		t.Errorf("somebody without a certificate was told %q, %v", heard, err)
	}
	c.goesOn()
	s.moved(begun, 0)
	n1.yield("has the addresses and 10 clients")
	c.goesOn()
}
