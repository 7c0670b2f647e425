//go:build linux

package main

import (
	"bytes"
	"fmt"
	"os"
	"testing"

	"golang.org/x/sys/unix"

	"holdfast/internal/testkit/redistest"
)

// TestMain lets the test binary run as the floor server, like the bench binary.
func TestMain(m *testing.M) {
	if len(os.Args) == 3 && os.Args[1] == "-floor" {
		fmt.Fprintln(os.Stderr, serveFloor(os.Args[2]))
		os.Exit(1)
	}
	if len(os.Args) > 1 && os.Args[1] == "-relay" {
		main()
		return
	}
	os.Exit(m.Run())
}

// newTestFloor returns a floorServer whose loop is not running. Its listener is closed when the
// test ends.
func newTestFloor(t *testing.T) *floorServer {
	t.Helper()
	port, err := redistest.FreePort()
	if err != nil {
		t.Fatal(err)
	}
	f, err := newFloorServer(port)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { unix.Close(f.listener) })
	return f
}

func TestFloorRepliesOnlyToCompleteRequests(t *testing.T) {
	f := newTestFloor(t)
	value := string(f.getReply)
	stream := bytes.Join([][]byte{encode("GET", "a"), encode("PING"), encode("SET", "b", "c"), encode("GET", "d")}, nil)
	want := value + "+PONG\r\n+OK\r\n" + value
	for split := range stream {
		rest, ok := f.handleRequests(stream[:split])
		if !ok {
			t.Fatalf("split at %d: request rejected", split)
		}
		got := string(f.out)
		if rest, ok = f.handleRequests(append(bytes.Clone(rest), stream[split:]...)); !ok || len(rest) != 0 {
			t.Fatalf("split at %d: rest = %q, ok = %v; want empty, true", split, rest, ok)
		}
		if got += string(f.out); got != want {
			t.Fatalf("split at %d: replies = %q, want %q", split, got, want)
		}
	}
	if _, ok := f.handleRequests([]byte("*1\r\n+\r\n")); ok {
		t.Error("a malformed request was accepted")
	}
}

func TestFloorBuffersUnsentReplies(t *testing.T) {
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_NONBLOCK, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer unix.Close(pair[0])
	defer unix.Close(pair[1])
	var c floorClient
	sent := bytes.Repeat([]byte("0123456789"), 100_000)
	drained := c.send(pair[0], sent)
	if drained || len(c.unsent) == 0 {
		t.Fatalf("the socket accepted all %d bytes, want a partial write", len(sent))
	}
	var got []byte
	buf := make([]byte, 64<<10)
	for len(got) < len(sent) {
		n, err := unix.Read(pair[1], buf)
		if err != nil {
			t.Fatal(err)
		}
		got = append(got, buf[:n]...)
		if !drained {
			drained = c.send(pair[0], c.unsent)
		}
	}
	if !drained || !bytes.Equal(got, sent) {
		t.Error("received data differs from sent data")
	}
}

func TestFloorDoesNotAllocate(t *testing.T) {
	f := newTestFloor(t)
	batch := newTestClass("GET", 64, 16).newScript().batch(0, 16)
	if n := testing.AllocsPerRun(100, func() { f.handleRequests(batch) }); n != 0 {
		t.Errorf("%v allocations", n)
	}
}

func BenchmarkFloorHandleRequests(b *testing.B) {
	b.ReportAllocs()
	f := &floorServer{buf: make([]byte, 256<<10)}
	_, f.getReply = getExchange(64, 0)
	batch := newTestClass("GET", 64, 16).newScript().batch(0, 16)
	for b.Loop() {
		f.handleRequests(batch)
	}
}
