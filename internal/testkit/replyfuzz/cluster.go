package replyfuzz

import (
	"context"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"syscall"
	"time"

	"holdfast/internal/testkit/respclient"
)

// The addresses of a Cluster. No socket is opened for them.
const (
	First    = "127.0.0.1:1" // the first master
	Second   = "127.0.0.1:2" // its replica, which SENTINEL FAILOVER promotes
	Sentinel = "127.0.0.1:3" // monitors them as mymaster
	Peer     = "127.0.0.1:4" // a second Sentinel
)

// Cluster is two nodes and two Sentinels in memory, whose replies a Mutator damages.
type Cluster struct {
	mu          sync.Mutex
	mutator     *Mutator
	settings    map[string]string
	subscribers []chan string
	promoteAt   time.Time // zero until a failover is requested
	demoted     bool      // First has executed REPLICAOF
	crashed     bool
	restarts    int
}

// NewCluster returns a healthy cluster.
func NewCluster(m *Mutator) *Cluster {
	return &Cluster{mutator: m, settings: map[string]string{"min-replicas-to-write": "0", "min-replicas-max-lag": "10", "replica-read-only": "yes", "appendonly": "no",
		"replica-priority": "100", "maxmemory": "1000", "maxclients": "100", "bind": "* -::*", "masterauth": "word", "notify-keyspace-events": "AKE",
		"client-output-buffer-limit": "normal 0 0 0 slave 1 1 1", "proto-max-bulk-len": "536870912"}}
}

// Crash makes First refuse new connections.
func (c *Cluster) Crash() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.crashed = true
}

// Restart gives First a new run id and no data.
func (c *Cluster) Restart() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.crashed = false
	c.restarts++
}

// Dial connects to a server of the cluster, and refuses all other addresses.
func (c *Cluster) Dial(_ context.Context, _, addr string) (net.Conn, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if (addr != First || c.crashed) && addr != Second && addr != Sentinel && addr != Peer {
		return nil, syscall.ECONNREFUSED
	}
	client, server := net.Pipe()
	go c.serve(server, addr)
	return client, nil
}

// serve answers commands until conn is closed.
func (c *Cluster) serve(conn net.Conn, addr string) {
	out, done := make(chan string, 256), make(chan struct{}) // a pipe has no buffer
	defer close(done)
	go func() {
		for {
			select {
			case reply := <-out:
				_, _ = io.WriteString(conn, reply)
			case <-done:
				return
			}
		}
	}()
	var in []byte
	var queued [][]string // nil outside a transaction
	for {
		frame, err := respclient.ReadFrame(conn, &in)
		if err != nil {
			return
		}
		var args []string
		for _, arg := range respclient.Decode(frame).Elems {
			args = append(args, arg.Text)
		}
		c.mu.Lock()
		reply := ok
		switch {
		case args[0] == "MULTI":
			queued = [][]string{}
		case args[0] == "EXEC":
			var results []string
			for _, args := range queued {
				results = append(results, c.nodeReply(addr, args))
			}
			reply, queued = array(results...), nil
		case queued != nil:
			reply, queued = "+QUEUED\r\n", append(queued, args)
		case addr == Sentinel || addr == Peer:
			reply = c.sentinelReply(addr, args, out)
		default:
			reply = c.nodeReply(addr, args)
		}
		reply = c.mutator.Sometimes(reply)
		c.mu.Unlock()
		out <- reply
	}
}

const ok = "+OK\r\n"

var array, bulk, integer = respclient.Array, respclient.Bulk, respclient.Integer

// list returns an array of the words in a text.
func list(format string, args ...any) string {
	return respclient.Request(strings.Fields(fmt.Sprintf(format, args...))...)
}

// lines returns a string with a line for each word in a text.
func lines(format string, args ...any) string {
	return bulk(strings.ReplaceAll(fmt.Sprintf(format, args...), " ", "\r\n"))
}

func (c *Cluster) promoted() bool { return !c.promoteAt.IsZero() && !time.Now().Before(c.promoteAt) }

// ports returns those of the master and of the replica.
func (c *Cluster) ports() (master, replica int) {
	if c.promoted() {
		return 2, 1
	}
	return 1, 2
}

func (c *Cluster) link(up, down string) string {
	if c.crashed || c.restarts > 0 {
		return down
	}
	return up
}

func (c *Cluster) sentinelReply(addr string, args []string, out chan string) string {
	master, replica := c.ports()
	stage, flags := "none", "slave"
	if !c.promoteAt.IsZero() && !c.promoted() && addr == Sentinel {
		stage, flags = "wait_promotion", "slave,promoted"
	}
	switch strings.Join(args[:min(2, len(args))], " ") {
	case "INFO":
		return lines("run_id:%s sentinel_tilt:0 master0:name=mymaster,status=ok", addr)
	case "PING":
		return array(bulk("pong"), bulk(""))
	case "PSUBSCRIBE *":
		if addr == Sentinel {
			c.subscribers = append(c.subscribers, out)
		}
	case "SENTINEL MYID":
		return bulk("id" + addr)
	case "SENTINEL GET-MASTER-ADDR-BY-NAME":
		return list("127.0.0.1 %d", master)
	case "SENTINEL MASTER":
		flags := "master"
		if c.crashed && !c.promoted() {
			flags += ",disconnected"
		}
		return list("config-epoch %d flags %s failover-state %s quorum 2 num-slaves 1 down-after-milliseconds 30000 last-ping-sent 0 last-ok-ping-reply 10 role-reported master role-reported-time 99000", master, flags, stage)
	case "SENTINEL REPLICAS", "SENTINEL SLAVES":
		return array(list("ip 127.0.0.1 port %d flags %s role-reported slave master-link-status ok master-host 127.0.0.1 master-port %d slave-priority %s slave-repl-offset 100 info-refresh 10 last-ok-ping-reply 10",
			replica, flags, master, c.settings["replica-priority"]))
	case "SENTINEL SENTINELS":
		other := map[string]string{Sentinel: Peer, Peer: Sentinel}[addr]
		return array(list("ip 127.0.0.1 port %s runid id%s flags sentinel", other[len(other)-1:], other))
	case "SENTINEL FAILOVER":
		if args[len(args)-1] != "mymaster" {
			return "-ERR No such master with that name\r\n"
		}
		c.promoteAt = time.Now().Add(200 * time.Millisecond)
		c.publish("+new-epoch", "2")
		c.publish("+try-failover", "master mymaster 127.0.0.1 1")
		c.publish("+selected-slave", "slave 127.0.0.1:2 127.0.0.1 2 @ mymaster 127.0.0.1 1")
		time.AfterFunc(time.Until(c.promoteAt), func() {
			c.mu.Lock()
			defer c.mu.Unlock()
			c.publish("+switch-master", "mymaster 127.0.0.1 1 127.0.0.1 2")
		})
	}
	return ok
}

