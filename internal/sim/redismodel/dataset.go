package redismodel

import "slices"

const databases = 16

// Entry is one step of a replication history: a write command, or a whole transaction or script.
// Replicas share the master's values.
type Entry struct {
	Index int    // position in its history, from 0
	Prev  *Entry // nil for the first

	changes []change
}

type dbKey struct {
	db   int
	name string
}

// value is a list if list is not nil, and otherwise a string.
type value struct {
	text string
	list []string
}

type operation int

const (
	opSet operation = iota
	opDelete
	opPush
	opPop
)

type change struct {
	op   operation
	key  dbKey
	text string
}

// dataset is the keys of a node, and the writes that produced them.
type dataset struct {
	dbs         [databases]map[string]value
	history     []*Entry // only appended to, so that snapshots can share it
	changeCount int
	newLists    []dbKey // created by the running command
}

// snapshot is an RDB file. Its id is "" if it has no position in a replication stream.
type snapshot struct {
	history []*Entry
	id      string
	offset  int64
}

// Has reports whether the node's data includes a write. For a killed node that is its data at the
// kill, and for a loading node the data that it loads.
func (n *Node) Has(e *Entry) bool { return e.Index < len(n.history) && n.history[e.Index] == e }

// Last returns the newest write in the node's data, or nil.
func (n *Node) Last() *Entry {
	if len(n.history) == 0 {
		return nil
	}
	return n.history[len(n.history)-1]
}

func (c *Conn) key(name string) dbKey { return dbKey{c.DB, name} }

func (d *dataset) lookup(key dbKey) (v value, exists bool) {
	v, exists = d.dbs[key.db][key.name]
	return v, exists
}

func (d *dataset) apply(ch change) {
	if d.dbs[ch.key.db] == nil {
		d.dbs[ch.key.db] = map[string]value{}
	}
	switch db, name := d.dbs[ch.key.db], ch.key.name; {
	case ch.op == opSet:
		db[name] = value{text: ch.text}
	case ch.op == opPush:
		db[name] = value{list: append(db[name].list, ch.text)}
	case ch.op == opPop && len(db[name].list) > 1:
		db[name] = value{list: db[name].list[1:]}
	default:
		delete(db, name)
	}
}

// change makes a change, as part of the entry of the running command.
func (c *Conn) change(op operation, name, text string) {
	n, ch := c.node, change{op, c.key(name), text}
	if n.effects.entry == nil {
		n.effects.entry = &Entry{Index: len(n.history), Prev: n.Last()}
		n.history = append(n.history, n.effects.entry)
		n.changed()
	}
	n.effects.entry.changes = append(n.effects.entry.changes, ch)
	n.changeCount++
	n.apply(ch)
	n.touch(ch.key)
}

// replay applies an entry from the master.
func (n *Node) replay(e *Entry) {
	n.history = append(n.history, e)
	n.changed()
	for _, ch := range e.changes {
		n.apply(ch)
		n.touch(ch.key)
	}
}

func (n *Node) snapshot() snapshot {
	if n.IsMaster() && n.backlog == nil || !n.IsMaster() && !n.hasPosition {
		return snapshot{history: n.history}
	}
	return snapshot{n.history, n.id, n.offset}
}

// load replaces the data, answers -LOADING for LoadTime and then calls done.
func (n *Node) load(history []*Entry, done func()) {
	for key := range n.watchers {
		if _, exists := n.lookup(key); exists {
			n.touch(key)
		}
	}
	n.dataset = dataset{history: slices.Clip(history)}
	for _, e := range history {
		for _, ch := range e.changes {
			n.apply(ch)
		}
	}
	finished := false
	n.onLoaded = func() {
		finished, n.onLoaded, n.keysLoaded = true, nil, 0
		for _, db := range n.dbs {
			n.keysLoaded += len(db)
		}
		done()
	}
	n.changed()
	n.after(n.cluster.opts.LoadTime, func() {
		if !finished {
			n.finishLoading()
		}
	})
}

func (n *Node) finishLoading() {
	if n.Loading() {
		n.onLoaded()
	}
}
