package proxy

import (
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"strings"
	"sync"
	"syscall"
	"testing"

	"holdfast/config"
	"holdfast/internal/redistest"
	"holdfast/proxy/command"
	"holdfast/sentinel"
)

// TestRandomFailovers moves the master to and fro while clients say all kinds of
// things. Whatever happens, each command has one answer, in its place, and it is
// one that the contract allows.
func TestRandomFailovers(t *testing.T) {
	rounds := 120
	if testing.Short() || sparesAbout {
		rounds = 25
	}
	nodes := []*redistest.Node{realRedis(t), realRedis(t)}
	env := newWorld(t, nodes[0].Addr, func(cfg *config.Config) { cfg.Limits.Loops = 2 })
	stop := make(chan struct{})
	var wg sync.WaitGroup
	clients := make([]*randomClient, 8)
	for i := range clients {
		rc := &randomClient{env: env, c: env.dial(), rng: rand.New(rand.NewPCG(uint64(i), 5)), name: fmt.Sprint("speaker-", i)}
		clients[i] = rc
		wg.Go(func() { rc.run(stop) })
	}
	r := rand.New(rand.NewPCG(7, 7))
	master := 0
	for range rounds {
		awaitReplies(env, 1+r.IntN(300))
		old, next := nodes[master], nodes[1-master]
		switch r.IntN(5) {
		case 0:
			env.fence()
			env.abort()
		case 1: // there and back, before anybody has arrived
			env.name(next.Addr)
			env.move(old.Addr)
		case 2: // the old master refuses writes before the new one is known
			env.do(old, "REPLICAOF", "127.0.0.1", "1")
			env.believe("doubt", func(v *sentinel.View) bool { return !v.Serving() })
			env.move(next.Addr)
			env.do(old, "REPLICAOF", "NO", "ONE")
			master = 1 - master
		case 3: // it drops its clients, and with them those that have a connection of their own
			env.do(old, "CLIENT", "KILL", "TYPE", "normal")
		default:
			env.move(next.Addr)
			master = 1 - master
		}
		if env.conserved(); t.Failed() {
			break
		}
	}
	awaitReplies(env, 100)
	close(stop)
	wg.Wait()
	for _, rc := range clients {
		if rc.failure != "" {
			t.Errorf("%s: %s", rc.name, rc.failure)
		}
	}
	st := env.counters()
	t.Logf("%d answered, %d resent, %v refused", st.Answered, st.Resent, st.Refused)
	for reason, n := range st.Closed {
		if n > 0 && reason != closeByServer.String() {
			t.Errorf("clients were cut: %v", st.Closed)
		}
	}
}

func awaitReplies(env *world, n int) {
	env.t.Helper()
	from := env.counters().Answered
	eventually(env.t, "answers", func() bool { return env.counters().Answered >= from+uint64(n) })
}

// randomClient is a client that checks every answer.
type randomClient struct {
	env     *world
	c       *client
	rng     *rand.Rand
	name    string
	seq     int
	resp3   bool
	failure string
}

// expectation is one command and what may be answered to it.
type expectation struct {
	cmd     string
	matches func(reply string) bool
}

// run ends when it is told to, or with the first answer that is wrong. When its
// connection ends it begins another.
func (rc *randomClient) run(stop <-chan struct{}) {
	for rc.failure == "" {
		select {
		case <-stop:
			return
		default:
		}
		var batch []expectation
		for range 1 + rc.rng.IntN(6) {
			batch = append(batch, rc.nextCommands()...)
		}
		var out strings.Builder
		for _, e := range batch {
			out.WriteString(e.cmd)
		}
		_, _ = rc.c.nc.Write([]byte(out.String())) // an end is read
		for i, e := range batch {
			reply, err := rc.c.next()
			if closed := errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET); closed {
				rc.c, rc.resp3 = dialTo(rc.env.t, rc.env.addr), false
				break
			}
			if err != nil || !e.matches(reply) {
				rc.failure = fmt.Sprintf("%q was answered %q, %v, in %q", cropped(e.cmd), cropped(reply), err, cropped(recentCommands(batch[:i+1])))
				return
			}
		}
	}
}

