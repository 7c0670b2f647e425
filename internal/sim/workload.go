//go:build sim

package sim

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"holdfast/internal/sim/redismodel"
	"holdfast/internal/sim/simnet"
	"holdfast/internal/testkit/respclient"
)

const (
	scanDB   = 5 // has scanKeys keys, which no client changes
	scanKeys = 24
	ok       = "+OK\r\n"

	registerPrefix = "register" // keys that all clients read and write
	largeKey       = "large"
)

var channels = []string{"news", "events"}

// plan generates the commands of one client. It tracks the state that the client asks for.
type plan struct {
	c        *client
	rand     *simnet.Rand
	prefix   string // of the keys that only this application uses
	commands []*command

	state      connState
	name       string
	subscribed map[string]bool
	lastWrite  *command
	tx         *transaction // the one being generated
}

// operation adds commands to a plan.
type operation func(*plan)

// chooseOperations returns the operations of an application. Each leaves out many, because a mix of
// all would nearly always keep a client on its own connection.
func (w *world) chooseOperations(r *simnet.Rand) []operation {
	all := []operation{(*plan).set, (*plan).get, (*plan).get}
	switch {
	case w.subscribers:
		return []operation{simnet.Pick(r, (*plan).publishOrSubscribe, (*plan).publishOrSubscribe, (*plan).subscribeToAll)}
	case w.operations != nil:
		return append([]operation{(*plan).get, (*plan).get, (*plan).get}, w.operations[simnet.Pick(r, 0, 0, r.IntN(len(w.operations)+1)):]...)
	case w.hotKey && r.OneIn(2):
		return simnet.Pick(r, all[1:], append(all, (*plan).get, (*plan).get), append(all, (*plan).setMany, (*plan).getMany))
	case r.OneIn(6):
		all = all[1:]
	}
	if w.largeValues && r.OneIn(2) {
		all = append(all, (*plan).large)
	}
	for _, op := range []operation{(*plan).echo, (*plan).transaction, (*plan).watchedTransaction, (*plan).push, (*plan).pop, (*plan).publish, (*plan).subscribe,
		(*plan).script, (*plan).selectDB, (*plan).hello, (*plan).login, (*plan).setName, (*plan).scan, (*plan).wait, (*plan).burst, (*plan).reset,
		(*plan).setMany, (*plan).getMany} {
		if r.OneIn(4) {
			all = append(all, op)
		}
	}
	for i, op := range all {
		all[i] = func(p *plan) {
			if len(p.subscribed) > 0 && p.state.proto == 2 {
				p.subscribe() // RESP2 allows nothing else
			} else {
				op(p)
			}
		}
	}
	return all
}

func newPlan(c *client, r *simnet.Rand, prefix string) *plan {
	p := &plan{c: c, rand: r, prefix: prefix}
	p.resetState()
	return p
}

func (p *plan) resetState() {
	p.state, p.name, p.subscribed, p.lastWrite = connState{proto: 2, user: "default"}, "", map[string]bool{}, nil
	if p.usesHoldfastLogin() {
		p.state.user = holdfastUser
	}
}

func (p *plan) usesHoldfastLogin() bool { return p.c.listener.Trust || p.c.listener.Password != "" }

func (p *plan) take(n int) []*command {
	taken := p.commands[:n]
	p.commands = p.commands[n:]
	return taken
}

// add appends a command. In its arguments, a leading "#" stands for its token.
func (p *plan) add(k kind, args ...string) *command {
	w := p.c.w
	cmd := &command{id: len(w.commands), client: p.c, kind: k, args: args, state: p.state, tx: p.tx}
	for i, arg := range args {
		if rest, found := strings.CutPrefix(arg, "#"); found {
			args[i] = cmd.token() + rest
		}
	}
	if cmd.writes() {
		p.lastWrite = cmd
	}
	if cmd.queued() {
		p.tx.members = append(p.tx.members, cmd)
	}
	w.commands, p.commands = append(w.commands, cmd), append(p.commands, cmd)
	return cmd
}

func (p *plan) handshake() {
	if l := p.c.listener; p.c.w.logins && !l.Trust && p.rand.OneIn(10) {
		p.c.unauthenticated = true
		if p.rand.OneIn(2) {
			p.add(kindState, "AUTH", "wrong").want = ok
		}
		p.set()
		return
	}
	p.authenticate()
	for _, op := range []operation{(*plan).hello, (*plan).selectDB, (*plan).setName} {
		if p.rand.OneIn(3) {
			op(p)
		}
	}
}

// authenticate sends the login that the listener requires, if any.
func (p *plan) authenticate() {
	if p.c.listener.Password != "" {
		p.add(kindState, "AUTH", listenerPassword).want = ok
	} else {
		p.login()
	}
}

func (p *plan) login() {
	if !p.c.w.logins || p.usesHoldfastLogin() {
		return
	}
	user := simnet.Pick(p.rand, clientUsers...)
	password := p.c.w.passwords[user]
	if p.c.passwords[user] == "" {
		p.c.passwords[user] = password
	}
	if p.state.user = user; p.rand.OneIn(2) {
		p.add(kindState, "AUTH", user, password).want = ok
	} else {
		p.add(kindState, "HELLO", strconv.Itoa(p.state.proto), "AUTH", user, password)
	}
}

