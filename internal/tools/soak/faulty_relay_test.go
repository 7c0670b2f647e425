package soak

import (
	"bytes"
	"io"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/respclient"
	"holdfast/proxy"
)

// faultyRelay is a TCP relay that corrupts replies in one specific way.
type faultyRelay struct {
	target  string
	ln      net.Listener
	corrupt func(l *relayConn, frame []byte) [][]byte // returns the frames to send instead; nil sends nothing
	swaps   chan swapOffer
	wg      sync.WaitGroup
}

// relayConn is the relay's state for one client.
type relayConn struct {
	relay     *faultyRelay
	n         int // replies so far
	delayed   []byte
	startedAt time.Time
}

// swapOffer is a reply waiting to be swapped with another client's.
type swapOffer struct {
	frame []byte
	reply chan []byte
}

func newFaultyRelay(t *testing.T, target string, corrupt func(*relayConn, []byte) [][]byte) *faultyRelay {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	r := &faultyRelay{target: target, ln: ln, corrupt: corrupt, swaps: make(chan swapOffer)}
	r.wg.Go(r.accept)
	t.Cleanup(func() {
		ln.Close()
		r.wg.Wait()
	})
	return r
}

// accept runs until the listener is closed.
func (r *faultyRelay) accept() {
	for {
		nc, err := r.ln.Accept()
		if err != nil {
			return
		}
		up, err := net.Dial("tcp", r.target)
		if err != nil {
			nc.Close()
			continue
		}
		r.wg.Go(func() { forward(up, nc) })
		r.wg.Go(func() { r.relayReplies(nc, up) })
	}
}

// forward copies requests unchanged until either side closes.
func forward(up, client net.Conn) {
	_, _ = io.Copy(up, client)
	_ = up.(*net.TCPConn).CloseWrite() // it may already be closed
}

// relayReplies passes replies through corrupt until the upstream closes.
func (r *faultyRelay) relayReplies(client, up net.Conn) {
	defer client.Close()
	defer up.Close()
	rc := &relayConn{relay: r, startedAt: time.Now()}
	for from := respclient.New(up, 0); ; {
		frame, err := from.Frame()
		if err != nil {
			return
		}
		for _, f := range r.corrupt(rc, []byte(frame)) {
			if _, err := client.Write(f); err != nil {
				return
			}
		}
	}
}

// shouldCorrupt returns true on every 50th call.
func (rc *relayConn) shouldCorrupt() bool {
	rc.n++
	return rc.n%50 == 0
}

func passThrough(_ *relayConn, f []byte) [][]byte { return [][]byte{f} }

// swapBetweenClients swaps the replies of two clients.
func swapBetweenClients(rc *relayConn, f []byte) [][]byte {
	if !rc.shouldCorrupt() {
		return passThrough(rc, f)
	}
	mine := swapOffer{f, make(chan []byte, 1)}
	select {
	case other := <-rc.relay.swaps:
		other.reply <- f
		return [][]byte{other.frame}
	case rc.relay.swaps <- mine:
		return [][]byte{<-mine.reply}
	case <-time.After(20 * time.Millisecond):
		return passThrough(rc, f)
	}
}

// reorderReplies swaps two consecutive replies of one client.
func reorderReplies(rc *relayConn, f []byte) [][]byte {
	if delayed := rc.delayed; delayed != nil {
		rc.delayed = nil
		return [][]byte{f, delayed}
	}
	if rc.shouldCorrupt() && f[0] == '$' {
		rc.delayed = f
		return nil
	}
	return passThrough(rc, f)
}

func duplicateReply(rc *relayConn, f []byte) [][]byte {
	if rc.shouldCorrupt() {
		return [][]byte{f, f}
	}
	return passThrough(rc, f)
}

// flipBit changes one bit of a large value.
func flipBit(rc *relayConn, f []byte) [][]byte {
	if f[0] == '$' && len(f) > 1000 {
		f[len(f)/2] ^= 1
	}
	return passThrough(rc, f)
}

func dropReply(rc *relayConn, f []byte) [][]byte {
	if rc.shouldCorrupt() {
		return nil
	}
	return passThrough(rc, f)
}

func replaceErrorWithOK(rc *relayConn, f []byte) [][]byte {
	if f[0] == '-' && rc.shouldCorrupt() {
		return [][]byte{[]byte(okReply)}
	}
	return passThrough(rc, f)
}

// replyUncertain returns an error that is acceptable only during a fault.
func replyUncertain(rc *relayConn, f []byte) [][]byte {
	if rc.shouldCorrupt() {
		return [][]byte{[]byte("-UNCERTAIN it may have been applied\r\n")}
	}
	return passThrough(rc, f)
}

// soakThroughRelay runs the soak clients against one node through a faulty relay.
func soakThroughRelay(t *testing.T, corrupt func(*relayConn, []byte) [][]byte, d, replyTimeout time.Duration) (*Report, string) {
	c := redistest.New(t, redistest.Options{})
	if err := createUsers(t.Context(), c); err != nil {
		t.Fatal(err)
	}
	relay := newFaultyRelay(t, c.Nodes[0].Addr, corrupt)
	var out bytes.Buffer
	r := newRunState(Config{Duration: d, MinCommands: 1000, Clients: 12, Seed: 1, ReplyTimeout: replyTimeout, Out: &out}, relay.ln.Addr().String())
	r.runClients(t.Context(), func() proxy.Stats { return proxy.Stats{} })
	rep := &Report{}
	r.fillReport(rep)
	return rep, out.String()
}

// TestSoakDetectsFaultyRelay checks that every kind of corruption is detected.
func TestSoakDetectsFaultyRelay(t *testing.T) {
	if testing.Short() {
		t.Skip("takes several seconds")
	}
	for name, corrupt := range map[string]func(*relayConn, []byte) [][]byte{
		"swap between clients": swapBetweenClients, "reorder": reorderReplies, "duplicate": duplicateReply, "flip a bit": flipBit,
		"drop": dropReply, "replace error with OK": replaceErrorWithOK, "uncertain": replyUncertain,
	} {
		t.Run(name, func(t *testing.T) {
			rep, output := soakThroughRelay(t, corrupt, time.Minute, 2*time.Second) // stops at the tenth mismatch
			if rep.OK() {
				t.Fatalf("no mismatch detected in %d commands", rep.Commands)
			}
			if name == "swap between clients" && !strings.Contains(output, "FOREIGN") {
				t.Errorf("another client's reply was not reported as FOREIGN: %s", output)
			}
		})
	}
}

// TestSoakPassesWithCorrectRelay checks that the clients' expectations match what Redis replies.
func TestSoakPassesWithCorrectRelay(t *testing.T) {
	rep, output := soakThroughRelay(t, passThrough, time.Second, defaultReplyTimeout)
	if !rep.OK() {
		t.Errorf("mismatches through a correct relay: %s", output)
	}
	if rep.Commands == 0 {
		t.Error("Commands = 0, want more")
	}
}
