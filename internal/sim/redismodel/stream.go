package redismodel

import "strconv"

// segment is a part of a replication stream that a replica applies at once.
type segment struct {
	end      int64 // the offset after it
	entry    *Entry
	messages []message
	wantsAck bool
}

// backlog is the stream since the offset start.
type backlog struct {
	start    int64
	segments []*segment
}

// effects is what the running command, transaction or script will add to the stream.
type effects struct {
	segment
	commands int
	size     int
}

// replicate counts the bytes of a command in the stream.
func (c *Conn) replicate(args ...string) {
	n := c.node
	if n.streamDB != c.DB {
		n.streamDB = c.DB
		n.effects.size += requestSize("SELECT", strconv.Itoa(c.DB))
	}
	n.effects.commands++
	n.effects.size += requestSize(args...)
}

// propagate adds the effects to the stream, and reports whether the offset has changed.
func (n *Node) propagate() bool {
	e, before := n.effects, n.offset
	n.effects = effects{}
	if e.commands > 1 {
		e.size += requestSize("MULTI") + requestSize("EXEC")
	}
	if e.commands > 0 {
		n.originate(e.segment, e.size)
	}
	return n.offset != before
}

// originate adds a segment to a master's stream. A master that never had a replica has no stream.
func (n *Node) originate(s segment, size int) {
	if n.IsMaster() && n.backlog != nil {
		s.end = n.offset + int64(size)
		n.forward(&s)
	}
}

// forward adds a segment to the backlog and sends it to the replicas.
func (n *Node) forward(s *segment) {
	n.offset = s.end
	n.backlog.segments = append(n.backlog.segments, s)
	for _, l := range n.replicas {
		if l.streaming {
			l.send(delivery{segment: s})
		}
	}
}

// canContinue reports whether the backlog has the stream id from offset on.
func (n *Node) canContinue(id string, offset int64) bool {
	return n.hadStream(id, offset) && offset >= n.offset-int64(n.setting("repl-backlog-size"))
}

// hadStream is canContinue for a backlog of unlimited size.
func (n *Node) hadStream(id string, offset int64) bool {
	return (id == n.id || id == n.secondID && offset < n.secondOffset) && n.backlog != nil && n.backlog.start <= offset && offset <= n.offset
}
