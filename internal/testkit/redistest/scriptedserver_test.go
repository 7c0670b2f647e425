package redistest

import (
	"bufio"
	"context"
	"errors"
	"io"
	"net"
	"os"
	"slices"
	"syscall"
	"testing"
	"time"

	"go.uber.org/goleak"
)

// rawClient exchanges raw bytes with a scripted server.
type rawClient struct {
	net.Conn
	t *testing.T
	r *bufio.Reader
}

func dial(t *testing.T, addr string) *rawClient {
	t.Helper()
	nc, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { nc.Close() })
	_ = nc.SetDeadline(time.Now().Add(20 * time.Second))
	return &rawClient{nc, t, bufio.NewReader(nc)}
}

func (c *rawClient) send(text string) {
	c.t.Helper()
	if _, err := io.WriteString(c, text); err != nil {
		c.t.Fatal(err)
	}
}

func (c *rawClient) expect(text string) {
	c.t.Helper()
	got := make([]byte, len(text))
	if n, err := io.ReadFull(c.r, got); err != nil || string(got) != text {
		c.t.Fatalf("received %q, %v, want %q", got[:n], err, text)
	}
}

// expectSilence fails the test if any data arrives within 50 ms.
func (c *rawClient) expectSilence() {
	c.t.Helper()
	_ = c.SetReadDeadline(time.Now().Add(50 * time.Millisecond))
	defer func() { _ = c.SetReadDeadline(time.Now().Add(20 * time.Second)) }()
	if b, err := c.r.ReadByte(); !errors.Is(err, os.ErrDeadlineExceeded) {
		c.t.Fatalf("received %q, %v, want no data", b, err)
	}
}

func TestScriptedServerHandlers(t *testing.T) {
	s := NewScriptedServer(t)
	c := dial(t, s.Addr())
	c.send("PING x\r\n")
	c.expect("-ERR unknown command 'PING', with args beginning with: 'x' \r\n")
	s.Handle("ping", OK)
	s.Handle("CONFIG GET", Raw("*0\r\n"))
	s.Handle("CONFIG", Error("ERR no"))
	s.Handle("LATER", Sequence(Raw(":1\r\n"), Raw(":2\r\n")))
	c.send("PING\r\nconfig get x\r\nCONFIG SET x y\r\nLATER\r\nLATER\r\nLATER\r\n")
	c.expect("+OK\r\n*0\r\n-ERR no\r\n:1\r\n:2\r\n:2\r\n")
	s.Handle("", OK)
	s.Handle("CONFIG", nil)
	c.send("CONFIG SET x y\r\n")
	c.expect("+OK\r\n")
	if n := s.CountCommands("config set"); n != 2 {
		t.Errorf("count of CONFIG SET = %d, want 2", n)
	}
}

func TestScriptedServerFaults(t *testing.T) {
	ctx := timeoutContext(t, 20*time.Second)
	s := NewScriptedServer(t)
	s.Handle("HALF", PartialReply("$10\r\nabc"))
	s.Handle("HANG", Hang)
	s.Handle("CUT", Disconnect)
	s.Handle("RESET", func(c *Conn, _ []string) { c.Reset() })
	s.Handle("PING", OK)

	partial := dial(t, s.Addr())
	partial.send("PING\r\nHALF\r\nPING\r\n")
	partial.expect("+OK\r\n$10\r\nabc")
	partial.expectSilence()
	hang := dial(t, s.Addr())
	hang.send("HANG\r\nPING\r\n")
	if _, err := s.AwaitCommand(ctx, "HANG"); err != nil {
		t.Fatal(err)
	}
	hang.expectSilence()
	closed := dial(t, s.Addr())
	closed.send("CUT\r\n")
	if _, err := closed.r.ReadByte(); !errors.Is(err, io.EOF) {
		t.Errorf("read from a closed connection: %v, want EOF", err)
	}
	reset := dial(t, s.Addr())
	reset.send("RESET\r\n")
	if _, err := reset.r.ReadByte(); !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("read from a reset connection: %v, want ECONNRESET", err)
	}

	s.SetSilent(true)
	silent := dial(t, s.Addr())
	silent.send("PING\r\n")
	if cmd, err := s.AwaitCommand(ctx, "PING"); err != nil || cmd.ConnID != 1 {
		t.Errorf("first PING = %v, %v, want it on connection 1", cmd, err)
	}
	if cmd, err := s.AwaitCommand(ctx, "PING"); err != nil || cmd.ConnID != 5 {
		t.Errorf("second PING = %v, %v, want it on connection 5", cmd, err)
	}
	s.SetSilent(false)
	silent.send("PING\r\n")
	silent.expect("+OK\r\n")
	silent.expectSilence()
}

