package redismodel

import (
	"net"
	"slices"
	"strconv"
	"strings"
	"time"
)

const never = time.Duration(-1)

// replication is a node's role and its position in a replication stream.
type replication struct {
	id           string // master_replid
	secondID     string // master_replid2, or ""
	offset       int64  // master_repl_offset
	secondOffset int64  // second_repl_offset
	backlog      *backlog

	// As a replica.
	masterAddr  string
	link        *link // nil between attempts to connect
	hasPosition bool  // it can ask for a partial resynchronization
	downSince   time.Duration

	// As a master. A replica can have replicas too.
	replicas       []*link
	effects        effects
	streamDB       int // the last SELECT in the stream
	wantsAcks      bool
	waitCalls      int
	replicaOfCalls int
	cronRuns       int

	fullSyncs, partialSyncs, deniedPartialSyncs, backlogOverflows int64
}

// IsMaster reports the node's role.
func (n *Node) IsMaster() bool { return n.masterAddr == "" }

// MasterAddr returns the address that the node replicates from, or "" for a master.
func (n *Node) MasterAddr() string { return n.masterAddr }

// LinkUp returns master_link_status.
func (n *Node) LinkUp() bool { return n.linkState() == linkUp }

// LinkDownFor returns how long the link has been down. It is 0 if the link was never up, for which
// Redis reports -1.
func (n *Node) LinkDownFor() time.Duration {
	if n.downSince == never {
		return 0
	}
	return n.net.Now() - n.downSince
}

// Offset returns master_repl_offset of a master, and slave_repl_offset of a replica. That is 1 for a
// replica without a position in any stream.
func (n *Node) Offset() int64 { return choose(n.IsMaster() || n.hasPosition, n.offset, 1) }

// ReplicaAddrs returns the replicas that INFO lists.
func (n *Node) ReplicaAddrs() (addrs []string) {
	for _, l := range n.replicas {
		addrs = append(addrs, l.replica.addr)
	}
	return addrs
}

// ReplicationIDs returns master_replid and master_replid2, which may be "".
func (n *Node) ReplicationIDs() [2]string { return [2]string{n.id, n.secondID} }

// FullSyncs returns how many full copies the node's process has been asked for (sync_full).
func (n *Node) FullSyncs() int64 { return n.fullSyncs }

// BacklogOverflows returns how many of the FullSyncs a larger repl-backlog-size would have avoided.
func (n *Node) BacklogOverflows() int64 { return n.backlogOverflows }

// SetLag sets the one-way delay of the stream to this node, and of its acknowledgements. What is
// already on its way keeps its delay, unless the new one is shorter.
func (n *Node) SetLag(d time.Duration) {
	n.lag = d
	if l := n.link; l != nil && len(l.queue) > 0 {
		for i := range l.queue {
			l.queue[i].due = min(l.queue[i].due, n.net.Now()+d)
		}
		l.schedule(l.queue[0].due - n.net.Now())
	}
}

// ReplicaOf is REPLICAOF and CONFIG REWRITE, as Sentinel sends them. "" means NO ONE. A real node
// refuses that while it is loading; here the loading ends early, so that the call always has effect.
func (n *Node) ReplicaOf(addr string) {
	if n.killed {
		return
	}
	n.event(func() {
		if n.replicaOfCalls++; addr != n.masterAddr {
			n.finishLoading()
			n.setMaster(addr)
		}
		n.rewriteConfig()
	})
}

func (c *Conn) replicaOf(args []string) string {
	addr := ""
	if !strings.EqualFold(args[1], "no") || !strings.EqualFold(args[2], "one") {
		if port, ok := parseInt(args[2]); !ok || port < 0 || port > 65535 {
			return failure("Invalid master port")
		}
		addr = net.JoinHostPort(args[1], args[2])
	}
	if c.node.replicaOfCalls++; addr != c.node.masterAddr {
		c.node.setMaster(addr)
	} else if addr != "" {
		return "+OK Already connected to specified master\r\n"
	}
	return replyOK
}

func (n *Node) setMaster(addr string) {
	n.closeLink()
	n.hasPosition = n.hasPosition || n.IsMaster()
	n.masterAddr = addr
	n.changed()
	n.logf("is now %s, at offset %d", n.describeRole(), n.offset)
	if addr == "" {
		n.downSince, n.streamDB = never, -1
		n.switchID(n.newID())
		return
	}
	// The node's own replicas stay connected until its replication id or its data changes.
	n.disconnectBlocked()
	n.connectToMaster()
}

