package redismodel

import (
	"flag"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"holdfast/internal/sim/simnet"
	"holdfast/internal/testkit/respclient"
)

var seeds = flag.Int("seeds", 12, "how many random sequences to compare with each real server")

const (
	randomSteps   = 600
	randomClients = 5 // client 0 is the administrator, and never blocks
)

// Commands are templates. {a,b} is a choice, <key> a key, <id> the id of a client, and <silent> an
// address. A ";" separates pipelined commands.
var (
	clientCommands = []string{
		"GET <key>", "SET <key> {1,x,9223372036854775807,01}", "set <key> 2 {NX,XX,GET,NX GET,NX XX,bad}", "DEL <key> <key>",
		"MSET <key> 4 <key> {5,5,5 odd}", "MGET <key> <key>",
		"INCR <key>", "GETDEL <key>", "DBSIZE", "RPUSH <key> {a,a b c}", "RPUSH <key> d", "LPOP <key>", "LLEN <key>",
		"LRANGE <key> {0,1,-2,x} {-1,0,9}", "BLPOP {<key>,<key> <key>} {0,999.5,-1,x}", "WAIT {0,0,0,1,x} {0,0,-1,x}",
		"SCAN {0,68719476736,x} MATCH k1 COUNT {1000,0,x}",
		"MULTI", "MULTI;SET <key> 3;INCR <key>", "EXEC", "EXEC", "EXEC", "DISCARD", "WATCH <key>", "UNWATCH", "WATCH <key> <key>;MULTI",
		"SELECT {0,0,0,1,16,x}", "PING", "PING {a,a b}", "ECHO hello", "RESET", "RESET;AUTH app one", "{QUIT,PING,PING};PING",
		"HELLO", "HELLO {2,3,3,4,x}", "HELLO {2,3} AUTH {app,default,nobody} {one,two,bad} SETNAME n", "HELLO 3 {AUTH app,SETNAME a␣b,x}",
		"AUTH {one,bad}", "AUTH {app,default,nobody} {one,two,bad}", "AUTH app two", "AUTH a b c", "ACL WHOAMI",
		"CLIENT SETNAME {me,a␣b}", "CLIENT GETNAME", "CLIENT SETINFO {lib-name,LIB-VER,x} {go,a␣b}",
		"CLIENT REPLY {ON,x}", "DISCARD;CLIENT REPLY {OFF,SKIP,SKIP};{PING,nope,SUBSCRIBE c1,CLIENT REPLY SKIP};ECHO x;CLIENT REPLY ON",
		"{SUBSCRIBE,SSUBSCRIBE,UNSUBSCRIBE,SUNSUBSCRIBE} {c1,c1 c1}", "{SUBSCRIBE,UNSUBSCRIBE} c1", "{PSUBSCRIBE,PUNSUBSCRIBE} c*",
		"UNSUBSCRIBE;PUNSUBSCRIBE;SUNSUBSCRIBE", "{PUBLISH,PUBLISH,SPUBLISH} {c1,c2} text",
		"{EVAL,EVAL_RO} {$get,$set,$set2} {1,1,1,5,-1,x} <key> v", "{EVALSHA,EVALSHA_RO} {$get.sha,$set.sha,$set2.sha,abc} 1 <key> v",
		"EVAL $fail 1 <key> v {READONLY␣not␣really,word}", "EVAL $error 0", "SCRIPT {LOAD $set,LOAD $get,FLUSH,EXISTS $set.sha $get.sha}",
		"{nope,nope a b,GET,CLIENT,CLIENT nope,CLIENT ID x,EXEC x,MULTI x}", "CONFIG GET {proto-max-bulk-len,replica-priority,nope}",
	}
	adminCommands = []string{
		"REPLICAOF <silent>", "{REPLICAOF,SLAVEOF} NO ONE", "REPLICAOF no one", "REPLICAOF NO ONE", "REPLICAOF host x",
		"CONFIG SET replica-serve-stale-data {yes,no,x}", "CONFIG SET min-replicas-to-write {0,0,0,1,x}", "CONFIG SET nope 1",
		"CONFIG SET replica-announced {yes,no};CONFIG GET replica-announced",
		"CLIENT PAUSE 999999 WRITE", "CLIENT UNPAUSE", "CLIENT UNPAUSE", "CLIENT UNPAUSE",
		"CLIENT UNBLOCK <id> {ERROR,ERROR,x}",
		"CLIENT UNPAUSE;CLIENT UNBLOCK <id> {,TIMEOUT}", // Redis 7.0 crashes if this finds a paused client
		"CLIENT KILL {ID <id>,ID <id>,TYPE pubsub,USER app,TYPE x}",
		"MULTI;REPLICAOF <silent>;CLIENT KILL ID <id>;EXEC;REPLICAOF NO ONE",
	}
	choices  = regexp.MustCompile(`\{[^}]*\}|<key>`)
	helloIDs = regexp.MustCompile(`(\$2\r\nid\r\n:|\$7\r\nversion\r\n\$)\d+(\r\n[\d.]+)?`)
)

