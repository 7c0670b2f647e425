package proxy

import (
	"bytes"
	"strconv"

	"holdfast/sentinel"
)

// A client's read position is the newest point in the master's replication stream that it may have
// seen: a replication ID and an offset. INFO replication returns both atomically. When sent after a
// client's commands, it returns a position at or beyond everything that they read or wrote.

// replPosition is a position in a replication stream. The zero value means that the client has seen
// nothing.
type replPosition struct {
	replID uint64
	offset int64
}

// unknownPosition is the position of a client for which the master has not been queried.
var unknownPosition = replPosition{offset: -1}

// readPosition is the session state that decides whether a replica may serve a client.
type readPosition struct {
	replPosition
	observedAt  int64      // when the position was recorded, in Unix nanoseconds
	batch       *readBatch // the batch in flight to a replica, or nil
	wantsOffset bool       // query the master for the position, so that the next read can use a replica
}

// replicationInfo is a node's replication state, as reported by INFO replication.
type replicationInfo struct {
	replPosition        // what the node has applied
	prevReplID   uint64 // the stream that the current one continues
	switchOffset int64  // the offset at which the current stream took over from prevReplID
	isMaster     bool
	syncing      bool // the node is about to replace its data
	linkDown     bool // the node is a replica whose link is down, so its data does not change
}

// hasNoData reports whether the node is a replica that has no copy of any master's data.
func (info *replicationInfo) hasNoData() bool {
	return info.linkDown && info.offset == sentinel.NoOffset
}

// positionAfterRead returns the read position of a client whose commands were answered after info
// was reported. It is only known if the node's data cannot have changed.
func (info *replicationInfo) positionAfterRead() replPosition {
	if info.linkDown {
		return info.replPosition
	}
	return unknownPosition
}

// Fields of INFO replication, in the order in which they are parsed.
var (
	infoRole           = []byte("\nrole:")
	infoLinkStatus     = []byte("\nmaster_link_status:")
	infoSyncInProgress = []byte("\nmaster_sync_in_progress:")
	infoReplicaOffset  = []byte("\nslave_repl_offset:") // on a replica, master_repl_offset is what was received, not what was applied
	infoReplID         = []byte("\nmaster_replid:")
	infoReplID2        = []byte("\nmaster_replid2:")
	infoMasterOffset   = []byte("\nmaster_repl_offset:")
	infoSecondOffset   = []byte("\nsecond_repl_offset:")
)

// parseReplicationInfo parses a reply to INFO replication. ok is false if reply is anything else.
func parseReplicationInfo(reply []byte) (info replicationInfo, ok bool) {
	info.isMaster = string(nextInfoValue(&reply, infoRole)) == "master"
	if !info.isMaster {
		info.linkDown = string(nextInfoValue(&reply, infoLinkStatus)) == "down"
		info.syncing = string(nextInfoValue(&reply, infoSyncInProgress)) != "0"
		info.offset = parseOffset(nextInfoValue(&reply, infoReplicaOffset))
	}
	info.replID = parseReplID(nextInfoValue(&reply, infoReplID))
	info.prevReplID = parseReplID(nextInfoValue(&reply, infoReplID2))
	if info.isMaster {
		info.offset = parseOffset(nextInfoValue(&reply, infoMasterOffset))
	}
	info.switchOffset = parseOffset(nextInfoValue(&reply, infoSecondOffset))
	return info, info.replID != 0
}

// nextInfoValue returns the value of an INFO field and advances reply past it. It returns nil if
// the field is missing.
func nextInfoValue(reply *[]byte, field []byte) []byte {
	at := bytes.Index(*reply, field)
	if at < 0 {
		return nil
	}
	rest := (*reply)[at+len(field):]
	end := max(bytes.IndexByte(rest, '\r'), 0)
	*reply = rest[end:]
	return rest[:end]
}

// parseReplID returns the first 64 bits of a replication ID, which is random, or 0 if id is
// invalid.
func parseReplID(id []byte) uint64 {
	n, _ := strconv.ParseUint(string(id[:min(len(id), 16)]), 16, 64)
	return n
}

func parseOffset(text []byte) int64 {
	n, _ := strconv.ParseInt(string(text), 10, 64)
	return n
}

// covers reports whether the node's data is at least as new as pos. A new master continues the
// stream of the previous one. If a client has seen data of the old stream beyond switchOffset, only
// the master can serve it.
func (info *replicationInfo) covers(pos replPosition) bool {
	switch {
	case pos == replPosition{}:
		return true
	case pos.offset < 0 || pos.offset > info.offset:
		return false
	case pos.replID == info.replID:
		return true
	}
	return pos.replID == info.prevReplID && pos.offset < info.switchOffset
}
