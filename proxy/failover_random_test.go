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
	"holdfast/internal/testkit/redistest"
	"holdfast/proxy/command"
	"holdfast/sentinel"
)

// TestRandomFailovers switches the master back and forth while clients send random commands. Every
// command must get exactly one reply, in order, and the reply must be one that holdfast's
// guarantees allow.
func TestRandomFailovers(t *testing.T) {
	rounds := 120
	if testing.Short() || seedSpares {
		rounds = 25
	}
	nodes := []*redistest.Node{startRedis(t), startRedis(t)}
	env := newTestEnv(t, nodes[0].Addr, func(cfg *config.Config) { cfg.Limits.Loops = 2 })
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
			env.fenceMaster()
			env.abortFailover()
		case 1: // switch away and back before any client has reconnected
			env.announceMaster(next.Addr)
			env.switchMaster(old.Addr)
		case 2: // the old master refuses writes before the new one is known
			env.doOnNode(old, "REPLICAOF", "127.0.0.1", "1")
			env.waitForView("in doubt", func(v *sentinel.View) bool { return !v.Serving() })
			env.switchMaster(next.Addr)
			env.doOnNode(old, "REPLICAOF", "NO", "ONE")
			master = 1 - master
		case 3: // the master kills its connections, which closes clients with an exclusive upstream
			env.doOnNode(old, "CLIENT", "KILL", "TYPE", "normal")
		default:
			env.switchMaster(next.Addr)
			master = 1 - master
		}
		if env.checkAccounting(); t.Failed() {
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

func awaitReplies(env *testEnv, n int) {
	env.t.Helper()
	from := env.counters().Answered
	eventually(env.t, "more replies", func() bool { return env.counters().Answered >= from+uint64(n) })
}

// randomClient sends random commands and checks every reply.
type randomClient struct {
	env     *testEnv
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
			reply, err := rc.c.tryRead()
			if closed := errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET); closed {
				rc.c, rc.resp3 = dialTo(rc.env.t, rc.env.addr), false
				break
			}
			if err != nil || !e.matches(reply) {
				rc.failure = fmt.Sprintf("reply to %q = %q, %v; pipeline: %q", truncateForLog(e.cmd), truncateForLog(reply), err, truncateForLog(recentCommands(batch[:i+1])))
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
	echo := expectation{encodeCommand("ECHO " + id), exactly(bulk(id))}
	switch rc.rng.IntN(11) {
	case 0:
		return []expectation{{encodeCommand("SET " + rc.name + " " + id), orUncertain(ok)}}
	case 1:
		return []expectation{{encodeCommand("SELECT " + fmt.Sprint(rc.rng.IntN(4))), exactly(ok)}, echo}
	case 2:
		return []expectation{{encodeCommand("CLIENT SETNAME " + id), exactly(ok)}, {encodeCommand("CLIENT GETNAME"), exactly(bulk(id))}}
	case 3:
		return rc.transaction(id)
	case 4:
		return []expectation{{encodeCommand("WATCH " + rc.name), exactly(ok)}, {encodeCommand("UNWATCH"), exactly(ok)}}
	case 5:
		rc.resp3 = !rc.resp3
		if rc.resp3 {
			return []expectation{{encodeCommand("HELLO 3"), hasAnyPrefix("%7\r\n")}}
		}
		return []expectation{{encodeCommand("HELLO 2"), hasAnyPrefix("*14\r\n")}}
	case 6:
		large := strings.Repeat("x", 70000)
		return []expectation{{string(command.Encode("SET", "large", large)), hasAnyPrefix(ok, "-UNCERTAIN ", "-MASTERDOWN ")}}
	case 7:
		return []expectation{{encodeCommand("BLPOP nothing 0.001"), hasAnyPrefix("*-1\r\n", "_\r\n", "-UNCERTAIN ")}, echo}
	case 8: // a read-only transaction is never uncertain, but returns null if its WATCH was on a lost connection
		all := []expectation{{encodeCommand("MULTI"), exactly(ok)}, {encodeCommand("ECHO " + id), exactly(queued)}, {encodeCommand("GET nothing"), exactly(queued)}, {encodeCommand("EXEC"), hasAnyPrefix("*2\r\n" + bulk(id))}}
		if rc.rng.IntN(2) == 0 {
			all[3].matches = hasAnyPrefix("*2\r\n"+bulk(id), "*-1\r\n", "_\r\n")
			all = append([]expectation{{encodeCommand("WATCH never"), exactly(ok)}}, all...)
		}
		return append(all, echo)
	default:
		return []expectation{echo, {encodeCommand("GET nothing"), hasAnyPrefix("$-1\r\n", "_\r\n")}}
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
		{encodeCommand("MULTI"), wantUnlessUncertain(ok)},
		{encodeCommand("ECHO " + one), wantUnlessUncertain(queued)},
		{encodeCommand("SET " + rc.name + " " + id), wantUnlessUncertain(queued)},
		{encodeCommand("ECHO " + two), wantUnlessUncertain(queued)},
		{encodeCommand("EXEC"), wantUnlessUncertain(array(bulk(one), ok, bulk(two)))},
	}
}
