//go:build sim

package sim

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"holdfast/internal/sim/redismodel"
)

// Every command that reads or writes data contains a token, #ID#, in an argument that has no other
// effect or in its value. The token links the client's command to the bytes that holdfast sends and
// to each execution on a node.

// kind is what a command means for the checks.
type kind uint8

const (
	kindRead  kind = iota // may run any number of times
	kindWrite             // must run at most once
	kindPop               // BLPOP
	kindState             // changes the connection's state
	kindMulti
	kindExec
	kindDiscard
	kindQuery // has no token, and changes nothing
	kindScan
	kindWait
)

// outcome is what a reply has told the client about its command.
type outcome uint8

const (
	unanswered outcome = iota
	succeeded
	notExecuted
	uncertain
)

// connState is the state of a connection that affects a command.
type connState struct {
	db, proto int
	user      string
}

// command is one command of a client, and what has become of it.
type command struct {
	commandHistory
	id       int
	client   *client
	kind     kind
	args     []string
	state    connState    // in which the client expects it to run
	key      string       // with its database, if it is a GET or a SET of a string
	keys     []string     // key, and the further ones of an MSET or MGET
	tx       *transaction // set for MULTI, EXEC, DISCARD and what they enclose
	guards   *transaction // for WATCH: the transaction that follows
	want     string       // the reply, if it is known in advance
	large    bool         // it or its reply may be too large to buffer
	timeout  time.Duration
	script   string
	waitsFor *command // for WAIT: the client's last write

	readRecord

	end                 int           // number of bytes that the client has sent up to its end
	issuedAt, writtenAt time.Duration // when the client began and finished sending it; writtenAt is never until then
	abandoned           bool          // its client left while it was held
	confirmed           bool          // its reply says that replicas have it
	runs                []*execution
	outcome             outcome
	answeredAt          time.Duration
	answeredBy          *execution // whose reply the client got

	beyondReplayBytes bool // its pipeline exceeded limits.replay_bytes when it was issued
}

// transaction is a MULTI with its commands.
type transaction struct {
	watch   *command // may be nil
	multi   *command
	members []*command
}

// execution is one run of a command on a node.
type execution struct {
	redismodel.Execution
	executionRecord
	node     *node
	term     int // of the node
	onMaster bool
	empty    bool // the node had no data
	state    connState
	at       time.Duration
	sequence int
}

func (cmd *command) token() string { return "#" + strconv.Itoa(cmd.id) + "#" }

func (cmd *command) hasToken() bool { return cmd.kind <= kindPop }

func (cmd *command) writes() bool { return cmd.kind == kindWrite || cmd.kind == kindPop }

// setsState reports whether holdfast treats the command as one that may change the connection.
func (cmd *command) setsState() bool {
	return cmd.kind == kindState || cmd.kind == kindMulti || cmd.args[0] == "CLIENT"
}

// queued reports whether the command is between MULTI and EXEC.
func (cmd *command) queued() bool { return cmd.tx != nil && cmd.hasToken() }

func (cmd *command) String() string {
	words := make([]string, len(cmd.args))
	for i, arg := range cmd.args {
		words[i] = shorten(arg, 24)
	}
	return fmt.Sprintf("%s's %s", cmd.client.name, strings.Join(words, " "))
}

// shorten makes a value or a reply fit into one line of the trace.
func shorten(s string, limit int) string {
	s = strings.TrimSuffix(s, "\r\n")
	if len(s) > limit {
		s = fmt.Sprintf("%s...(%d bytes)", s[:limit], len(s))
	}
	return strings.NewReplacer("\r\n", " ", "\n", " ").Replace(s)
}

// commandOf returns the command whose token begins s, or nil.
func (w *world) commandOf(s string) *command {
	rest, isToken := strings.CutPrefix(s, "#")
	digits, _, closed := strings.Cut(rest, "#")
	if !isToken || !closed {
		return nil
	}
	if id, err := strconv.Atoi(digits); err == nil && id >= 0 && id < len(w.commands) {
		return w.commands[id]
	}
	return nil
}

// onExecute records that a node has run a command.
func (w *world) onExecute(e *redismodel.Execution) {
	var cmd *command
	for i := 1; i < len(e.Args) && cmd == nil; i++ {
		cmd = w.commandOf(e.Args[i])
	}
	w.recordPubSub(cmd, e)
	if cmd == nil {
		w.notePause(e.Args)
		return
	}
	w.executions++
	n := w.findNode(func(n *node) bool { return n.Node == e.Node })
	run := &execution{Execution: *e, node: n, term: n.term, onMaster: n.IsMaster(), empty: n.Last() == nil,
		state: connState{e.Conn.DB, e.Conn.Proto, e.Conn.User}, at: w.net.Now(), sequence: w.executions}
	if cmd.runs = append(cmd.runs, run); cmd.key != "" && run.Entry != nil && run.state.db == cmd.state.db {
		for _, key := range cmd.keys {
			w.writes[key] = append(w.writes[key], cmd)
		}
	}
	if w.net.Tracing() {
		w.net.Logf(n.Host.Name, "runs %v on connection %d, db %d: %s", cmd, e.Conn.ID, e.Conn.DB, shorten(string(e.Reply), 40))
	}
	w.checkExecution(cmd, run)
	if w.afterExecution != nil {
		w.afterExecution(cmd, run)
	}
}
