package proxy

import (
	"strings"
	"testing"

	"holdfast/proxy/command"
)

// awaitRepliesMarker stands where a client waits until everything is.
const awaitRepliesMarker = "|"

// TestTrackedConnectionIsNotReused: Redis keeps what a connection has read while
// it was tracked, also when tracking is off again; who tracks on it next would be
// told of the other's keys.
func TestTrackedConnectionIsNotReused(t *testing.T) {
	big := string(command.Encode("SET", "big", strings.Repeat("b", 1<<20)))
	for name, requests := range map[string]string{
		"plainly":                 lines("HELLO 3", "CLIENT TRACKING on", "GET secret", "CLIENT TRACKING off"),
		"in plain words":          lines("HELLO 3") + "CLIENT TRACKING on\r\n" + lines("GET secret", "CLIENT TRACKING off"),
		"all in plain words":      lines("HELLO 3") + "CLIENT TRACKING on\r\nGET secret\r\nCLIENT TRACKING off\r\n",
		"behind a large reply":    big + lines("HELLO 3", "GET big") + awaitRepliesMarker + lines("CLIENT TRACKING on", "GET secret", "CLIENT TRACKING off"),
		"in a transaction":        lines("HELLO 3", "MULTI", "CLIENT TRACKING on", "GET secret", "CLIENT TRACKING off", "EXEC"),
		"ended by RESET":          lines("HELLO 3") + "CLIENT TRACKING on\r\n" + lines("GET secret", "RESET", "HELLO 3"),
		"while WATCH is in force": lines("HELLO 3", "WATCH w", "CLIENT TRACKING on", "GET secret", "CLIENT TRACKING off", "UNWATCH"),
	} {
		t.Run(name, func(t *testing.T) {
			env := newWorld(t, realRedis(t).Addr)
			writer := env.dial()
			writer.want(ok, "SET", "secret", "1")
			var clients []*client
			for range 4 { // before, so that they find the connection that is given back last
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

// TestPermanentPinIsNeverReleased whatever the command is written like, and whatever else the
// session is pinned for.
func TestPermanentPinIsNeverReleased(t *testing.T) {
	onlyShared(t)
	big := string(command.Encode("SET", "big", strings.Repeat("b", 1<<20))) + lines("GET big") + awaitRepliesMarker
	for name, requests := range map[string]string{
		"in plain words":       "CLIENT NO-EVICT on\r\n",
		"behind a large reply": big + lines("CLIENT NO-EVICT on"),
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
				t.Errorf("it has gone back; pins %v", env.pins())
			}
		})
	}
}