func recentCommands(batch []expectation) (all string) {
	for _, e := range batch[max(0, len(batch)-8):] {
		all += e.cmd
	}
	return all
}

// exactly this, or nothing is known.
func orUncertain(want string) func(string) bool {
	return func(reply string) bool { return reply == want || strings.HasPrefix(reply, "-UNCERTAIN ") }
}

func exactly(want string) func(string) bool {
	return func(reply string) bool { return reply == want }
}

func hasAnyPrefix(prefixes ...string) func(string) bool {
	return func(reply string) bool {
		for _, p := range prefixes {
			if strings.HasPrefix(reply, p) {
				return true
			}
		}
		return false
	}
}

// nextCommands makes up a few commands that belong together. Reads and what concerns only
// the connection are always answered; writes may be uncertain.
func (rc *randomClient) nextCommands() []expectation {
	rc.seq++
	id := fmt.Sprint(rc.name, "-", rc.seq)
	echo := expectation{line("ECHO " + id), exactly(bulk(id))}
	switch rc.rng.IntN(11) {
	case 0:
		return []expectation{{line("SET " + rc.name + " " + id), orUncertain(ok)}}
	case 1:
		return []expectation{{line("SELECT " + fmt.Sprint(rc.rng.IntN(4))), exactly(ok)}, echo}
	case 2:
		return []expectation{{line("CLIENT SETNAME " + id), exactly(ok)}, {line("CLIENT GETNAME"), exactly(bulk(id))}}
	case 3:
		return rc.transaction(id)
	case 4:
		return []expectation{{line("WATCH " + rc.name), exactly(ok)}, {line("UNWATCH"), exactly(ok)}}
	case 5:
		rc.resp3 = !rc.resp3
		if rc.resp3 {
			return []expectation{{line("HELLO 3"), hasAnyPrefix("%7\r\n")}}
		}
		return []expectation{{line("HELLO 2"), hasAnyPrefix("*14\r\n")}}
	case 6:
		large := strings.Repeat("x", 70000)
		return []expectation{{string(command.Encode("SET", "large", large)), hasAnyPrefix(ok, "-UNCERTAIN ", "-MASTERDOWN ")}}
	case 7:
		return []expectation{{line("BLPOP nothing 0.001"), hasAnyPrefix("*-1\r\n", "_\r\n", "-UNCERTAIN ")}, echo}
	case 8: // what only reads is never uncertain, but null if something was watched on another connection
		all := []expectation{{line("MULTI"), exactly(ok)}, {line("ECHO " + id), exactly(queued)}, {line("GET nothing"), exactly(queued)}, {line("EXEC"), hasAnyPrefix("*2\r\n" + bulk(id))}}
		if rc.rng.IntN(2) == 0 {
			all[3].matches = hasAnyPrefix("*2\r\n"+bulk(id), "*-1\r\n", "_\r\n")
			all = append([]expectation{{line("WATCH never"), exactly(ok)}}, all...)
		}
		return append(all, echo)
	default:
		return []expectation{echo, {line("GET nothing"), hasAnyPrefix("$-1\r\n", "_\r\n")}}
	}
}

// transaction: when its EXEC was under way what is not answered yet is not known,
// from there to the end. What is answered is of this transaction and of no other.
func (rc *randomClient) transaction(id string) []expectation {
	one, two := id+"-one", id+"-two"
	uncertain := false
	wantUnlessUncertain := func(want string) func(string) bool {
		return func(reply string) bool {
			if strings.HasPrefix(reply, "-UNCERTAIN ") {
				uncertain = true
				return true
			}
			return reply == want && !uncertain
		}
	}
	return []expectation{
		{line("MULTI"), wantUnlessUncertain(ok)},
		{line("ECHO " + one), wantUnlessUncertain(queued)},
		{line("SET " + rc.name + " " + id), wantUnlessUncertain(queued)},
		{line("ECHO " + two), wantUnlessUncertain(queued)},
		{line("EXEC"), wantUnlessUncertain(array(bulk(one), ok, bulk(two)))},
	}
}
