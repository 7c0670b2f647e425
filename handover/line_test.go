package handover

import (
	"bytes"
	"io"
	"os"
	"testing"
	"time"

	"go.uber.org/goleak"
)

func newLinePair(t *testing.T) (a, b *Line) {
	t.Helper()
	t.Cleanup(func() { goleak.VerifyNone(t) })
	a, f, err := Pair()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { a.Close() })
	if b, err = Open(f); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { b.Close() })
	a.SetTimeout(20 * time.Second)
	b.SetTimeout(20 * time.Second)
	return a, b
}

// Descriptors arrive with their own frame, not with the one before or after it.
func TestDescriptorsArriveWithTheirFrame(t *testing.T) {
	a, b := newLinePair(t)
	read, write, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer read.Close()
	defer write.Close()
	large, fds := bytes.Repeat([]byte("x"), 3<<20), []int{int(read.Fd()), int(write.Fd())}
	go func() {
		a.Send(Frame{Kind: 1, Payload: large})
		a.Send(Frame{Kind: 2, Payload: []byte("pipe"), Files: fds})
		a.Send(Frame{Kind: 3})
	}()
	f, err := b.Receive()
	if err != nil || f.Kind != 1 || !bytes.Equal(f.Payload, large) || len(f.Files) != 0 {
		t.Fatalf("frame 1: kind %d, %d bytes, files %v, error %v", f.Kind, len(f.Payload), f.Files, err)
	}
	f, err = b.Receive()
	if err != nil || f.Kind != 2 || string(f.Payload) != "pipe" || len(f.Files) != 2 {
		t.Fatalf("frame 2: Receive = %+v, %v", f, err)
	}
	in, out := os.NewFile(uintptr(f.Files[0]), "in"), os.NewFile(uintptr(f.Files[1]), "out")
	defer in.Close()
	defer out.Close()
	out.WriteString("through")
	got := make([]byte, 7)
	if _, err := io.ReadFull(read, got); err != nil || string(got) != "through" {
		t.Errorf("read from the passed pipe = %q, %v", got, err)
	}
	if f, err := b.Receive(); err != nil || f.Kind != 3 || len(f.Payload) != 0 {
		t.Errorf("frame 3: Receive = %+v, %v", f, err)
	}
}

func TestLineDetectsPeerClose(t *testing.T) {
	a, b := newLinePair(t)
	a.Close()
	if _, err := b.Receive(); err != io.EOF {
		t.Errorf("Receive = %v, want io.EOF", err)
	}
	if err := b.Send(Frame{Kind: 1}); err == nil {
		t.Error("Send to a closed peer succeeded, want an error")
	}
}

func TestSendRejectsTooManyDescriptors(t *testing.T) {
	a, _ := newLinePair(t)
	if a.Send(Frame{Files: make([]int, maxFiles+1)}) == nil {
		t.Error("Send with more than maxFiles descriptors succeeded, want an error")
	}
}

// Send reports success for a frame that was received, even if the receiver closes the line
// immediately.
func TestSendSucceedsWhenPeerClosesAfterReceive(t *testing.T) {
	for n := range 3000 {
		sender, f, err := Pair()
		if err != nil {
			t.Fatal(err)
		}
		receiver, err := Open(f)
		if err != nil {
			t.Fatal(err)
		}
		received := make(chan error)
		go func() {
			_, err := receiver.Receive()
			receiver.Close()
			received <- err
		}()
		sendErr := sender.Send(Frame{Kind: 1})
		if err := <-received; err != nil || sendErr != nil {
			t.Fatalf("frame %d: Receive error = %v, Send error = %v; want nil for both", n, err, sendErr)
		}
		sender.Close()
	}
}