// step is a pipeline from one client, and what each client receives because of it.
type step struct {
	client, target int // target is the client that <id> means
	commands       string
	frames         [randomClients][]string
}

func randomStep(r *simnet.Rand) step {
	s := step{client: r.IntN(randomClients), target: 1 + r.IntN(randomClients-1)}
	s.commands = choices.ReplaceAllStringFunc(simnet.Pick(r, choose(s.client == 0, adminCommands, clientCommands)...), func(choice string) string {
		if choice == "<key>" {
			return simnet.Pick(r, "k1", "k2", "k3")
		}
		return simnet.Pick(r, strings.Split(strings.Trim(choice, "{}"), ",")...)
	})
	return s
}

// player sends steps to a world.
type player struct {
	world world
	conns [randomClients]wire
	ids   [randomClients]string
}

func newPlayer(w world, withPassword bool) *player {
	p := &player{world: w}
	if w.setUser(0, "app", "one", "two"); withPassword {
		w.setUser(0, "default", "one")
	}
	for i := range p.conns {
		p.connect(i)
	}
	return p
}

func (p *player) connect(client int) {
	p.conns[client] = p.world.dial(0)
	hello := respclient.Decode(do(p.conns[client], "HELLO", "2", "AUTH", "default", "one"))
	p.ids[client] = hello.Elems[7].Text
}

func (p *player) send(s step) {
	text := strings.NewReplacer("<id>", p.ids[s.target], "<silent>", strings.Replace(p.world.silentAddr(), ":", " ", 1)).Replace(s.commands)
	p.conns[s.client].send(requests(strings.Split(text, ";")...))
}

// TestRandomCommands runs random commands on the model, and then expects the same bytes from a real
// server.
func TestRandomCommands(t *testing.T) {
	forEachVersion(t, func(t *testing.T, version, server string) {
		for seed := range uint64(*seeds) {
			t.Run(fmt.Sprint(seed), func(t *testing.T) {
				withPassword := seed%2 == 1
				var steps []step
				withModel(t, Options{Version: version}, 1, func(w *modelWorld) {
					steps = recordSteps(w, newPlayer(w, withPassword), simnet.NewRand(seed, "steps"))
				})
				replaySteps(t, newPlayer(newRealWorld(t, version, server, 1), withPassword), steps)
			})
		}
	})
}

func recordSteps(w *modelWorld, p *player, r *simnet.Rand) (steps []step) {
	for range randomSteps {
		s := randomStep(r)
		p.send(s)
		w.net.Sleep(time.Millisecond)
		for i, c := range p.conns {
			for frame := c.(*modelWire).poll(); frame != ""; frame = c.(*modelWire).poll() {
				if s.frames[i] = append(s.frames[i], frame); frame == closed {
					p.connect(i)
					break
				}
			}
		}
		steps = append(steps, s)
	}
	return steps
}

// replaySteps finds a frame that the model lacks when it reads the next one of that client.
func replaySteps(t *testing.T, p *player, steps []step) {
	for at, s := range steps {
		p.send(s)
		for i, frames := range s.frames {
			for _, want := range frames {
				got := p.conns[i].next()
				if helloIDs.ReplaceAllString(got, "") != helloIDs.ReplaceAllString(want, "") {
					for _, s := range steps[max(at-40, 0) : at+1] {
						t.Logf("client %d (<id> is %d): %s -> %q", s.client, s.target, s.commands, s.frames)
					}
					t.Fatalf("step %d, client %d:\nserver: %q\nmodel:  %q", at, i, got, want)
				}
				if got == closed {
					p.connect(i)
				}
			}
		}
		// A step may have no reply. After two more rounds of its event loop, the server has read it.
		do(p.conns[0], "ECHO", "1")
		do(p.conns[0], "ECHO", "2")
	}
}
