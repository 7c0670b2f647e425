package proxy

import (
	"testing"
	"time"

	"holdfast/internal/testkit/redistest"
	"holdfast/proxy/command"
)

// A waiting session may take a spare although it has no complete command, for example because that
// command has expired. It must still label the spare, or it would never be idle again.
func TestSpareIsLabeledWithoutCommand(t *testing.T) {
	skipUnlessShared(t) // only shared listeners have spares
	env := newTestEnv(t, startRedis(t).Addr)
	c := env.dial()
	c.doExpect(ok, "CLIENT", "SETNAME", "app")
	c.doExpect(pong, "PING")
	loop0 := env.proxy.loops[0]
	var tookSpare bool
	env.runOnLoop(loop0, func(l *loop) {
		s := l.onlySession()
		u := s.upstream
		l.detach(s)
		l.flushOrRetire(u) // it becomes a spare without the client's name
		s.setPin(command.PinBlocking)
		l.requestUpstream(s)
		tookSpare = s.upstream != nil && s.pending.HasOnlyInternal()
	})
	if !tookSpare {
		t.Fatal("the session took no spare that needs a label")
	}
	eventually(t, "the session to share again", func() (shares bool) {
		env.runOnLoop(loop0, func(l *loop) { shares = l.onlySession().pin.reason == command.PinNone })
		return shares
	})
}

// Otherwise the bytes would become part of the next client's reply.
func TestSpareIsClosedAfterPartOfStrayReply(t *testing.T) {
	skipUnlessShared(t)
	env, a, _ := newTwoNodeEnv(t)
	a.Handle("GET", redistest.Raw("$5\r\nab"))
	bystander, c := env.dial(), env.dial()
	bystander.doExpect(ok, "SET", "k", "v")
	c.doExpect(ok, "MULTI")
	c.doExpect(ok, "DISCARD")
	eventually(t, "a spare", func() bool { return env.numSpares() == 1 })
	var spare *upstream
	env.runOnLoop(env.proxy.loops[0], func(l *loop) {
		spare = l.backends[0].spares[0]
		spare.idleSince = l.now.Add(time.Hour)
		l.submit(spare, command.Encode("GET", "x"))
	})
	eventually(t, "the spare to be closed", func() (closed bool) {
		env.runOnLoop(env.proxy.loops[0], func(l *loop) { closed = !l.ownsUpstream(spare) })
		return closed
	})
	c.doExpect(ok, "MULTI")
}