func (p *plan) hello() {
	if len(p.subscribed) == 0 {
		p.state.proto = simnet.Pick(p.rand, 2, 3, 3)
		p.add(kindState, "HELLO", strconv.Itoa(p.state.proto))
	}
}

func (p *plan) selectDB() {
	if !p.c.w.hotKey {
		p.useDB(p.rand.IntN(3))
	}
}

func (p *plan) useDB(db int) {
	p.state.db = db
	p.add(kindState, "SELECT", strconv.Itoa(db)).want = ok
}

func (p *plan) setName() {
	if p.name == "" || p.rand.OneIn(4) {
		p.name = fmt.Sprint(p.c.name, "-", p.rand.IntN(10))
		p.add(kindState, "CLIENT", "SETNAME", p.name).want = ok
	} else {
		p.add(kindQuery, "CLIENT", "GETNAME").want = respclient.Bulk(p.name)
	}
}

func (p *plan) reset() {
	if p.rand.OneIn(4) {
		p.add(kindState, "RESET").want = "+RESET\r\n"
		p.resetState()
		p.authenticate()
	}
}

// addOnKey appends a command that reads or replaces the string in key.
func (p *plan) addOnKey(key string, k kind, args ...string) *command {
	return p.addOnKeys([]string{key}, k, args...)
}

func (p *plan) addOnKeys(keys []string, k kind, args ...string) *command {
	p.leaveScanDB()
	cmd := p.add(k, args...)
	for _, key := range keys {
		cmd.keys = append(cmd.keys, keyIn(p.state.db, key))
	}
	cmd.key = cmd.keys[0]
	return cmd
}

func keyIn(db int, key string) string { return strconv.Itoa(db) + "/" + key }

func (p *plan) someKey() string {
	if p.c.w.hotKey {
		return simnet.Pick(p.rand, registerPrefix+":a", registerPrefix+":a", p.prefix+":a")
	}
	return simnet.Pick(p.rand, p.prefix, p.prefix, registerPrefix) + simnet.Pick(p.rand, ":a", ":b")
}

func (p *plan) set() {
	if key := p.someKey(); p.rand.OneIn(4) {
		p.addOnKey(key, kindWrite, "SET", key, "#", "GET")
	} else {
		p.addOnKey(key, kindWrite, "SET", key, "#")
	}
}

// overwrite is a write whose reply has no data, so acknowledge never delivers it unconfirmed.
func (p *plan) overwrite() {
	key := p.someKey()
	p.addOnKey(key, kindWrite, "SET", key, "#")
}

func (p *plan) get() {
	key := p.someKey()
	p.addOnKey(key, kindRead, "MGET", key, "#")
}

// someKeys returns two or three different keys in any order.
func (p *plan) someKeys() []string {
	keys := []string{registerPrefix + ":a", registerPrefix + ":b", p.prefix + ":a", p.prefix + ":b"}
	p.rand.Shuffle(len(keys), func(i, j int) { keys[i], keys[j] = keys[j], keys[i] })
	return keys[:2+p.rand.IntN(2)]
}

// setMany writes the same token to several keys.
func (p *plan) setMany() {
	keys, args := p.someKeys(), []string{"MSET"}
	for _, key := range keys {
		args = append(args, key, "#")
	}
	p.addOnKeys(keys, kindWrite, args...)
}

func (p *plan) getMany() {
	keys := p.someKeys()
	p.addOnKeys(keys, kindRead, slices.Concat([]string{"MGET"}, keys, []string{"#"})...)
}

func (p *plan) echo() { p.add(kindRead, "ECHO", "#") }

// burst sends more commands than a client may have in flight on a shared connection.
func (p *plan) burst() {
	if p.rand.OneIn(12) && len(p.c.pending) == 0 {
		key := p.prefix + ":a"
		for range simnet.Pick(p.rand, 20, 20, 300) {
			if p.rand.OneIn(2) {
				p.addOnKey(key, kindWrite, "SET", key, "#")
			} else {
				p.addOnKey(key, kindRead, "MGET", key, "#")
			}
		}
	}
}

var padding = strings.Repeat("x", 300<<10)

func (p *plan) large() {
	if !p.c.w.largeValues || !p.rand.OneIn(3) {
		return
	}
	if key := p.prefix + ":" + largeKey; p.rand.OneIn(2) {
		p.addOnKey(key, kindWrite, "SET", key, "#"+padding[:simnet.Pick(p.rand, 6<<10, 70<<10, 70<<10, 300<<10)]).large = true
	} else {
		p.addOnKey(key, kindRead, "MGET", key, "#").large = true
	}
}

// largeReplies writes a value that is too large to buffer, and then only reads it.
func (p *plan) largeReplies() {
	key := p.prefix + ":" + largeKey
	if p.leaveScanDB(); len(p.c.w.writes[keyIn(p.state.db, key)]) == 0 && p.lastWrite == nil {
		p.addOnKey(key, kindWrite, "SET", key, "#"+padding[:150<<10]).large = true
	}
	p.addOnKey(key, kindRead, "MGET", key, "#").large = true
}

