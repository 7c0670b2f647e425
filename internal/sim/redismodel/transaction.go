package redismodel

import "slices"

// transaction is an open MULTI.
type transaction struct {
	queue  []request
	flags  flags
	failed bool // a command was refused
}

func (c *Conn) multi([]string) string {
	if c.tx != nil {
		return failure("MULTI calls can not be nested")
	}
	c.tx = &transaction{}
	return replyOK
}

func (c *Conn) exec([]string) string {
	n, tx, watchFailed := c.node, c.tx, c.watchFailed
	if tx == nil {
		return failure("EXEC without MULTI")
	}
	c.endTransaction()
	switch {
	case tx.failed:
		return errExecAbort
	case watchFailed:
		return c.nullArray()
	}
	n.cluster.lastTx++
	n.tx = n.cluster.lastTx
	replies := make([]string, len(tx.queue))
	for i, r := range tx.queue {
		replies[i] = c.call(r)
		if n.version.major < 8 {
			replies[i] = c.takeOwnPushes() + replies[i]
		}
	}
	return array(replies...)
}

func (c *Conn) discard([]string) string {
	if c.tx == nil {
		return failure("DISCARD without MULTI")
	}
	c.endTransaction()
	return replyOK
}

func (c *Conn) endTransaction() {
	c.tx = nil
	c.unwatch()
}

func (c *Conn) watch(args []string) string {
	if c.tx != nil {
		return failure("WATCH inside MULTI is not allowed")
	}
	for _, name := range args[1:] {
		if key := c.key(name); !slices.Contains(c.watched, key) {
			c.watched = append(c.watched, key)
			c.node.watchers[key] = append(c.node.watchers[key], c)
		}
	}
	return replyOK
}

func (c *Conn) unwatchCommand([]string) string {
	c.unwatch()
	return replyOK
}

func (c *Conn) unwatch() {
	watchers := c.node.watchers
	for _, key := range c.watched {
		if watchers[key] = without(watchers[key], c); len(watchers[key]) == 0 {
			delete(watchers, key)
		}
	}
	c.watched, c.watchFailed = nil, false
}

// touch fails the transactions that watch a key.
func (n *Node) touch(key dbKey) {
	for _, c := range n.watchers[key] {
		c.watchFailed = true
	}
}
