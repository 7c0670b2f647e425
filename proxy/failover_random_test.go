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

// TestRandomFailovers switches the master back and forth while clients send random commands. Every
// command must get exactly one reply, in order, and the reply must be one that holdfast's
// guarantees allow.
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
		rc := &randomClient{env: env, c: env.dial(), rng: rand.New(rand.NewPCG(uint64(i), 5)), name: fmt.Sprint("client-", i)}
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
		case 1: // switch away and back before any client has reconnected
			env.name(next.Addr)
			env.move(old.Addr)
		case 2: // the old master refuses writes before the new one is known
			env.do(old, "REPLICAOF", "127.0.0.1", "1")
			env.believe("doubt", func(v *sentinel.View) bool { return !v.Serving() })
			env.move(next.Addr)
			env.do(old, "REPLICAOF", "NO", "ONE")
			master = 1 - master
		case 3: // the master kills its connections, which closes clients with an exclusive upstream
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
			t.Errorf("clients were closed for a reason other than the server: %v", st.Closed)
		}
	}
}

func awaitReplies(env *world, n int) {
	env.t.Helper()
	from := env.counters().Answered
	eventually(env.t, "more replies", func() bool { return env.counters().Answered >= from+uint64(n) })
}

// randomClient sends random commands and checks every reply.
type randomClient struct {
	env     *world
	c       *client
	rng     *rand.Rand
	name    string
	seq     int
	resp3   bool
	failure string
}

// expectation is a command and a predicate for its valid replies.
type expectation struct {
	cmd     string
	matches func(reply string) bool
}

// run sends commands until stop is closed or a reply is wrong. It reconnects when its connection is
// closed.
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
		_, _ = rc.c.nc.Write([]byte(out.String())) // the next read detects a closed connection
		for i, e := range batch {
			reply, err := rc.c.next()
			if closed := errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET); closed {
				rc.c, rc.resp3 = dialTo(rc.env.t, rc.env.addr), false
				break
			}
			if err != nil || !e.matches(reply) {
				rc.failure = fmt.Sprintf("reply to %q = %q, %v; pipeline: %q", cropped(e.cmd), cropped(reply), err, cropped(recentCommands(batch[:i+1])))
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

// orUncertain matches want or an -UNCERTAIN error.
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

// nextCommands generates a few related commands. Reads and commands that affect only the connection
// always succeed; writes may be uncertain.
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
	case 8: // a read-only transaction is never uncertain, but returns null if its WATCH was on a lost connection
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

// transaction generates a transaction that writes. If EXEC was in flight during a failover, all
// remaining replies are -UNCERTAIN. Every other reply must belong to this transaction.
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
