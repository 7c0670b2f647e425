// Package postponed finds and closes the connections on which a node has postponed a command
// because of CLIENT PAUSE WRITE.
//
// A node does not start a postponed command, or any later one of that connection, until the pause
// ends. If it closes the connection first, they never run.
package postponed

import (
	"errors"
	"slices"
	"strconv"
	"strings"

	"holdfast/internal/nodeinfo"
	"holdfast/node"
	"holdfast/proxy/command"
)

// Node is a connection to one server process, on which client ids have a fixed meaning.
type Node struct {
	conn  *node.Conn
	table *command.Table
}

// Verify returns a Node if conn leads to the process with this run id. After a restart, the same
// ids belong to other clients.
func Verify(conn *node.Conn, runID string, table *command.Table) (*Node, error) {
	info, err := nodeinfo.Query(conn, "server")
	if err != nil {
		return nil, err
	}
	if runID == "" || info.RunID != runID {
		return nil, errors.New("the node has restarted")
	}
	return &Node{conn, table}, nil
}

// List returns those of the clients that have a postponed command, and no reply left to be written.
// ids must not be empty.
func (n *Node) List(ids []uint64) ([]uint64, error) {
	// The transaction tests the right to MULTI. Without it, the commands of Kill would run one by one.
	results, err := n.conn.Transact(listCommand(ids))
	if err != nil {
		return nil, err
	}
	clients, err := parseList(results[0])
	return n.filter(ids, clients), err
}

// Kill closes the clients, and returns those that List would have returned at that moment. The
// pause may have ended since an earlier List. ids must not be empty.
func (n *Node) Kill(ids []uint64) ([]uint64, error) {
	commands := [][]string{listCommand(ids)}
	for _, id := range ids {
		commands = append(commands, []string{"CLIENT", "KILL", "ID", strconv.FormatUint(id, 10)})
	}
	results, err := n.conn.Transact(append(commands, listCommand(ids))...)
	if err != nil {
		return nil, err
	}
	before, errBefore := parseList(results[0])
	after, errAfter := parseList(results[len(results)-1])
	if err := errors.Join(errBefore, errAfter); err != nil {
		return nil, err
	}
	// A server may free a killed client later, and the pause could end first.
	return slices.DeleteFunc(n.filter(ids, before), func(id uint64) bool { return after[id] != nil }), nil
}

func listCommand(ids []uint64) []string {
	args := []string{"CLIENT", "LIST", "ID"}
	for _, id := range ids {
		args = append(args, strconv.FormatUint(id, 10))
	}
	return args
}

// client contains the fields of a line of CLIENT LIST.
type client map[string]string

// parseList returns the clients in a reply to CLIENT LIST by id.
func parseList(reply node.Reply) (map[uint64]client, error) {
	text, err := reply.Text()
	if err != nil {
		return nil, err
	}
	clients := map[uint64]client{}
	for line := range strings.Lines(text) {
		c := client{}
		for field := range strings.FieldsSeq(line) {
			name, value, _ := strings.Cut(field, "=")
			c[name] = value
		}
		id, err := strconv.ParseUint(c["id"], 10, 64)
		if err != nil {
			return nil, errors.New("unexpected reply to CLIENT LIST")
		}
		clients[id] = c
	}
	return clients, nil
}

func (n *Node) filter(ids []uint64, clients map[uint64]client) []uint64 {
	return slices.DeleteFunc(slices.Clone(ids), func(id uint64) bool { return !clients[id].isPostponed(n.table) })
}

// isPostponed reports whether the client's command has not started, and all earlier replies are
// written. A postponed client has the flag b, but so has one whose command has started and blocks:
// BLPOP, WAIT, FLUSHALL or a module's command. Only a command that cannot block counts. In Valkey,
// a module can also block a client after any write, but the reply then counts towards omem.
func (c client) isPostponed(table *command.Table) bool {
	if !strings.Contains(c["flags"], "b") || c["obl"] != "0" || c["oll"] != "0" || c["omem"] != "0" {
		return false
	}
	r := table.Lookup(command.Encode(strings.Split(c["cmd"], "|")...))
	return r.Kind == command.Exec || r.Pauses && !r.Blocks && r.Pin == command.PinNone
}
