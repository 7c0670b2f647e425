package proxy

import (
	"strings"
	"testing"

	"holdfast/config"
	"holdfast/internal/redistest"
)

// unreadable is more than the sockets to a client hold.
const unreadable = 16 << 20

// readingLarge returns a proxy whose only replica has the key large.
func readingLarge(t *testing.T, changes ...func(*config.Config)) *world {
	c := redistest.New(t, redistest.Options{Replicas: 1})
	w := newReading(t, c, changes...)
	w.do(c.Nodes[0], "SETRANGE", "large", unreadable-1, "\x00")
	eventually(t, "the replica to have it", func() bool { return w.do(c.Nodes[1], "STRLEN", "large") == int64(unreadable) })
	return w
}

// TestNobodyWaitsForWhoDoesNotReadAReplica, neither before nor behind that client in one round.
func TestNobodyWaitsForWhoDoesNotReadAReplica(t *testing.T) {
	for _, consistency := range []config.Consistency{config.BySession, config.Eventual} {
		t.Run(string(consistency), func(t *testing.T) {
			w := readingLarge(t, func(cfg *config.Config) { cfg.Listeners[0].Consistency = consistency })
			w.dial().want(ok, "SET", "k", "v")
			for slow := range 2 {
				both := []*client{w.dial(), w.dial()}
				for _, c := range both {
					eventually(t, "a replica to answer", func() bool {
						before, _ := w.readAt()
						reply := c.ask("GET", "k")
						n, _ := w.readAt()
						return n > before && reply == bulk("v")
					})
				}
				keys := []string{"k", "k"}
				keys[slow] = "large"
				w.onLoop(w.p.loops[0], func(*loop) {
					for i, c := range both {
						c.cmd("GET", keys[i])
					}
				})
				both[1-slow].expect(bulk("v"))
				both[1-slow].want(pong, "PING")
				both[slow].reset()
			}
		})
	}
}

// TestDrainTearsNoReplyOfAReplica by telling its client to move.
func TestDrainTearsNoReplyOfAReplica(t *testing.T) {
	w := readingLarge(t, longDrain)
	c := w.dial()
	c.wantPrefix("%", "HELLO", "3")
	c.want(ok, "CLIENT", "MAINT_NOTIFICATIONS", "ON", "MOVING-ENDPOINT-TYPE", "none")
	eventually(t, "a replica to answer", func() bool { c.ask("GET", "k"); n, _ := w.readAt(); return n > 0 })
	c.cmd("GETRANGE", "large", "0", "-1")
	eventually(t, "the reply to stand", func() bool { _, out := w.held(); return out > 1<<20 })
	done := w.drain()
	c.expect(bulk(strings.Repeat("\x00", unreadable)))
	w.ends(done)
}
