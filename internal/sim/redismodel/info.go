package redismodel

import (
	"cmp"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"
)

// infoSections has the fields that holdfast reads, in the order of Redis.
var infoSections = []struct {
	name  string
	write func(*Node, *infoText)
}{
	{"Server", (*Node).serverInfo},
	{"Persistence", (*Node).persistenceInfo},
	{"Stats", (*Node).statsInfo},
	{"Replication", (*Node).replicationInfo},
	{"Commandstats", (*Node).commandsInfo},
	{"Keyspace", (*Node).keyspaceInfo},
}

type infoText struct{ strings.Builder }

func (t *infoText) text(name, value string) {
	for _, part := range [...]string{name, ":", value, "\r\n"} {
		t.WriteString(part)
	}
}

func (t *infoText) number(name string, value int64) { t.text(name, strconv.FormatInt(value, 10)) }
func (t *infoText) flag(name string, value bool)    { t.text(name, choose(value, "1", "0")) }

func (c *Conn) info(args []string) string {
	if c.node.DeniesInfo {
		return "-NOPERM this user has no permissions to run the 'info' command\r\n"
	}
	var t infoText
	for _, section := range infoSections {
		if len(args) == 1 && section.name != "Commandstats" || slices.ContainsFunc(args[1:], func(name string) bool { return strings.EqualFold(name, section.name) }) {
			t.WriteString(choose(t.Len() > 0, "\r\n# ", "# ") + section.name + "\r\n")
			section.write(c.node, &t)
		}
	}
	return c.verbatim(t.String())
}

// secondsSince subtracts timestamps of whole seconds, as Redis does.
func (n *Node) secondsSince(t time.Duration) int64 {
	return int64(n.net.Now()/time.Second - t/time.Second)
}

func (n *Node) serverInfo(t *infoText) {
	t.text("redis_version", n.version.number)
	t.text("run_id", n.runID)
	t.number("uptime_in_seconds", n.secondsSince(n.startedAt))
}

func (n *Node) persistenceInfo(t *infoText) {
	t.flag("loading", n.Loading())
	t.number("rdb_last_load_keys_loaded", int64(n.keysLoaded))
	t.flag("aof_enabled", n.config["appendonly"] == "yes")
}

func (n *Node) statsInfo(t *infoText) {
	t.number("sync_full", n.fullSyncs)
	t.number("sync_partial_ok", n.partialSyncs)
	t.number("sync_partial_err", n.deniedPartialSyncs)
}

func (n *Node) replicationInfo(t *infoText) {
	t.text("role", choose(n.IsMaster(), "master", "slave"))
	if !n.IsMaster() {
		host, port, _ := net.SplitHostPort(n.masterAddr)
		t.text("master_host", host)
		t.text("master_port", port)
		t.text("master_link_status", choose(n.LinkUp(), "up", "down"))
		t.flag("master_sync_in_progress", n.linkState() == linkSyncing)
		t.number("slave_repl_offset", n.Offset())
		if !n.LinkUp() {
			t.number("master_link_down_since_seconds", choose(n.downSince == never, -1, n.secondsSince(n.downSince)))
		}
		t.number("slave_priority", int64(n.Priority))
		t.flag("replica_announced", n.Announced())
	}
	t.number("connected_slaves", int64(len(n.replicas)))
	if n.setting("min-replicas-to-write") > 0 && n.setting("min-replicas-max-lag") > 0 {
		t.number("min_slaves_good_slaves", int64(n.goodReplicas()))
	}
	for i, l := range n.replicas {
		t.text("slave"+strconv.Itoa(i), "ip="+l.replica.Host.IP.String()+",port="+strconv.Itoa(port)+
			",state="+choose(l.online, "online", choose(l.streaming, "send_bulk", "wait_bgsave"))+
			",offset="+strconv.FormatInt(l.acked, 10)+",lag="+strconv.FormatInt(choose(l.online, n.secondsSince(l.ackedAt), 0), 10))
	}
	t.text("master_replid", n.id)
	t.text("master_replid2", cmp.Or(n.secondID, "0000000000000000000000000000000000000000"))
	t.number("master_repl_offset", n.offset)
	t.number("second_repl_offset", n.secondOffset)
	t.flag("repl_backlog_active", n.backlog != nil)
	size, first, length := int64(n.setting("repl-backlog-size")), int64(0), int64(0)
	if n.backlog != nil {
		length = min(n.offset-n.backlog.start, size)
		first = n.offset - length + 1
	}
	t.number("repl_backlog_size", size)
	t.number("repl_backlog_first_byte_offset", first)
	t.number("repl_backlog_histlen", length)
}

func (n *Node) commandsInfo(t *infoText) {
	if n.replicaOfCalls > 0 {
		t.text("cmdstat_replicaof", "calls="+strconv.Itoa(n.replicaOfCalls))
	}
	if n.waitCalls > 0 {
		t.text("cmdstat_wait", "calls="+strconv.Itoa(n.waitCalls))
	}
}

func (n *Node) keyspaceInfo(t *infoText) {
	for i, db := range n.dbs {
		if len(db) > 0 && !n.Loading() {
			t.text("db"+strconv.Itoa(i), "keys="+strconv.Itoa(len(db))+",expires=0,avg_ttl=0")
		}
	}
}

func (c *Conn) role([]string) string {
	n := c.node
	if !n.IsMaster() {
		host, port, _ := net.SplitHostPort(n.masterAddr)
		return array(bulk("slave"), bulk(host), ":"+port+"\r\n", bulk(string(n.linkState())), integer(choose(n.LinkUp(), n.offset, -1)))
	}
	var replicas []string
	for _, l := range n.replicas {
		if l.online {
			replicas = append(replicas, bulks(l.replica.Host.IP.String(), strconv.Itoa(port), strconv.FormatInt(l.acked, 10)))
		}
	}
	return array(bulk("master"), integer(n.offset), array(replicas...))
}