// switchID continues the stream under a new id. The replicas learn it by reconnecting.
func (n *Node) switchID(id string) {
	n.id, n.secondID, n.secondOffset = id, n.id, n.offset+1
	n.disconnectReplicas()
}

// restorePosition takes over the position of the snapshot that the node has started from.
func (n *Node) restorePosition(s snapshot) {
	switch {
	case s.id == "":
	case n.IsMaster():
		n.secondID, n.secondOffset, n.offset = s.id, s.offset+1, s.offset
		if s.offset > 0 {
			n.backlog = &backlog{start: s.offset}
		}
	default:
		n.id, n.offset, n.hasPosition = s.id, s.offset, true
	}
}

func (n *Node) describeRole() string {
	return choose(n.IsMaster(), "a master", "a replica of "+n.masterAddr)
}

// stale reports whether the node answers -MASTERDOWN.
func (n *Node) stale() bool {
	return !n.IsMaster() && !n.LinkUp() && n.config["replica-serve-stale-data"] == "no"
}

// LacksReplicas reports whether the node answers -NOREPLICAS.
func (n *Node) LacksReplicas() bool {
	required := n.setting("min-replicas-to-write")
	return required > 0 && n.IsMaster() && n.setting("min-replicas-max-lag") > 0 && n.goodReplicas() < required
}

// goodReplicas returns how many replicas count for min-replicas-to-write.
func (n *Node) goodReplicas() (count int) {
	maxLag := int64(n.setting("min-replicas-max-lag"))
	for _, l := range n.replicas {
		if l.online && n.secondsSince(l.ackedAt) <= maxLag {
			count++
		}
	}
	return count
}

// Sizes of what a master adds to the stream without any client.
const (
	pingSize  = 14
	helloSize = 170 // a hello message of Sentinel
)

// cron runs once a second (replicationCron in Redis).
func (n *Node) cron() {
	n.after(time.Second, n.cron)
	timeout := int64(n.setting("repl-timeout"))
	switch l := n.link; {
	case n.Loading():
	case l == nil:
		n.connectToMaster()
	case n.secondsSince(l.heardAt) > timeout:
		n.loseLink()
	case l.state == linkUp:
		l.sendAck()
	}
	for _, l := range slices.Clone(n.replicas) {
		if l.abandoned && l.connected() || l.online && n.secondsSince(l.ackedAt) > timeout {
			l.disconnect()
		}
	}
	if n.cronRuns++; n.cronRuns%10 == 0 && len(n.replicas) > 0 {
		n.originate(segment{}, pingSize)
	}
	if !n.paused() && !n.Loading() {
		n.originate(segment{}, helloSize)
	}
}

func (c *Conn) wait(args []string) string {
	n := c.node
	n.waitCalls++
	replicas, ok := parseInt(args[1])
	timeout, refusal := parseMilliseconds(args[2])
	switch acks := n.countAcks(c.writeOffset); {
	case !n.IsMaster():
		return failure("WAIT cannot be used with replica instances. Please also note that since Redis 4.0 if a replica is " +
			"configured to be writable (which is not the default) writes to replicas are just local and are not propagated.")
	case !ok:
		return errNotInteger
	case refusal != "":
		return refusal
	case acks >= replicas || n.tx != 0:
		return integer(acks)
	}
	c.startBlocking(&block{reason: blockedByWait, args: args, offset: c.writeOffset, replicas: replicas}, timeout)
	n.wantsAcks = true
	return ""
}

func (n *Node) countAcks(offset int64) (count int64) {
	for _, l := range n.replicas {
		if l.online && l.acked >= offset {
			count++
		}
	}
	return count
}

// requestAcks sends REPLCONF GETACK, once for all WAITs of an event.
func (n *Node) requestAcks() {
	if n.wantsAcks && !n.paused() {
		n.wantsAcks = false
		n.originate(segment{wantsAck: true}, requestSize("REPLCONF", "GETACK", "*"))
	}
}

func (n *Node) serveWaits() {
	for _, c := range n.blockedBy(blockedByWait) {
		if b := c.block; b != nil && n.countAcks(b.offset) >= b.replicas {
			c.complete(integer(n.countAcks(b.offset)), nil)
		}
	}
}

// requestSize returns the length of a command in RESP.
func requestSize(args ...string) int {
	size := len("*\r\n") + len(strconv.Itoa(len(args)))
	for _, arg := range args {
		size += len("$\r\n\r\n") + len(strconv.Itoa(len(arg))) + len(arg)
	}
	return size
}
