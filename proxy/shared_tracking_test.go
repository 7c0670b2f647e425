package proxy

import (
	"strings"
	"testing"

	"holdfast/proxy/command"
)

// awaitRepliesMarker marks the point in a request string where the client waits for all replies so
// far.
const awaitRepliesMarker = "|"

// TestUpstreamWithTrackingIsNotReused checks that an upstream that had tracking enabled goes to no
// other client. Redis remembers the keys read on it even after tracking is turned off, so the next
// tracking client would get their invalidations.
func TestUpstreamWithTrackingIsNotReused(t *testing.T) {
	big := string(command.Encode("SET", "big", strings.Repeat("b", 1<<20)))
	for name, requests := range map[string]string{
		"RESP commands":         encodePipeline("HELLO 3", "CLIENT TRACKING on", "GET secret", "CLIENT TRACKING off"),
		"inline TRACKING":       encodePipeline("HELLO 3") + "CLIENT TRACKING on\r\n" + encodePipeline("GET secret", "CLIENT TRACKING off"),
		"all inline":            encodePipeline("HELLO 3") + "CLIENT TRACKING on\r\nGET secret\r\nCLIENT TRACKING off\r\n",
		"after a large reply":   big + encodePipeline("HELLO 3", "GET big") + awaitRepliesMarker + encodePipeline("CLIENT TRACKING on", "GET secret", "CLIENT TRACKING off"),
		"in a transaction":      encodePipeline("HELLO 3", "MULTI", "CLIENT TRACKING on", "GET secret", "CLIENT TRACKING off", "EXEC"),
		"ended by RESET":        encodePipeline("HELLO 3") + "CLIENT TRACKING on\r\n" + encodePipeline("GET secret", "RESET", "HELLO 3"),
		"while WATCH is active": encodePipeline("HELLO 3", "WATCH w", "CLIENT TRACKING on", "GET secret", "CLIENT TRACKING off", "UNWATCH"),
	} {
		t.Run(name, func(t *testing.T) {
			env := newTestEnv(t, startRedis(t).Addr)
			writer := env.dial()
			writer.doExpect(ok, "SET", "secret", "1")
			var clients []*client
			for range 4 { // connect first, so that these clients get the most recently released upstream
				d := env.dial()
				d.doExpectPrefix("%7", "HELLO", "3")
				clients = append(clients, d)
			}
			c := env.dial()
			for part := range strings.SplitSeq(requests, awaitRepliesMarker) {
				c.send(part + encodeCommand("ECHO end"))
				for c.read() != bulk("end") {
				}
			}
			for _, d := range clients {
				d.doExpect(ok, "CLIENT", "TRACKING", "on")
				d.doExpect("_\r\n", "GET", "own")
			}
			writer.doExpect(ok, "SET", "secret", "2")
			writer.doExpect(ok, "SET", "own", "1")
			for _, d := range clients {
				d.expect(push(bulk("invalidate"), array(bulk("own"))))
			}
		})
	}
}

// TestPermanentPinIsNeverReleased checks that a permanent pin lasts however the command is encoded,
// and whatever else pins the session.
func TestPermanentPinIsNeverReleased(t *testing.T) {
	skipUnlessShared(t)
	big := string(command.Encode("SET", "big", strings.Repeat("b", 1<<20))) + encodePipeline("GET big") + awaitRepliesMarker
	for name, requests := range map[string]string{
		"inline":              "CLIENT NO-EVICT on\r\n",
		"after a large reply": big + encodePipeline("CLIENT NO-EVICT on"),
	} {
		t.Run(name, func(t *testing.T) {
			env := newTestEnv(t, startRedis(t).Addr)
			env.dial().doExpect(pong, "PING")
			c := env.dial()
			for part := range strings.SplitSeq(requests+awaitRepliesMarker+strings.Repeat(encodeCommand("PING"), 200), awaitRepliesMarker) {
				c.send(part + encodeCommand("ECHO end"))
				for c.read() != bulk("end") {
				}
			}
			if env.numPinned() != 1 {
				t.Errorf("the session was unpinned; pins = %v", env.pinCounts())
			}
		})
	}
}
