package proxy

import (
	"testing"

	"holdfast/proxy/command"
)

// TestBlockingStreamReadIsPinned checks that a stream read with BLOCK gets an exclusive upstream,
// however its arguments are written.
func TestBlockingStreamReadIsPinned(t *testing.T) {
	skipUnlessShared(t)
	node := startRedis(t)
	env := newTestEnv(t, node.Addr)
	for _, group := range [][]any{{"s", "g"}, {"s", "block"}, {"s", "streams"}, {"block", "g"}} {
		env.doOnNode(node, "XGROUP", "CREATE", group[0], group[1], "$", "MKSTREAM")
	}
	reads := map[string]bool{
		string(command.Encode("XREAD", "BLOCK\x00", "0", "STREAMS", "s", "$")): true, // Redis compares options as C strings
	}
	for cmd, blocks := range map[string]bool{
		"XREAD STREAMS s $":                                      false,
		"XREAD COUNT 1 STREAMS block 0":                          false,
		"xread count 1 bLoCk 0 streams s $":                      true,
		"XREAD BLOCK 5 COUNT 1 BLOCK 0 STREAMS s $":              true,
		"XREADGROUP GROUP g block STREAMS s >":                   false,
		"XREADGROUP GROUP g c STREAMS block >":                   false,
		"XREADGROUP GROUP streams streams BLOCK 0 STREAMS s >":   true,
		"XREADGROUP NOACK BLOCK 0 GROUP g c STREAMS s >":         true,
		"XREADGROUP COUNT 1 NOACK GROUP g c BLOCK 0 STREAMS s >": true,
	} {
		reads[encodeCommand(cmd)] = blocks
	}
	other := env.dial()
	other.doExpect(pong, "PING")
	for frame, blocks := range reads {
		c := env.dial()
		c.doExpect(pong, "PING")
		c.send(frame)
		if !blocks {
			c.read()
			if pinned := env.numPinned(); pinned != 0 {
				t.Errorf("%q was pinned although it does not block", frame)
			}
			continue
		}
		env.waitForBlockedClients(node, 1)
		if pinned := env.numPinned(); pinned != 1 {
			t.Fatalf("%q blocks on a shared upstream", frame)
		}
		other.doExpect(pong, "PING")
		c.close()
		env.waitForBlockedClients(node, 0)
		eventually(t, "the session to be closed", func() bool { return env.numPinned() == 0 })
	}
}
