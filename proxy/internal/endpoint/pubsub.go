package endpoint

import "slices"

// Subscriptions are confirmed, but nothing is ever published: the announced addresses do not
// change in a failover.

const maxSubscriptions = 64 // channels and patterns per client

func (cl *client) numSubscriptions() int { return len(cl.channels) + len(cl.patterns) }

// isRESP2Subscriber reports whether the client can send only the commands of subscribe mode.
func (cl *client) isRESP2Subscriber() bool { return !cl.resp3 && cl.numSubscriptions() > 0 }

// subscriptions returns the list that the current command changes.
func (c *call) subscriptions() *[]string {
	if c.cmd == "psubscribe" || c.cmd == "punsubscribe" {
		return &c.patterns
	}
	return &c.channels
}

func (c *call) subscribe() {
	list := c.subscriptions()
	added, size := map[string]bool{}, c.subscriptionBytes
	for _, arg := range c.args {
		if name := string(arg); !added[name] && !slices.Contains(*list, name) {
			added[name], size = true, size+len(name)
		}
	}
	switch {
	case c.numSubscriptions()+len(added) > maxSubscriptions:
		c.errorf("ERR a client of the Sentinel endpoint can have at most %d subscriptions", maxSubscriptions)
		return
	case !c.conn.reserve(0, size):
		c.writeText(textOutOfMemory)
		return
	}
	c.subscriptionBytes = size
	for _, arg := range c.args {
		name := string(arg)
		if !slices.Contains(*list, name) {
			*list = append(*list, name)
		}
		c.confirm(&name)
	}
}

func (c *call) unsubscribe() {
	list := c.subscriptions()
	var names []string
	for _, arg := range c.args {
		names = append(names, string(arg))
	}
	if len(names) == 0 {
		names = slices.Clone(*list)
	}
	if len(names) == 0 {
		c.confirm(nil)
	}
	for _, name := range names {
		if i := slices.Index(*list, name); i >= 0 {
			*list = slices.Delete(*list, i, i+1)
			c.subscriptionBytes -= len(name)
		}
		c.confirm(&name)
	}
}

// confirm replies for one channel or pattern. name is nil if there was none to unsubscribe from.
func (c *call) confirm(name *string) {
	c.writePushHeader(3)
	c.writeStrings(c.cmd)
	if name == nil {
		c.writeNull(nullString)
	} else {
		c.writeStrings(*name)
	}
	c.WriteInt(c.numSubscriptions())
}
