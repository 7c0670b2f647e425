package redistest

import (
	"fmt"
	"maps"
	"net"
	"strconv"
	"strings"
	"sync"
	"testing"
)

// NodeState is the state that a ScriptedNode reports.
type NodeState struct {
	Role     string   // "master" or "slave", as in ROLE and INFO; HELLO reports "replica"
	RunID    string   // INFO server
	PrevID   string   // master_replid2, which changes with each promotion; not reported if empty
	Offset   int64    // replication offset
	Replicas []string // master only: host:port of each replica
	Master   string   // replica only: host:port of its master
	LinkDown bool     // replica only: the link to the master is down
}

// ScriptedNode is a ScriptedServer that acts as a data node. It implements AUTH, CLIENT, COMMAND,
// ECHO, GET, HELLO, INFO, PING, QUIT, REPLICAOF, ROLE, SELECT, SET and the subscribe commands.
// Handle overrides any of them, and RequireAuth sets the password.
type ScriptedNode struct {
	*ScriptedServer

	mu    sync.Mutex
	state NodeState
	data  map[string]string
}

// NewScriptedNode starts a scripted master and closes it when the test ends.
func NewScriptedNode(tb testing.TB) *ScriptedNode {
	n := &ScriptedNode{
		ScriptedServer: NewScriptedServer(tb),
		state:          NodeState{Role: "master", RunID: newRunID()},
		data:           make(map[string]string),
	}
	n.addSessionHandlers(func() (mode, role string) {
		if n.State().Role == "master" {
			return "standalone", "master"
		}
		return "standalone", "replica"
	})
	n.Handle("SELECT", OK)
	n.Handle("ROLE", n.handleRole)
	n.Handle("INFO", n.handleInfo)
	n.Handle("REPLICAOF", n.handleReplicaOf)
	n.Handle("SLAVEOF", n.handleReplicaOf)
	n.Handle("GET", n.handleGet)
	n.Handle("SET", n.handleSet)
	return n
}

// Update calls f to modify the state. The change applies from the next command on.
func (n *ScriptedNode) Update(f func(*NodeState)) {
	n.mu.Lock()
	defer n.mu.Unlock()
	f(&n.state)
}

// State returns the current state. The caller must not modify its slices.
func (n *ScriptedNode) State() NodeState {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.state
}

// Data returns a copy of the keys and values stored with SET.
func (n *ScriptedNode) Data() map[string]string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return maps.Clone(n.data)
}

func (n *ScriptedNode) handleRole(c *Conn, _ []string) {
	st := n.State()
	if st.Role == "master" {
		c.WriteArray(3)
		c.WriteBulkString("master")
		c.WriteInt64(st.Offset)
		c.WriteArray(len(st.Replicas))
		for _, r := range st.Replicas {
			host, port, _ := net.SplitHostPort(r)
			c.WriteStrings(host, port, fmt.Sprint(st.Offset))
		}
		return
	}
	host, port, _ := net.SplitHostPort(st.Master)
	portNum, _ := strconv.Atoi(port) // 0 if Master is empty
	link := "connected"
	if st.LinkDown {
		link = "connect"
	}
	c.WriteArray(5)
	c.WriteBulkString(st.Role)
	c.WriteBulkString(host)
	c.WriteInt(portNum)
	c.WriteBulkString(link)
	c.WriteInt64(st.Offset)
}

// handleInfo returns the server and replication sections, whatever section is requested.
func (n *ScriptedNode) handleInfo(c *Conn, _ []string) {
	st := n.State()
	var b strings.Builder
	line := func(format string, args ...any) { fmt.Fprintf(&b, format+"\r\n", args...) }
	line("# Server\r\nredis_version:%s\r\nredis_mode:standalone\r\nrun_id:%s\r\ntcp_port:%s",
		serverVersion, st.RunID, portOf(n.Addr()))
	line("\r\n# Replication\r\nrole:%s", st.Role)
	if st.Role != "master" {
		host, port, _ := net.SplitHostPort(st.Master)
		link := "up"
		if st.LinkDown {
			link = "down"
		}
		line("master_host:%s\r\nmaster_port:%s\r\nmaster_link_status:%s", host, port, link)
		line("slave_repl_offset:%d\r\nslave_priority:100\r\nslave_read_only:1", st.Offset)
	}
	line("connected_slaves:%d", len(st.Replicas))
	for i, r := range st.Replicas {
		host, port, _ := net.SplitHostPort(r)
		line("slave%d:ip=%s,port=%s,state=online,offset=%d,lag=0", i, host, port, st.Offset)
	}
	line("master_failover_state:no-failover\r\nmaster_replid:%040d\r\nmaster_repl_offset:%d", 0, st.Offset)
	if st.PrevID != "" {
		line("master_replid2:%s", st.PrevID)
	}
	c.WriteBulkString(b.String())
}

// handleReplicaOf makes the node a replica, or a master for REPLICAOF NO ONE.
func (n *ScriptedNode) handleReplicaOf(c *Conn, args []string) {
	if len(args) != 3 {
		c.WriteError("ERR wrong number of arguments for 'replicaof' command")
		return
	}
	n.Update(func(st *NodeState) {
		if strings.EqualFold(args[1]+args[2], "noone") {
			st.Role, st.Master = "master", ""
			return
		}
		st.Role, st.Master, st.Replicas = "slave", net.JoinHostPort(args[1], args[2]), nil
	})
	c.WriteString("OK")
}

func (n *ScriptedNode) handleGet(c *Conn, args []string) {
	if len(args) != 2 {
		c.WriteError("ERR wrong number of arguments for 'get' command")
		return
	}
	n.mu.Lock()
	value, ok := n.data[args[1]]
	n.mu.Unlock()
	if !ok {
		c.WriteNull()
		return
	}
	c.WriteBulkString(value)
}

// handleSet supports no options, and fails on a replica.
func (n *ScriptedNode) handleSet(c *Conn, args []string) {
	if len(args) != 3 {
		c.WriteError("ERR syntax error")
		return
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.state.Role != "master" {
		c.WriteError("READONLY You can't write against a read only replica.")
		return
	}
	n.data[args[1]] = args[2]
	c.WriteString("OK")
}
