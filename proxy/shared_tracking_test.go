package proxy

import (
	"strings"
	"testing"

	"holdfast/proxy/command"
)

// awaitRepliesMarker marks the point in a request string where the client waits for all replies so
// far.
const awaitRepliesMarker = "|"

// TestTrackedConnectionIsNotReused checks that an upstream that had tracking enabled goes to no
// other client. Redis remembers the keys read on it even after tracking is turned off, so the next
// tracking client would get their invalidations.
func TestTrackedConnectionIsNotReused(t *testing.T) {
	big := string(command.Encode("SET", "big", strings.Repeat("b", 1<<20)))
	for name, requests := range map[string]string{
		"RESP commands":         lines("HELLO 3", "CLIENT TRACKING on", "GET secret", "CLIENT TRACKING off"),
		"inline TRACKING":       lines("HELLO 3") + "CLIENT TRACKING on\r\n" + lines("GET secret", "CLIENT TRACKING off"),
		"all inline":            lines("HELLO 3") + "CLIENT TRACKING on\r\nGET secret\r\nCLIENT TRACKING off\r\n",
		"after a large reply":   big + lines("HELLO 3", "GET big") + awaitRepliesMarker + lines("CLIENT TRACKING on", "GET secret", "CLIENT TRACKING off"),
		"in a transaction":      lines("HELLO 3", "MULTI", "CLIENT TRACKING on", "GET secret", "CLIENT TRACKING off", "EXEC"),
		"ended by RESET":        lines("HELLO 3") + "CLIENT TRACKING on\r\n" + lines("GET secret", "RESET", "HELLO 3"),
		"while WATCH is active": lines("HELLO 3", "WATCH w", "CLIENT TRACKING on", "GET secret", "CLIENT TRACKING off", "UNWATCH"),
	} {
		t.Run(name, func(t *testing.T) {
			env := newWorld(t, realRedis(t).Addr)
			writer := env.dial()
			writer.want(ok, "SET", "secret", "1")
			var clients []*client
			for range 4 { // connect first, so that these clients get the most recently released upstream
				d := env.dial()
				d.wantPrefix("%7", "HELLO", "3")
				clients = append(clients, d)
			}
			c := env.dial()
			for part := range strings.SplitSeq(requests, awaitRepliesMarker) {
				c.send(part + line("ECHO end"))
				for c.read() != bulk("end") {
				}
			}
			for _, d := range clients {
				d.want(ok, "CLIENT", "TRACKING", "on")
				d.want("_\r\n", "GET", "own")
			}
			writer.want(ok, "SET", "secret", "2")
			writer.want(ok, "SET", "own", "1")
			for _, d := range clients {
				d.expect(push(bulk("invalidate"), array(bulk("own"))))
			}
		})
	}
}

// TestPermanentPinIsNeverReleased checks that a permanent pin lasts however the command is encoded,
// and whatever else pins the session.
func TestPermanentPinIsNeverReleased(t *testing.T) {
	onlyShared(t)
	big := string(command.Encode("SET", "big", strings.Repeat("b", 1<<20))) + lines("GET big") + awaitRepliesMarker
	for name, requests := range map[string]string{
		"inline":              "CLIENT NO-EVICT on\r\n",
		"after a large reply": big + lines("CLIENT NO-EVICT on"),
	} {
		t.Run(name, func(t *testing.T) {
			env := newWorld(t, realRedis(t).Addr)
			env.dial().want(pong, "PING")
			c := env.dial()
			for part := range strings.SplitSeq(requests+awaitRepliesMarker+strings.Repeat(line("PING"), 200), awaitRepliesMarker) {
				c.send(part + line("ECHO end"))
				for c.read() != bulk("end") {
				}
			}
			if env.own() != 1 {
				t.Errorf("the session was unpinned; pins = %v", env.pins())
			}
		})
	}
}