// manyReplies asks for more than holdfast may buffer, in values that keep the client on a shared connection.
func (p *plan) manyReplies() {
	if key := p.prefix + ":medium"; len(p.commands) == 0 {
		p.addOnKey(key, kindWrite, "SET", key, "#"+padding[:15<<10]).large = true
		for range 80 {
			p.addOnKey(key, kindRead, "MGET", key, "#").large = true
		}
	}
}

func (p *plan) transaction() { p.transactionAfter(nil) }

func (p *plan) watchedTransaction() {
	p.leaveScanDB()
	watch := p.add(kindState, "WATCH", p.someKey(), "#")
	watch.want = ok
	p.transactionAfter(watch)
}

func (p *plan) transactionAfter(watch *command) {
	p.leaveScanDB()
	p.tx = &transaction{watch: watch}
	if watch != nil {
		watch.guards = p.tx
	}
	p.tx.multi = p.add(kindMulti, "MULTI")
	p.tx.multi.want = ok
	for range 1 + p.rand.IntN(3) {
		simnet.Pick(p.rand, p.set, p.set, p.setMany, p.get, p.getMany, p.push, p.large)()
	}
	if p.rand.OneIn(8) {
		p.add(kindDiscard, "DISCARD").want = ok
	} else {
		p.add(kindExec, "EXEC")
	}
	p.tx = nil
}

func (p *plan) leaveScanDB() {
	if p.state.db == scanDB {
		p.useDB(0)
	}
}

func (p *plan) push() {
	p.leaveScanDB()
	p.add(kindWrite, "RPUSH", "queue", "#")
}

func (p *plan) pop() {
	p.leaveScanDB()
	timeout := simnet.Pick(p.rand, 50*ms, 500*ms, 2*time.Second)
	p.add(kindPop, "BLPOP", "queue", "#", strconv.FormatFloat(timeout.Seconds(), 'f', -1, 64)).timeout = timeout
}

func (p *plan) publish() { p.add(kindWrite, "PUBLISH", simnet.Pick(p.rand, channels...), "#") }

func (p *plan) publishOrSubscribe() {
	if p.c.replicaOnly() {
		p.subscribeToAll()
	} else {
		p.publish()
	}
}

func (p *plan) subscribeToAll() {
	if len(p.subscribed) < len(channels) {
		p.subscribe()
	}
}

func (p *plan) subscribe() {
	switch channel := simnet.Pick(p.rand, channels...); {
	case !p.subscribed[channel]:
		p.subscribeTo(channel)
	case p.rand.OneIn(4):
		delete(p.subscribed, channel)
		p.add(kindState, "UNSUBSCRIBE", channel)
	case p.state.proto == 2:
		p.add(kindQuery, "PING").want = respclient.Array(respclient.Bulk("pong"), respclient.Bulk(""))
	}
}

// subscribeTo first gives the client a name, by which checkGap recognizes its connections.
func (p *plan) subscribeTo(channel string) {
	if p.name == "" {
		p.setName()
	}
	p.subscribed[channel] = true
	p.add(kindState, "SUBSCRIBE", channel)
}

// subscribeAndRead subscribes with RESP3, which allows other commands.
func (p *plan) subscribeAndRead() {
	if p.state.proto != 3 {
		p.state.proto = 3
		p.add(kindState, "HELLO", "3")
	}
	p.subscribe()
}

// scriptErrors look like refusals, after which holdfast would send a command again.
var scriptErrors = []string{"READONLY You can't write against a read only replica.", "LOADING Redis is loading the dataset in memory", "NOREPLICAS Not enough good replicas to write."}

func (p *plan) script() {
	key := p.prefix + ":b"
	body, args := redismodel.ScriptSet, []string{"1", key, "#"}
	if p.rand.OneIn(4) {
		body, args = redismodel.ScriptSetThenFail, append(args, simnet.Pick(p.rand, scriptErrors...))
	}
	call := []string{"EVAL", body}
	if p.c.holdfast.scripts[body] && !p.c.tunnel() && !p.c.replicaOnly() {
		call = []string{"EVALSHA", redismodel.SHA(body)}
	}
	p.addOnKey(key, kindWrite, append(call, args...)...).script = body
}

// scan asks for the next page, unless the cursor for it is not known yet.
func (p *plan) scan() {
	if s := &p.c.scan; !s.awaitsPage {
		if s.awaitsPage = true; p.state.db != scanDB {
			p.useDB(scanDB)
		}
		p.add(kindScan, "SCAN", strconv.FormatUint(s.cursor, 10), "COUNT", "6")
	}
}

func (p *plan) wait() {
	if p.c.replicaOnly() {
		return
	}
	if p.rand.OneIn(2) {
		p.set()
	}
	cmd := p.add(kindWait, "WAIT", simnet.Pick(p.rand, "1", "2"), "100")
	cmd.timeout, cmd.waitsFor = 100*ms, p.lastWrite
}
