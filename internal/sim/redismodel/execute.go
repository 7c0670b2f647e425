package redismodel

import "strings"

// request is a command with its arguments.
type request struct {
	*command
	args []string
}

// process refuses, postpones, queues or runs a command (processCommand in Redis).
func (c *Conn) process(args []string) {
	n := c.node
	cmd, refusal := n.version.lookup(args)
	if refusal != "" {
		c.refuse(cmd, refusal)
		return
	}
	r, f := request{cmd, args}, cmd.flags
	if cmd.name == "exec" && c.tx != nil {
		f |= c.tx.flags
	}
	switch refusal := c.refusal(cmd, f); {
	case refusal != "":
		c.refuse(cmd, refusal)
	case f&mayReplicate != 0 && n.paused():
		c.startBlocking(&block{reason: blockedByPause, args: args}, 0)
	case c.tx != nil && f&notQueued == 0:
		if !c.tx.failed && !c.watchFailed {
			c.tx.queue, c.tx.flags = append(c.tx.queue, r), c.tx.flags|f
		}
		c.reply("+QUEUED\r\n")
	default:
		if d := c.scriptTime(r); d > 0 {
			c.runSlowly(r, d)
		} else {
			c.run(r)
		}
	}
}

// refusal returns why a command with the flags f cannot run now, or "". The order is that of Redis.
func (c *Conn) refusal(cmd *command, f flags) string {
	switch n := c.node; {
	case f&needsLogin != 0 && c.needsLogin():
		return errNoAuth
	case f&notInMulti != 0 && c.tx != nil:
		return failure("Command not allowed inside a transaction")
	case f&writes != 0 && n.LacksReplicas():
		return errNoReplicas
	case f&writes != 0 && !n.IsMaster():
		return errReadOnly
	case f&notWhileSubscribed != 0 && c.inSubscriberMode():
		return failure("Can't execute '" + cmd.name + "': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context")
	case f&notWhileStale != 0 && n.stale():
		return errMasterDown
	case f&notWhileLoading != 0 && n.Loading():
		return errLoading
	case f&notWhileBusy != 0 && n.busy:
		return errBusy
	}
	return ""
}

// refuse replies with an error, which also fails an open transaction. cmd is nil if it is unknown.
func (c *Conn) refuse(cmd *command, refusal string) {
	if cmd != nil && cmd.name == "exec" {
		c.endTransaction()
		refusal = "-EXECABORT Transaction discarded because of: " + strings.TrimPrefix(refusal[1:], "ERR ")
	} else if c.tx != nil {
		c.tx.failed = true
	}
	c.reply(refusal)
}

// run executes a command that is not part of a transaction, and replies.
func (c *Conn) run(r request) {
	n := c.node
	n.current = c
	reply := c.call(r)
	n.current, n.tx = nil, 0
	c.commit()
	if c.block != nil {
		return
	}
	if r.flags&confirms != 0 {
		c.write(reply)
		reply = ""
	}
	if n.version.major < 8 {
		c.write(c.takeOwnPushes())
	}
	c.reply(reply)
	c.write(c.takeOwnPushes())
	c.closing = c.closing || c.killedItself
	n.serveBlockedPops()
}

// call executes a command and reports it.
func (c *Conn) call(r request) string {
	n := c.node
	before := n.changeCount
	reply := r.run(c, r.args)
	refused := n.changeCount == before && (reply == errNoScript || reply == errMasterDown || reply == errExecAbort)
	if c.block == nil && !refused {
		c.report(r.args, reply, choose(n.changeCount > before, n.Last(), nil), false)
	}
	return reply
}

func (c *Conn) report(args []string, reply string, e *Entry, blocked bool) {
	if f := c.node.cluster.opts.OnExecute; f != nil {
		f(&Execution{Node: c.node, Conn: c, Args: args, Reply: []byte(reply), Entry: e, Tx: c.node.tx, Blocked: blocked})
	}
}

// commit sends the effects of a command to the replicas. Since Redis 7.2, only a command that has
// any moves the offset that WAIT waits for.
func (c *Conn) commit() {
	if n := c.node; n.propagate() || n.version.major < 8 {
		c.writeOffset = n.offset
	}
}