func (c *Cluster) publish(channel, text string) {
	for _, out := range c.subscribers {
		select {
		case out <- c.mutator.Sometimes(respclient.Request("pmessage", "*", channel, text)):
		default:
		}
	}
}

// Commands is a reply to COMMAND, and CommandDocs one to COMMAND DOCS.
var (
	Commands = array(commandRow("get", "readonly fast", 1), commandRow("mset", "write", -1), commandRow("blpop", "write blocking", -2),
		commandRow("xread", "readonly blocking movablekeys", 0), commandRow("object", "", 0, commandRow("object|encoding", "readonly", 1)))
	CommandDocs = array(
		bulk("blpop"), array(bulk("arguments"), array(array(bulk("type"), bulk("key"), bulk("flags"), list("multiple")), list("name timeout type double"))),
		bulk("xread"), array(bulk("arguments"), array(
			array(bulk("name"), bulk("milliseconds"), bulk("type"), bulk("integer"), bulk("token"), bulk("BLOCK"), bulk("flags"), list("optional")),
			array(bulk("type"), bulk("block"), bulk("token"), bulk("STREAMS"), bulk("arguments"), array(list("name key type key"), list("name id type string"))))))
)

func commandRow(name, flags string, lastKey int, subcommands ...string) string {
	return array(bulk(name), integer(-2), list("%s", flags), integer(1), integer(lastKey), integer(1), list("@slow"), array(), array(), array(subcommands...))
}

func (c *Cluster) nodeReply(addr string, args []string) string {
	master, replica := c.ports()
	role, restarts, offset := "replica", 0, 100
	if addr == First && !c.demoted || addr == Second && c.promoted() {
		role = "master"
	}
	if addr == First && c.restarts > 0 {
		restarts, offset = c.restarts, 0
	}
	switch strings.Join(args[:min(2, len(args))], " ") {
	case "HELLO 2", "HELLO 3":
		return array(bulk("server"), bulk("redis"), bulk("version"), bulk("7.2.0"), bulk("id"), integer(7), bulk("role"), bulk(role))
	case "INFO server":
		return lines("redis_version:7.2.0 run_id:%s-%d uptime_in_seconds:%d config_file:redis.conf", addr, restarts, offset)
	case "INFO replication":
		history := fmt.Sprintf("master_replid:a%d master_repl_offset:%d repl_backlog_active:1 repl_backlog_first_byte_offset:1 repl_backlog_histlen:%[2]d", restarts, offset)
		if addr == Second && c.promoted() {
			history += " master_replid:b master_replid2:a0 second_repl_offset:101"
		}
		if role == "master" {
			return lines("role:master connected_slaves:1 min_slaves_good_slaves:1 slave0:ip=127.0.0.1,port=%d,state=online,offset=%d,lag=0 %s", replica, offset, history)
		}
		return lines("role:slave master_host:127.0.0.1 master_port:%d master_link_status:%s slave_repl_offset:100 slave_priority:100 slave_read_only:1 %s", master, c.link("up", "down master_link_down_since_seconds:0"), history)
	case "INFO persistence", "INFO keyspace", "INFO memory", "INFO clients", "INFO stats", "INFO modules":
		return lines("loading:0 db0:keys=%d,expires=0 used_memory:9 maxmemory:1000 maxmemory_policy:allkeys-lru connected_clients:3 sync_full:1 module:name=search,ver=1", offset)
	case "CONFIG GET":
		return respclient.Request(args[2], c.settings[args[2]])
	case "CONFIG SET":
		c.settings[args[2]] = args[3]
	case "ACL LIST":
		return respclient.Request("user default on nopass ~* &* +@all", "user app on #ab ~a -@all +get (~b -@all +set)")
	case "CLIENT LIST":
		return bulk("id=7 addr=pipe name=sentinel-1 age=9 flags=b obl=0 oll=0 omem=0 cmd=mset user=app\n")
	case "COMMAND", "COMMAND INFO":
		return Commands
	case "COMMAND DOCS":
		return CommandDocs
	case "PUBSUB NUMSUB":
		return array(bulk(args[2]), integer(0))
	case "REPLICAOF 127.0.0.1", "REPLICAOF NO", "SLAVEOF 127.0.0.1", "SLAVEOF NO":
		c.demoted = args[1] != "NO"
	}
	return ok
}
