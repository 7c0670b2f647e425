package proxy

import (
	"bytes"
	"strconv"

	"holdfast/sentinel"
)

// How far a client has seen its master's data is a position in the replication stream: the id
// of the stream and an offset. INFO replication returns both at once. Asked behind a client's
// commands, it returns at least the position that they have seen or produced.

// seen is such a position. The zero value means that the client has seen nothing.
type seen struct {
	stream uint64
	offset int64
}

// unknown is the position of a client for which the master was not asked.
var unknown = seen{offset: -1}

// sight decides whether a replica may answer a client.
type sight struct {
	seen
	at     int64  // when the position was known, in Unix nanoseconds
	batch  *batch // on its way to a replica; nil: none
	wanted bool   // ask the master for the position, so that the next read can use a replica
}

// version is the state of a node's data.
type version struct {
	seen          // what the node has applied
	before uint64 // the stream that the present one continues
	since  int64  // from this offset on
	master bool
	syncs  bool // the node is about to replace its data
	still  bool // the node is a replica without a link, whose data does not change
}

// empty reports whether the node is a replica that has no copy of any master's data.
func (v *version) empty() bool { return v.still && v.offset == sentinel.NoOffset }

// upTo returns what a client has seen whose commands were answered after this version was told.
func (v *version) upTo() seen {
	if v.still {
		return v.seen
	}
	return unknown
}

// Lines of the reply to INFO replication, in the order in which they are looked for.
var (
	lineRole    = []byte("\nrole:")
	lineLink    = []byte("\nmaster_link_status:")
	lineSyncs   = []byte("\nmaster_sync_in_progress:")
	lineApplied = []byte("\nslave_repl_offset:") // a replica's master_repl_offset is how far it has received
	lineStream  = []byte("\nmaster_replid:")
	lineBefore  = []byte("\nmaster_replid2:")
	lineWritten = []byte("\nmaster_repl_offset:")
	lineSince   = []byte("\nsecond_repl_offset:")
)

// readVersion reads that reply. ok reports whether it was one.
func readVersion(reply []byte) (v version, ok bool) {
	v.master = string(after(&reply, lineRole)) == "master"
	if !v.master {
		v.still = string(after(&reply, lineLink)) == "down"
		v.syncs = string(after(&reply, lineSyncs)) != "0"
		v.offset = number(after(&reply, lineApplied))
	}
	v.stream = streamOf(after(&reply, lineStream))
	v.before = streamOf(after(&reply, lineBefore))
	if v.master {
		v.offset = number(after(&reply, lineWritten))
	}
	v.since = number(after(&reply, lineSince))
	return v, v.stream != 0
}

// after returns the value of a line and moves reply behind it. If there is no such line, the
// value is empty.
func after(reply *[]byte, line []byte) []byte {
	at := bytes.Index(*reply, line)
	if at < 0 {
		return nil
	}
	rest := (*reply)[at+len(line):]
	end := max(bytes.IndexByte(rest, '\r'), 0)
	*reply = rest[end:]
	return rest[:end]
}

// streamOf returns the beginning of a replication id, which is random; 0 if id is none.
func streamOf(id []byte) uint64 {
	n, _ := strconv.ParseUint(string(id[:min(len(id), 16)]), 16, 64)
	return n
}

func number(text []byte) int64 {
	n, _ := strconv.ParseInt(string(text), 10, 64)
	return n
}

// covers reports whether a client at position s finds no older data here. A new master
// continues the stream of the previous one. If a client has seen more than the new master
// continued from, only the master can answer.
func (v *version) covers(s seen) bool {
	switch {
	case s == seen{}:
		return true
	case s.offset < 0 || s.offset > v.offset:
		return false
	case s.stream == v.stream:
		return true
	}
	return s.stream == v.before && s.offset < v.since
}
