package proxy

import (
	"strings"
	"testing"

	"holdfast/config"
	"holdfast/sentinel"
)

// swap sets a variable and returns a function that restores it.
func swap[T any](variable *T, value T) (restore func()) {
	old := *variable
	*variable = value
	return func() { *variable = old }
}

// TestCheckReportsCorruptState corrupts a loop in which one client awaits a reply on a shared
// upstream, one field at a time.
func TestCheckReportsCorruptState(t *testing.T) {
	node := startRedis(t)
	env := newTestEnv(t, node.Addr, func(cfg *config.Config) { cfg.Listeners[0].Mode = config.Shared })
	idle, busy := env.dial(), env.dial()
	idle.doExpect(pong, "PING")
	busy.doExpect(ok, "SET", "k", "1")
	env.dial().doExpect(ok, "CLIENT", "PAUSE", "600000", "WRITE")
	defer env.dial().doExpect(ok, "CLIENT", "UNPAUSE")
	busy.sendCommand("SET", "k", "2")

	l := env.proxy.loops[0]
	eventually(t, "a round that ends with the write in flight", func() (checked bool) {
		env.runOnLoop(l, func(l *loop) {
			var idle, busy *session
			for s := range l.allSessions() {
				if s.pending.AwaitsSharedReply() {
					busy = s
				} else if s.sharedState() != nil {
					idle = s
				}
			}
			// A task runs within a round, where the invariants need not hold.
			if checked = idle != nil && busy != nil && l.check() == nil; checked {
				expectCorruptionReported(t, l, idle, busy)
			}
		})
		return checked
	})
}

func expectCorruptionReported(t *testing.T, l *loop, idle, busy *session) {
	u := busy.upstream
	order := &u.shared.replyOrder
	for _, c := range []struct {
		want    string
		corrupt func() (restore func())
	}{
		{"wake-up: the session has unprocessed input", func() func() { return swap(&idle.in.mayHaveMore, true) }},
		{"wake-up: the shared upstream may have unread replies", func() func() { return swap(&u.readPending, true) }},
		{"wake-up: the shared upstream expects replies", func() func() {
			restoreFlag, restoreList := swap(&u.watched, false), swap(&l.watched, nil)
			return func() { restoreFlag(); restoreList() }
		}},
		{"deadline: the hold timer", func() func() { return swap(&idle.wait.since, l.now) }},
		{"queues: the session's flags", func() func() { return swap(&idle.wait.woken, true) }},
		{"phase:", func() func() { return swap(&idle.phase, phaseWaiting) }},
		{"membership:", func() func() { return swap(&u.shared.members, nil) }},
		{"pool key:", func() func() { return swap(&u.shared.pool.key.db, 3) }},
		{"reply order:", func() func() { return swap(&order.runs.items()[0].count, order.runs.items()[0].count+1) }},
		{"pending queue:", func() func() {
			busy.pending.MarkSent(1)
			return func() { busy.pending.MarkSent(-1) }
		}},
		{"superseded View:", func() func() { return swap(&u.view, &sentinel.View{}) }},
		{"descriptors:", func() func() { return swap(&idle.fd, busy.fd) }},
		{"counters: output bytes", func() func() { return swap(&l.outputBytes, 1) }},
		{"counters: held bytes", func() func() { return swap(&l.heldBytes, 1) }},
		{"counters: commands in flight", func() func() {
			busy.backend.counters.add(statAnswered, 1)
			return func() { busy.backend.counters.add(statAnswered, -1) }
		}},
	} {
		restore := c.corrupt()
		err := l.check()
		restore()
		if err == nil || !strings.HasPrefix(err.Error(), c.want) {
			t.Errorf("check returned %v, want %q", err, c.want)
		}
	}
}
