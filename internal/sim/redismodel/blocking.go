package redismodel

import (
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"holdfast/internal/sim/simnet"
)

type blockReason int

const (
	blockedByPop blockReason = iota
	blockedByWait
	blockedByPause // the command has not started
)

// block is a command that waits. The connection's later commands wait behind it.
type block struct {
	reason   blockReason
	args     []string
	offset   int64 // WAIT: what the replicas must acknowledge
	replicas int64 // WAIT: how many of them
	timer    *simnet.Timer
}

// startBlocking blocks the connection. A timeout of 0 means none.
func (c *Conn) startBlocking(b *block, timeout time.Duration) {
	c.block, c.node.blocked = b, append(c.node.blocked, c)
	if timeout > 0 {
		b.timer = c.node.after(timeout, func() {
			if c.block == b {
				c.timeOut()
			}
		})
	}
}

// unblock lets the connection continue with its input at the end of the event.
func (c *Conn) unblock() {
	if n := c.node; c.block != nil {
		c.block.timer.Stop()
		c.block, n.blocked, n.runnable = nil, without(n.blocked, c), append(n.runnable, c)
	}
}

// retry processes a postponed command again.
func (c *Conn) retry() {
	c.postponed = c.block.args
	c.unblock()
}

// complete ends a blocked command that has run.
func (c *Conn) complete(reply string, e *Entry) {
	args := c.block.args
	c.unblock()
	c.report(args, reply, e, true)
	c.reply(reply)
}

func (c *Conn) timeOut() {
	if c.block.reason == blockedByWait {
		c.complete(integer(c.node.countAcks(c.block.offset)), nil)
	} else {
		c.complete(c.nullArray(), nil)
	}
}

// blockedBy returns the connections that wait for one of the reasons, oldest first.
func (n *Node) blockedBy(reasons ...blockReason) (conns []*Conn) {
	for _, c := range n.blocked {
		if slices.Contains(reasons, c.block.reason) {
			conns = append(conns, c)
		}
	}
	return conns
}

// disconnectBlocked is called when the node becomes a replica.
func (n *Node) disconnectBlocked() {
	for _, c := range n.blockedBy(blockedByPop, blockedByWait) {
		c.unblock()
		c.reply(errDemoted)
		c.closing = true
	}
}

func (c *Conn) blpop(args []string) string {
	seconds, err := strconv.ParseFloat(args[len(args)-1], 64)
	switch {
	case err != nil || math.IsNaN(seconds):
		return failure("timeout is not a float or out of range")
	case seconds < 0:
		return failure("timeout is negative")
	}
	for _, name := range args[1 : len(args)-1] {
		if v, exists := c.node.lookup(c.key(name)); v.list != nil {
			return bulks(name, c.pop(name))
		} else if exists {
			return errWrongType
		}
	}
	if c.node.tx != 0 {
		return c.nullArray()
	}
	c.startBlocking(&block{reason: blockedByPop, args: args}, time.Duration(math.Ceil(min(seconds, 1e9)*1000))*time.Millisecond)
	return ""
}

// serveBlockedPops serves the clients that wait for the lists that the last command has created.
func (n *Node) serveBlockedPops() {
	ready := n.newLists
	n.newLists = nil
	for _, key := range ready {
		for _, c := range n.blockedBy(blockedByPop) {
			if v, _ := n.lookup(key); v.list == nil || c.block == nil {
				continue
			}
			if args := c.block.args; c.DB == key.db && slices.Contains(args[1:len(args)-1], key.name) {
				reply := bulks(key.name, c.pop(key.name))
				n.propagate() // as in Redis, this does not move the offset that WAIT waits for
				c.complete(reply, n.Last())
			}
		}
	}
}

func (c *Conn) clientUnblock(args []string) string {
	how := "timeout"
	if len(args) == 4 {
		how = strings.ToLower(args[3])
	}
	id, ok := parseInt(args[2])
	switch {
	case len(args) > 4:
		return errSyntax
	case how != "timeout" && how != "error":
		return failure("CLIENT UNBLOCK reason should be TIMEOUT or ERROR")
	case !ok:
		return errNotInteger
	}
	n := c.node
	at := slices.IndexFunc(n.blocked, func(other *Conn) bool { return other.ID == id })
	if at < 0 {
		return integer(0)
	}
	switch target := n.blocked[at]; {
	case target.block.reason == blockedByPause:
		if how == "timeout" || n.version.major >= 8 { // with TIMEOUT, Redis 7.0 crashes
			return integer(0)
		}
		// Redis 7.0 replies with the error and still runs the command after the pause.
		target.retry()
		target.reply(errUnblocked)
	case how == "timeout":
		tx := n.tx // the target's command is not part of this transaction
		n.tx = 0
		target.timeOut()
		n.tx = tx
	default:
		target.unblock()
		target.reply(errUnblocked)
	}
	return integer(1)
}

// parseMilliseconds parses the timeout of WAIT or CLIENT PAUSE.
func parseMilliseconds(text string) (d time.Duration, refusal string) {
	ms, ok := parseInt(text)
	switch {
	case !ok:
		return 0, failure("timeout is not an integer or out of range")
	case ms < 0:
		return 0, failure("timeout is negative")
	}
	return time.Duration(min(ms, 1e12)) * time.Millisecond, ""
}

// PauseWrites is CLIENT PAUSE d WRITE.
func (n *Node) PauseWrites(d time.Duration) {
	n.logf("pauses writes for %v", d)
	n.pausedUntil = max(n.pausedUntil, n.net.Now()+d)
	n.after(d, func() {
		if n.net.Now() >= n.pausedUntil {
			n.unpause()
		}
	})
}

func (n *Node) paused() bool { return n.pausedUntil != 0 }

// unpause processes the postponed commands again, so a node that has become a replica refuses them.
func (n *Node) unpause() {
	n.pausedUntil = 0
	for _, c := range n.blockedBy(blockedByPause) {
		c.retry()
	}
	if n.link != nil {
		n.link.schedule(0)
	}
}

func (c *Conn) clientPause(args []string) string {
	mode := "all"
	if len(args) == 4 {
		mode = strings.ToLower(args[3])
	}
	d, refusal := parseMilliseconds(args[2])
	switch {
	case len(args) > 4:
		return errSyntax
	case mode != "all" && mode != "write":
		return failure("CLIENT PAUSE mode must be WRITE or ALL")
	case refusal != "":
		return refusal
	case mode == "write":
		c.node.PauseWrites(d)
	default:
		c.node.pauseAll(d)
	}
	return replyOK
}

// pauseAll stops the node once it has replied. Like a frozen node, it answers neither Sentinel nor a
// replica that connects.
func (n *Node) pauseAll(d time.Duration) {
	p := n.process
	n.after(0, func() {
		n.Freeze()
		n.net.After(d, func() {
			if n.process == p {
				n.Thaw()
			}
		})
	})
}

func (c *Conn) clientUnpause([]string) string {
	c.node.unpause()
	return replyOK
}
