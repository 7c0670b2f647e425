package simnet

import (
	"bytes"
	"syscall"
	"testing"
	"time"
)

// pair is a network of two hosts.
type pair struct {
	*Net
	t              *testing.T
	client, server *Host
	accepted       *Socket // the last connection to serverAddr
}

const serverAddr = "10.0.0.2:6379"

func withPair(t *testing.T, opts Options, body func(*pair)) {
	Run(t, opts, func(n *Net) {
		p := &pair{Net: n, t: t, client: n.AddHost("client", "10.0.0.1"), server: n.AddHost("server", "10.0.0.2")}
		p.server.Listen(6379, func(s *Socket) { p.accepted = s })
		body(p)
	})
}

func (p *pair) dial() (client, server *Socket) {
	p.client.Connect(serverAddr, func(s *Socket, _ error) { client = s })
	p.await("a connection", func() bool { return client != nil })
	return client, p.accepted
}

// check reports an error unless ok. Fatal cannot be used, because t is from outside the simulation.
func (p *pair) check(ok bool, format string, args ...any) {
	if p.t.Helper(); !ok {
		p.t.Errorf(format, args...)
	}
}

// await waits until done, and returns how long that took, in whole tenths of a second.
func (p *pair) await(what string, done func() bool) time.Duration {
	p.t.Helper()
	start := p.Now()
	p.check(p.Await(time.Hour, done), "timed out waiting for %s", what)
	return (p.Now() - start).Round(100 * time.Millisecond)
}

// wantError checks when and how a socket fails.
func (p *pair) wantError(s *Socket, want syscall.Errno, after time.Duration) {
	p.t.Helper()
	errno := syscall.EAGAIN
	s.OnReady = func() { _, errno = s.Read(make([]byte, 1)) }
	took := p.await("an error", func() bool { return errno != syscall.EAGAIN })
	p.check(errno == want && took == after, "got %q after %v, want %q after %v", errno, took, want, after)
}

func TestStreamSurvivesSplitsAndPartitions(t *testing.T) {
	for seed := range uint64(50) {
		withPair(t, Options{Seed: seed, Latency: time.Millisecond, SplitOneIn: 2}, func(p *pair) {
			r := p.Rand("test")
			a, b := p.dial()
			a.buffer, b.buffer = 1+r.IntN(500), 1+r.IntN(500)
			want := make([]byte, 5000)
			for i := range want {
				want[i] = byte(r.Uint32())
			}
			var got []byte
			rest, ended := want, false
			a.OnReady = func() {
				n, _ := a.Write(rest)
				if rest = rest[n:]; len(rest) == 0 {
					a.Close()
				}
			}
			b.OnReady = func() { p.After(r.Between(0, time.Millisecond), func() { got, ended = b.ReadAll(got) }) }
			a.OnReady()
			for range 3 {
				p.Sleep(r.Between(0, 5*time.Millisecond))
				p.Partition(p.client, p.server)
				p.Sleep(r.Between(0, time.Second))
				p.Heal()
			}
			p.await("EOF", func() bool { return ended })
			p.check(bytes.Equal(got, want), "seed %d: received %d bytes, which are not those sent", seed, len(got))
		})
	}
}

func TestRetransmissionBacksOff(t *testing.T) {
	withPair(t, Options{}, func(p *pair) {
		a, b := p.dial()
		p.Partition(p.client, p.server)
		a.Write([]byte("x"))
		p.Sleep(time.Second)
		p.check(a.retransmits == 2 && a.Unacked() == 1, "%d retransmissions, %d bytes unacknowledged", a.retransmits, a.Unacked())
		p.Heal()
		took := p.await("the data", func() bool { return b.Unread() == 1 })
		p.check(took == 400*time.Millisecond && a.retransmits == 0, "took %v; %d retransmissions remain", took, a.retransmits)
	})
}

func TestRetransmissionGivesUp(t *testing.T) {
	// 924.6 s is the limit that Linux documents for the default of tcp_retries2.
	for userTimeout, want := range map[time.Duration]time.Duration{0: 924600 * time.Millisecond, 5 * time.Second: 5 * time.Second} {
		withPair(t, Options{}, func(p *pair) {
			a, b := p.dial()
			a.userTimeout = userTimeout
			a.Blackhole()
			p.Sleep(time.Minute) // an idle connection does not time out
			a.Write([]byte("x"))
			p.wantError(a, syscall.ETIMEDOUT, want)
			p.wantError(b, syscall.ETIMEDOUT, keepaliveInterval)
		})
	}
}

func TestResetIsLostInPartition(t *testing.T) {
	for _, writes := range []bool{false, true} {
		withPair(t, Options{}, func(p *pair) {
			a, b := p.dial()
			p.Partition(p.client, p.server)
			a.Reset()
			p.Sleep(time.Second)
			p.Heal()
			after := keepaliveInterval - time.Second
			if writes {
				b.Write([]byte("x"))
				after = 0
			}
			p.wantError(b, syscall.ECONNRESET, after)
		})
	}
}

func TestConnect(t *testing.T) {
	withPair(t, Options{}, func(p *pair) {
		var results []error
		done := func(_ *Socket, err error) { results = append(results, err) }
		p.client.Connect("10.0.0.2:1", done)
		p.client.Connect("10.0.0.3:6379", done)
		p.client.Connect(serverAddr, done)()
		p.Sleep(time.Minute)
		p.check(len(results) == 1 && results[0] == syscall.ECONNREFUSED && p.accepted == nil, "results: %v", results)

		p.Partition(p.client, p.server)
		p.After(2*time.Second, p.Heal)
		p.client.Connect(serverAddr, done)
		took := p.await("the connection", func() bool { return len(results) == 2 })
		p.check(took == 3*time.Second && results[1] == nil, "%v after %v", results[1], took)
	})
}
