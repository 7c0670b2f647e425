package proxy

import (
	"bytes"
	"strconv"

	"holdfast/sentinel"
)

// How far a client has seen its master's data is a position in the replication stream: the id
// of the stream and an offset. INFO replication returns both at once. Asked behind a client's
// commands, it returns at least the position that they have seen or produced.

// replPosition is such a position. The zero value means that the client has seen nothing.
type replPosition struct {
	replID uint64
	offset int64
}

// unknownPosition is the position of a client for which the master was not asked.
var unknownPosition = replPosition{offset: -1}

// readPosition decides whether a replica may answer a client.
type readPosition struct {
	replPosition
	observedAt  int64      // when the position was known, in Unix nanoseconds
	batch       *readBatch // on its way to a replica; nil: none
	wantsOffset bool       // ask the master for the position, so that the next read can use a replica
}

// replicationInfo is the state of a node's data.
type replicationInfo struct {
	replPosition        // what the node has applied
	prevReplID   uint64 // the stream that the present one continues
	switchOffset int64  // from this offset on
	isMaster     bool
	syncing      bool // the node is about to replace its data
	linkDown     bool // the node is a replica without a link, whose data does not change
}

// hasNoData reports whether the node is a replica that has no copy of any master's data.
func (v *replicationInfo) hasNoData() bool { return v.linkDown && v.offset == sentinel.NoOffset }

// positionAfterRead returns what a client has seen whose commands were answered after this version was told.
func (v *replicationInfo) positionAfterRead() replPosition {
	if v.linkDown {
		return v.replPosition
	}
	return unknownPosition
}

// Lines of the reply to INFO replication, in the order in which they are looked for.
var (
	infoRole           = []byte("\nrole:")
	infoLinkStatus     = []byte("\nmaster_link_status:")
	infoSyncInProgress = []byte("\nmaster_sync_in_progress:")
	infoReplicaOffset  = []byte("\nslave_repl_offset:") // a replica's master_repl_offset is how far it has received
	infoReplID         = []byte("\nmaster_replid:")
	infoReplID2        = []byte("\nmaster_replid2:")
	infoMasterOffset   = []byte("\nmaster_repl_offset:")
	infoSecondOffset   = []byte("\nsecond_repl_offset:")
)

// parseReplicationInfo reads that reply. ok reports whether it was one.
func parseReplicationInfo(reply []byte) (v replicationInfo, ok bool) {
	v.isMaster = string(nextInfoValue(&reply, infoRole)) == "master"
	if !v.isMaster {
		v.linkDown = string(nextInfoValue(&reply, infoLinkStatus)) == "down"
		v.syncing = string(nextInfoValue(&reply, infoSyncInProgress)) != "0"
		v.offset = parseOffset(nextInfoValue(&reply, infoReplicaOffset))
	}
	v.replID = parseReplID(nextInfoValue(&reply, infoReplID))
	v.prevReplID = parseReplID(nextInfoValue(&reply, infoReplID2))
	if v.isMaster {
		v.offset = parseOffset(nextInfoValue(&reply, infoMasterOffset))
	}
	v.switchOffset = parseOffset(nextInfoValue(&reply, infoSecondOffset))
	return v, v.replID != 0
}

// nextInfoValue returns the value of a line and moves reply behind it. If there is no such line, the
// value is empty.
func nextInfoValue(reply *[]byte, line []byte) []byte {
	at := bytes.Index(*reply, line)
	if at < 0 {
		return nil
	}
	rest := (*reply)[at+len(line):]
	end := max(bytes.IndexByte(rest, '\r'), 0)
	*reply = rest[end:]
	return rest[:end]
}

// parseReplID returns the beginning of a replication id, which is random; 0 if id is none.
func parseReplID(id []byte) uint64 {
	n, _ := strconv.ParseUint(string(id[:min(len(id), 16)]), 16, 64)
	return n
}

func parseOffset(text []byte) int64 {
	n, _ := strconv.ParseInt(string(text), 10, 64)
	return n
}

// covers reports whether a client at position s finds no older data here. A new master
// continues the stream of the previous one. If a client has seen more than the new master
// continued from, only the master can answer.
func (v *replicationInfo) covers(s replPosition) bool {
	switch {
	case s == replPosition{}:
		return true
	case s.offset < 0 || s.offset > v.offset:
		return false
	case s.replID == v.replID:
		return true
	}
	return s.replID == v.prevReplID && s.offset < v.switchOffset
}