func TestScriptedServerRefusesAndAcceptsConns(t *testing.T) {
	ctx := timeoutContext(t, 20*time.Second)
	s := NewScriptedServer(t)
	s.Handle("PING", OK)
	old := dial(t, s.Addr())
	if err := s.AwaitConnCount(ctx, 1); err != nil {
		t.Fatal(err)
	}
	s.RefuseConns()
	if _, err := net.Dial("tcp", s.Addr()); !errors.Is(err, syscall.ECONNREFUSED) {
		t.Errorf("dial while refusing: %v, want ECONNREFUSED", err)
	}
	old.send("PING\r\n")
	old.expect("+OK\r\n")
	if err := s.AcceptConns(); err != nil {
		t.Fatal(err)
	}
	dial(t, s.Addr()).send("PING\r\n")
	if err := s.AwaitConnCount(ctx, 2); err != nil {
		t.Fatal(err)
	}
	s.CloseConns()
	if err := s.AwaitConnCount(ctx, 0); err != nil {
		t.Fatal(err)
	}
	if _, err := old.r.ReadByte(); !errors.Is(err, io.EOF) {
		t.Errorf("read after CloseConns: %v, want EOF", err)
	}
}

func TestAwaitCommand(t *testing.T) {
	s := NewScriptedServer(t)
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
	defer cancel()
	if _, err := s.AwaitCommand(ctx, "PING"); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("AwaitCommand without a command: %v, want a timeout", err)
	}
	c := dial(t, s.Addr())
	c.send("CLIENT SETNAME a\r\nclient setname b\r\n")
	ctx = timeoutContext(t, 20*time.Second)
	for _, name := range []string{"a", "b"} {
		if cmd, err := s.AwaitCommand(ctx, "CLIENT SETNAME"); err != nil || cmd.Args[2] != name {
			t.Errorf("AwaitCommand = %v, %v, want client name %s", cmd, err, name)
		}
	}
	if cmd, err := s.AwaitCommand(ctx, "CLIENT"); err != nil || cmd.Args[2] != "a" {
		t.Errorf("AwaitCommand(CLIENT) = %v, %v, want the first CLIENT command", cmd, err)
	}
}

func TestPublish(t *testing.T) {
	ctx := timeoutContext(t, 20*time.Second)
	n := NewScriptedNode(t)
	resp2, resp3 := dial(t, n.Addr()), dial(t, n.Addr())
	resp2.send("SUBSCRIBE a b\r\n")
	resp2.expect("*3\r\n$9\r\nsubscribe\r\n$1\r\na\r\n:1\r\n*3\r\n$9\r\nsubscribe\r\n$1\r\nb\r\n:2\r\n")
	resp3.send("HELLO 3\r\nPSUBSCRIBE +*\r\n")
	if err := n.AwaitSubscriber(ctx, "+*"); err != nil {
		t.Fatal(err)
	}
	if err := n.AwaitSubscriber(ctx, "b"); err != nil {
		t.Fatal(err)
	}
	if got := []int{n.Publish("b", "x"), n.Publish("+sdown", "y"), n.Publish("c", "z")}; !slices.Equal(got, []int{1, 1, 0}) {
		t.Errorf("receivers = %v, want [1 1 0]", got)
	}
	resp2.expect("*3\r\n$7\r\nmessage\r\n$1\r\nb\r\n$1\r\nx\r\n")
	resp2.send("UNSUBSCRIBE b\r\nPING\r\n")
	resp2.expect("*3\r\n$11\r\nunsubscribe\r\n$1\r\nb\r\n:1\r\n*2\r\n$4\r\npong\r\n$0\r\n\r\n")
	resp3.expect("%7\r\n$6\r\nserver\r\n")
	for line := ""; line != ">4\r\n"; {
		var err error
		if line, err = resp3.r.ReadString('\n'); err != nil {
			t.Fatal("no push: ", err)
		}
	}
	resp3.expect("$8\r\npmessage\r\n$2\r\n+*\r\n$6\r\n+sdown\r\n$1\r\ny\r\n")
}

func TestScriptedServerCloseCleansUp(t *testing.T) {
	defer goleak.VerifyNone(t, goleak.IgnoreCurrent())
	s, err := ListenScripted("")
	if err != nil {
		t.Fatal(err)
	}
	s.Handle("HANG", Hang)
	c := dial(t, s.Addr())
	c.send("HANG\r\n")
	if _, err := s.AwaitCommand(timeoutContext(t, 20*time.Second), "HANG"); err != nil {
		t.Fatal(err)
	}
	s.Close()
	if err := s.AcceptConns(); err != nil {
		t.Error(err)
	}
	if _, err := net.Dial("tcp", s.Addr()); !errors.Is(err, syscall.ECONNREFUSED) {
		t.Errorf("dial after Close: %v, want ECONNREFUSED", err)
	}
}
